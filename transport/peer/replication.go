package peer

import (
	"context"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tokenring/tokenring/node"
	"github.com/tokenring/tokenring/node/members"
	"github.com/tokenring/tokenring/node/protocol"
	"github.com/tokenring/tokenring/node/replication"
	peerv1 "github.com/tokenring/tokenring/proto/peer/v1"
)

// A Teller sends replication messages to other nodes. Tell is called with each newly opened stream, and closes it by returning.
// If the peer closes it first, the stream's methods return errors. Gone is called when an incarnation has exited: its peer port
// refuses connections, or another incarnation responds there.
type Teller interface {
	Tell(boot uint64, out replication.Outgoing)
	Gone(boot uint64)
}

// A Hearer receives the replication messages of other nodes. Hear closes the stream by returning.
type Hearer interface {
	Hear(boot uint64, in replication.Incoming) error
}

const (
	openTimeout = time.Second
	stableAfter = 500 * time.Millisecond // a stream that lasted longer is reopened without backoff
	minBackoff  = 10 * time.Millisecond  // between attempts to open a stream
	maxBackoff  = 250 * time.Millisecond
)

// A replicationLoop is the goroutine that keeps the replication stream to one peer open.
type replicationLoop struct {
	cancel  context.CancelFunc
	attempt atomic.Pointer[context.CancelFunc] // cancels the current call of keepReplicating
	running sync.WaitGroup
}

func (l *replicationLoop) restart() {
	if cancel := l.attempt.Load(); cancel != nil {
		(*cancel)()
	}
}

func (p *Pool) startReplication(to node.Peer) *replicationLoop {
	ctx, cancel := context.WithCancel(context.Background())
	t := &replicationLoop{cancel: cancel}
	t.running.Go(func() {
		for ctx.Err() == nil {
			attempt, restart := context.WithCancel(ctx)
			t.attempt.Store(&restart)
			p.keepReplicating(attempt, to)
		}
	})
	return t
}

// keepReplicating reopens the replication stream, with backoff, until ctx ends. After each failure or disconnect, it probes
// whether the peer has exited.
func (p *Pool) keepReplicating(ctx context.Context, to node.Peer) {
	backoff := minBackoff
	for opened := true; ctx.Err() == nil; {
		begin := time.Now()
		opened = p.replicateOnce(ctx, to, !opened)
		if ctx.Err() == nil {
			if _, verdict := p.probe(ctx, to.Addr, to.Boot, p.speech(to.Boot)); verdict == members.Gone {
				p.config.Teller.Gone(to.Boot)
			}
		}
		if opened && time.Since(begin) > stableAfter {
			backoff = minBackoff
			continue
		}
		select {
		case <-ctx.Done():
		case <-time.After(backoff/2 + rand.N(backoff)):
		}
		backoff = min(2*backoff, maxBackoff)
	}
}

// replicateOnce opens one replication stream, runs the Teller on it, and reports whether it could be opened.
func (p *Pool) replicateOnce(ctx context.Context, to node.Peer, afterFailure bool) bool {
	var reopening sync.WaitGroup
	defer reopening.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	deadline := time.Now().Add(openTimeout)
	timeout := time.AfterFunc(openTimeout, cancel)
	c, err := p.open(ctx, to.Addr, p.speech(to.Boot), p.hello(to.Boot, forReplication))
	if !timeout.Stop() {
		if !missedDuringStall(deadline) {
			p.reportLate(to.Boot, openTimeout)
		}
		return false
	}
	if err != nil {
		return false
	}
	// The peer is back, so reopen the connection for checks without its backoff: partitions may move to the peer at once.
	if afterFailure && !p.Connected(to.Boot) {
		reopening.Go(func() { p.reopenChecks(ctx, to.Boot) })
	}
	acks := &ackWatch{overdue: func() { p.reportLate(to.Boot, ackOverdue) }}
	defer acks.stop()
	p.config.Teller.Tell(to.Boot, outgoing{c, p, to.Boot, acks})
	return true
}

// outgoing is the sending side of a replication stream.
type outgoing struct {
	*framedConn
	pool *Pool
	to   uint64
	acks *ackWatch
}

func (o outgoing) End() { _ = o.Close() } // Send and Heard then return errors

func (o outgoing) TakesSteps() bool {
	return o.pool.speech(o.to).Version >= protocol.OrderedReplication
}

func (o outgoing) Send(n replication.Note) error {
	o.acks.send()
	return o.framedConn.Send(noteToWire(n))
}

func (o outgoing) Heard() (replication.Heard, error) {
	var w peerv1.Heard
	if err := o.receive(&w); err != nil {
		return replication.Heard{}, err
	}
	o.acks.acknowledge(w.GetCount())
	heard, err := heardFromWire(&w)
	return heard, o.countMalformed(err)
}

// incoming is the receiving side of a replication stream.
type incoming struct{ *framedConn }

func (i incoming) Recv() (replication.Note, error) {
	var n peerv1.Note
	if err := i.receive(&n); err != nil {
		return replication.Note{}, err
	}
	note, err := noteFromWire(&n)
	return note, i.countMalformed(err)
}

func (i incoming) Ack(h replication.Heard) error { return i.Send(heardToWire(h)) }
