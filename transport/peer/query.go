package peer

import (
	"context"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/tokenring/tokenring/node/members"
	"github.com/tokenring/tokenring/node/protocol"
	peerv1 "github.com/tokenring/tokenring/proto/peer/v1"
)

const (
	maxQuery     = 1 << 20  // bytes of a request; the longest pagination cursor takes a fifth of that
	maxQueryData = 16 << 20 // bytes of a response
	queryTimeout = 10 * time.Second
)

var errNoQueries = errors.New("its version is too old")

// Query sends an encoded request (see package survey) to another node, and returns its response. It gives up when ctx ends.
func (p *Pool) Query(ctx context.Context, of members.Member, request []byte) ([]byte, error) {
	if of.Protocol < protocol.Queries {
		return nil, errNoQueries
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	c, err := p.open(ctx, of.Peer, speechOf(of), p.hello(of.Boot, peerv1.Purpose_QUERY))
	if err != nil {
		return nil, err
	}
	defer c.Close()
	if err := c.Send(&peerv1.Report{Json: request}); err != nil {
		return nil, fmt.Errorf("send query: %w", err)
	}
	c.Limit(maxQueryData)
	var response peerv1.Report
	if err := c.receive(&response); err != nil {
		return nil, fmt.Errorf("receive response: %w", err)
	}
	return response.Json, nil
}

// serveQuery is the server side of Pool.Query, after the exchange of hellos.
func (s *Server) serveQuery(conn net.Conn, c *framedConn) {
	var request peerv1.Report
	c.Limit(maxQuery)
	if conn.SetDeadline(time.Now().Add(queryTimeout)) != nil || c.receive(&request) != nil {
		return
	}
	if response, err := s.config.Query(request.Json); c.countMalformed(err) == nil {
		_ = c.Send(&peerv1.Report{Json: response}) // a failure shows up at the client
	}
}
