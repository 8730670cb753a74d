package peer

import (
	"context"
	"fmt"
	"net"
	"time"

	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/node/members"
	peerv1 "github.com/tokenring/tokenring/proto/peer/v1"
)

// A turn is a lock for editing limits, held for as long as its connection is open: see package transport/internal/turns. The
// server sends heartbeats until it grants the lock, and the client while it holds it, so a stalled node blocks nobody for long.
const (
	turnHeartbeat = time.Second
	turnTimeout   = 3 * turnHeartbeat
	maxTurn       = 1 << 20 // bytes of a message with the edits of one limit, which has at most 100 plans
)

// Turn acquires another node's lock for editing the limit or override that scope names, or fails when ctx ends. It returns that
// node's edits of it, and a function that releases the lock.
func (p *Pool) Turn(ctx context.Context, of members.Member, scope limits.ID) (edits []byte, end func(), err error) {
	lasting, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer context.AfterFunc(ctx, cancel)()
	silence := time.AfterFunc(turnHeartbeat, cancel)
	defer silence.Stop()
	c, err := p.open(lasting, of.Peer, speechOf(of), p.hello(of.Boot, peerv1.Purpose_TURN))
	if err == nil {
		c.Limit(maxTurn)
		err = c.Send(&peerv1.TurnRequest{Limit: scope.Limit, Key: []byte(scope.Key)})
	}
	var turn peerv1.Turn
	for err == nil && len(turn.Edits) == 0 {
		silence.Reset(turnTimeout)
		err = c.receive(&turn)
	}
	if err != nil {
		cancel()
		return nil, nil, fmt.Errorf("ask %s for a turn: %w", of.ID, err)
	}
	stop := startHeartbeats(c, cancel)
	return turn.Edits, func() { cancel(); stop() }, nil
}

// startHeartbeats sends heartbeats until stop is called. If a send fails, it calls failed and stops.
func startHeartbeats(c *framedConn, failed func()) (stop func()) {
	done, ended := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(ended)
		for {
			select {
			case <-done:
				return
			case <-time.After(turnHeartbeat):
				if c.Send(&peerv1.Turn{}) != nil {
					failed()
					return
				}
			}
		}
	}()
	return func() { close(done); <-ended }
}

// grantTurn is the server side of Pool.Turn. It holds the lock until the client disconnects or its heartbeats stop.
func (s *Server) grantTurn(conn net.Conn, c *framedConn) {
	var request peerv1.TurnRequest
	c.Limit(maxUsageRequest)
	if conn.SetReadDeadline(time.Now().Add(turnTimeout)) != nil || c.receive(&request) != nil {
		return
	}
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	stop := startHeartbeats(c, cancel)
	edits, end, err := s.config.Turn(ctx, limits.ID{Limit: request.Limit, Key: string(request.Key)})
	stop()
	if err != nil {
		return
	}
	defer end()
	for err = c.Send(&peerv1.Turn{Edits: edits}); err == nil; err = c.receive(new(peerv1.Turn)) {
		if conn.SetReadDeadline(time.Now().Add(turnTimeout)) != nil {
			return
		}
	}
}
