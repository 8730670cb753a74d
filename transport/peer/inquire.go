package peer

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/tokenring/tokenring/node/members"
	"github.com/tokenring/tokenring/node/protocol"
	"github.com/tokenring/tokenring/node/report"
	peerv1 "github.com/tokenring/tokenring/proto/peer/v1"
)

const (
	maxReport      = 4 << 20 // bytes; a report has a tenth of that at most
	inquiryTimeout = time.Second
)

var errNoAnswer = fmt.Errorf("no answer within %v", inquiryTimeout)

// Inquire asks another node what it has done. With a limit it only asks for the keys that this limit has denied
// most.
func (p *Pool) Inquire(ctx context.Context, of members.Member, limit string) (r report.Report, err error) {
	if of.Protocol < protocol.ActivityReports {
		return r, report.ErrTooOld
	}
	ctx, cancel := context.WithTimeout(ctx, inquiryTimeout)
	defer cancel()
	defer func() {
		// The connection ends with ctx, so its own error only says that it was closed.
		if err != nil && errors.Is(ctx.Err(), context.DeadlineExceeded) {
			err = errNoAnswer
		}
	}()
	c, err := p.open(ctx, of.Peer, speechOf(of), p.hello(of.Boot, peerv1.Purpose_INQUIRE))
	if err != nil {
		return r, err
	}
	defer c.Close()
	if err := c.Send(&peerv1.Inquiry{Limit: limit}); err != nil {
		return r, fmt.Errorf("send inquiry: %w", err)
	}
	c.Limit(maxReport)
	var answer peerv1.Report
	if err := c.receive(&answer); err != nil {
		return r, fmt.Errorf("receive report: %w", err)
	}
	if err := json.Unmarshal(answer.Json, &r); err != nil {
		return r, c.check(fmt.Errorf("read report: %w", err))
	}
	return r, nil
}

// answerInquiry sends a report to a node that has said hello.
func (s *Server) answerInquiry(conn net.Conn, c *framedConn) {
	if conn.SetDeadline(time.Now().Add(inquiryTimeout)) != nil {
		return
	}
	c.Limit(maxHello)
	var asked peerv1.Inquiry
	if c.receive(&asked) != nil {
		return
	}
	text, _ := json.Marshal(s.config.Report(asked.Limit)) // cannot fail for this type
	_ = c.Send(&peerv1.Report{Json: text})                // the other node notices an error as well
}
