package peer

import (
	"context"
	"errors"
	"net"
	"strings"
	"sync"
	"time"

	"github.com/tokenring/tokenring/bucket"
	peerv1 "github.com/tokenring/tokenring/proto/peer/v1"
)

// Heartbeats are small and have a long timeout, so they can succeed on a link that is too slow for checks and replication. The
// pool therefore reports timeouts of that traffic to the relay, and gives it realistic probes to compare routes with.

func (p *Pool) reportLate(boot uint64, timeout time.Duration) {
	if p.mesh != nil {
		p.mesh.Late(boot, timeout)
	}
}

// shortestTimeout is the shortest timeout whose expiry counts as evidence of a slow link.
const shortestTimeout = 5 * time.Millisecond

// timedOut reports whether err is a timeout that points to a slow peer: the caller's context is still live, and the peer had at
// least shortestTimeout to respond.
func timedOut(ctx context.Context, within time.Duration, err error) bool {
	return errors.Is(err, context.DeadlineExceeded) && ctx.Err() == nil && within >= shortestTimeout
}

// ackOverdue is how long a replication message may stay unacknowledged before the link is reported as slow. It leaves time to
// switch to a relay before the peer declares this node dead, which it may do after three seconds of silence.
const ackOverdue = 500 * time.Millisecond

// missedDuringStall reports whether a deadline was noticed so late that this process must have stalled, so the peer is not at
// fault.
func missedDuringStall(deadline time.Time) bool { return time.Since(deadline) > 20*time.Millisecond }

// An ackWatch calls overdue whenever a stream has unacknowledged messages, and ackOverdue passes without an acknowledgement.
type ackWatch struct {
	overdue func()

	mu          sync.Mutex // guards what follows
	sent, acked uint64
	timer       *time.Timer // nil before the first message
	deadline    time.Time   // of the timer
	stopped     bool
}

// restart begins the wait for the next acknowledgement. The lock is held.
func (w *ackWatch) restart() {
	w.deadline = time.Now().Add(ackOverdue)
	if w.timer == nil {
		w.timer = time.AfterFunc(ackOverdue, w.onTimeout)
	} else {
		w.timer.Reset(ackOverdue)
	}
}

func (w *ackWatch) onTimeout() {
	w.mu.Lock()
	waits := w.acked < w.sent && !w.stopped
	late := waits && !missedDuringStall(w.deadline)
	if waits {
		w.restart()
	}
	w.mu.Unlock()
	if late {
		w.overdue()
	}
}

func (w *ackWatch) send() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.acked >= w.sent {
		w.restart()
	}
	w.sent++
}

func (w *ackWatch) acknowledge(messages uint64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.acked = messages
	if w.acked < w.sent {
		w.restart()
	} else if w.timer != nil {
		w.timer.Stop()
	}
}

// stop ends the watch. A timer that is still set does nothing.
func (w *ackWatch) stop() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.stopped = true
}

// A probe, which measures a route to a peer, consists of checks with a timeout of zero, which every release rejects with an error
// text, without reading a bucket. A large probe and its response both exceed a jumbo frame.
const (
	largeProbe    = 300 // checks
	probeKeyBytes = 32
)

func probeOf(checks int) *peerv1.Checks {
	limit, _ := bucket.NewLimit(0, 0, 1) // these parameters are valid
	requests := make([]checkRequest, checks)
	for i := range requests {
		requests[i].take = bucket.Take{Name: "probe ", Key: strings.Repeat("k", probeKeyBytes), Limit: limit}
	}
	return checksToWire(requests)
}

var probes = sync.OnceValue(func() map[bool]*peerv1.Checks {
	return map[bool]*peerv1.Checks{false: probeOf(1), true: probeOf(largeProbe)}
})

// prober does the handshake on a new connection to a peer. It returns a function that sends a probe and waits for the response.
func (p *Pool) prober(conn net.Conn, boot uint64) (func(large bool) error, error) {
	conn, err := p.secureTo(conn, boot)
	if err != nil {
		return nil, err
	}
	c := newFramedConn(conn, p.config.Refused)
	if err := greet(c, p.hello(boot, forChecks)); err != nil {
		return nil, err
	}
	return func(large bool) error {
		if err := c.Send(probes()[large]); err != nil {
			return err
		}
		return c.receive(new(peerv1.Outcomes))
	}, nil
}
