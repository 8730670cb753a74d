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

// Inquire fetches the activity report of another node. If limit is set, it fetches only that limit's most denied keys.
func (p *Pool) Inquire(ctx context.Context, of members.Member, limit string) (r report.Report, err error) {
	if of.Protocol < protocol.ActivityReports {
		return r, report.ErrTooOld
	}
	ctx, cancel := context.WithTimeout(ctx, inquiryTimeout)
	defer cancel()
	defer func() {
		// The connection is closed when ctx ends, so err would only say "closed". Report the timeout instead.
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
	var response peerv1.Report
	if err := c.receive(&response); err != nil {
		return r, fmt.Errorf("receive report: %w", err)
	}
	if err := json.Unmarshal(response.Json, &r); err != nil {
		return r, c.countMalformed(fmt.Errorf("read report: %w", err))
	}
	return r, nil
}

// serveInquiry is the server side of Pool.Inquire, after the exchange of hellos.
func (s *Server) serveInquiry(conn net.Conn, c *framedConn) {
	if conn.SetDeadline(time.Now().Add(inquiryTimeout)) != nil {
		return
	}
	c.Limit(maxHello)
	var request peerv1.Inquiry
	if c.receive(&request) != nil {
		return
	}
	text, _ := json.Marshal(s.config.Report(request.Limit)) // cannot fail for this type
	_ = c.Send(&peerv1.Report{Json: text})                  // a failure shows up at the client
}
