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

// A Teller sends notes to other nodes. Tell gets each stream that has been opened to a boot. It ends the
// stream by returning, and the stream returns errors to it once the other node has ended it. Gone is called
// when the peer port of a boot refuses connections, or when another boot answers there.
type Teller interface {
	Tell(boot uint64, out replication.Outgoing)
	Gone(boot uint64)
}

// A Hearer receives the notes of other nodes. It ends a stream by returning.
type Hearer interface {
	Hear(boot uint64, in replication.Incoming) error
}

const (
	openTimeout = time.Second
	stableAfter = 500 * time.Millisecond // a stream that was open for longer is opened again at once
	minPause    = 10 * time.Millisecond  // between attempts to open a stream
	maxPause    = 250 * time.Millisecond
)

// A telling keeps the stream for notes to one boot open.
type telling struct {
	cancel  context.CancelFunc
	attempt atomic.Pointer[context.CancelFunc] // ends the present call of tell
	running sync.WaitGroup
}

func (t *telling) restart() {
	if cancel := t.attempt.Load(); cancel != nil {
		(*cancel)()
	}
}

func (p *Pool) startTelling(to node.Peer) *telling {
	ctx, cancel := context.WithCancel(context.Background())
	t := &telling{cancel: cancel}
	t.running.Go(func() {
		for ctx.Err() == nil {
			attempt, restart := context.WithCancel(ctx)
			t.attempt.Store(&restart)
			p.tell(attempt, to)
		}
	})
	return t
}

// tell opens the stream again and again until ctx ends. Each time it has ended or could not be opened, tell
// finds out whether the boot has gone.
func (p *Pool) tell(ctx context.Context, to node.Peer) {
	pause := minPause
	for opened := true; ctx.Err() == nil; {
		begin := time.Now()
		opened = p.tellOnce(ctx, to, !opened)
		if ctx.Err() == nil {
			if _, verdict := p.probe(ctx, to.Addr, to.Boot, p.speech(to.Boot)); verdict == members.Gone {
				p.config.Teller.Gone(to.Boot)
			}
		}
		if opened && time.Since(begin) > stableAfter {
			pause = minPause
			continue
		}
		select {
		case <-ctx.Done():
		case <-time.After(pause/2 + rand.N(pause)):
		}
		pause = min(2*pause, maxPause)
	}
}

// tellOnce opens one connection for notes, lets the Teller use it, and reports whether it could be opened.
// Checks have a connection of their own, so that transfers of buckets do not delay them.
func (p *Pool) tellOnce(ctx context.Context, to node.Peer, afterFailure bool) bool {
	var reopening sync.WaitGroup
	defer reopening.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	deadline := time.Now().Add(openTimeout)
	timeout := time.AfterFunc(openTimeout, cancel)
	c, err := p.open(ctx, to.Addr, p.speech(to.Boot), p.hello(to.Boot, toTell))
	if !timeout.Stop() {
		if !missedDuringPause(deadline) {
			p.reportLate(to.Boot, openTimeout)
		}
		return false
	}
	if err != nil {
		return false
	}
	if afterFailure && !p.Connected(to.Boot) { // partitions may move there before the mux has ended its backoff
		reopening.Go(func() { p.reopenChecks(ctx, to.Boot) })
	}
	acks := &ackWatch{overdue: func() { p.reportLate(to.Boot, ackOverdue) }}
	defer acks.stop()
	p.config.Teller.Tell(to.Boot, outgoing{c, p, to.Boot, acks})
	return true
}

// outgoing is the sender's end of a stream of notes.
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
	return heard, o.check(err)
}

// incoming is the receiver's end.
type incoming struct{ *framedConn }

func (i incoming) Recv() (replication.Note, error) {
	var n peerv1.Note
	if err := i.receive(&n); err != nil {
		return replication.Note{}, err
	}
	note, err := noteFromWire(&n)
	return note, i.check(err)
}

func (i incoming) Ack(h replication.Heard) error { return i.Send(heardToWire(h)) }
