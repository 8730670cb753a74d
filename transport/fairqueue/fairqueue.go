// Package fairqueue makes large messages of clients wait for their turn, so that they do not hold up all
// other checks. Decoding and deciding a thousand checks keeps a processor busy for a millisecond. If a node
// worked on hundreds of such messages at once, every check behind them would wait for all of them, and checks
// for other nodes would run out of time.
//
//	message ── small, or there is room ────────────────────> decode, decide ── End
//	              └─ none: wait, each address in its turn ─┘
//
// So a client that sends a flood of large messages makes its own messages wait, while a message from another
// address waits for only one or two others.
//
// Measured with 200 callers that send batches of a thousand checks, on two cores that they share with two
// nodes: a single check of another client takes 40 ms (p99) instead of 300 ms or more, 3 % of all answers
// come from the failure policies instead of half of them, and a node needs 170 MB instead of 590 MB.
//
// Stability: this package is a building block of Tokenring. Its exported names keep working, but most programs should start with
// [github.com/tokenring/tokenring/transport/client] to call a cluster, or [github.com/tokenring/tokenring/transport/embedded] to run a node.
package fairqueue

import (
	"context"
	"net/netip"
	"runtime"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tokenring/tokenring/transport/identity"
)

// Config sets the capacity of a queue. The unit of sizes is up to the caller.
type Config struct {
	Room    int                   // total size of the messages in progress; one message counts as at most a quarter of it
	Small   int                   // smaller messages do not wait
	Longest time.Duration         // a message releases its capacity after this time, even if it is still in progress
	Metrics prometheus.Registerer // may be nil
}

// Queue is a weighted semaphore that serves the addresses of waiting senders round-robin. It is safe for concurrent use.
type Queue struct {
	config Config

	mu      sync.Mutex // guards what follows
	free    int
	waiting map[netip.Prefix][]*waiter // messages that wait, by identity.Network of their sender; no list is empty
	next    []netip.Prefix             // the keys of waiting, in round-robin order
}

type waiter struct {
	size int
	turn chan struct{} // closed when the message has its turn
	gone bool          // the caller has given up
}

// New returns an empty queue.
func New(c Config) *Queue {
	q := &Queue{config: c, free: c.Room, waiting: map[netip.Prefix][]*waiter{}}
	if c.Metrics != nil {
		c.Metrics.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
			Name: "tokenring_batches_waiting", Help: "Large requests waiting in the fair queue. A high value means that the node is overloaded.",
		}, q.length))
	}
	return q
}

// ForBatches returns the queue for CPU-heavy messages. Sizes are in bytes. It admits about two thousand checks per CPU,
// so that no CPU is idle while messages wait for other nodes. A message that takes more than 100 ms must be waiting for
// another node or for Redis, and releases its capacity.
func ForBatches(metrics prometheus.Registerer) *Queue {
	return New(Config{Room: runtime.GOMAXPROCS(0) * 40 << 10, Small: 1 << 10, Longest: 100 * time.Millisecond, Metrics: metrics})
}

func (q *Queue) length() float64 {
	q.mu.Lock()
	defer q.mu.Unlock()
	n := 0
	for _, w := range q.waiting {
		n += len(w)
	}
	return float64(n)
}

// A Turn is the right to work on a message until End is called. The zero Turn has ended.
type Turn struct {
	Waited time.Duration
	end    func()
}

// End releases the capacity that the message holds. It may be called twice.
func (t *Turn) End() {
	if t.end != nil {
		t.end()
	}
}

// Wait waits until a message has its turn. It gets the address of the TCP peer that has sent the message, and
// its size. If ctx ends first, Wait returns the error of ctx. In a nil Queue, every message has its turn at
// once.
func (q *Queue) Wait(ctx context.Context, from netip.Addr, size int) (Turn, error) {
	if q == nil || size < q.config.Small {
		return Turn{}, nil
	}
	w := &waiter{size: min(size, q.config.Room/4), turn: make(chan struct{})}
	begin := time.Now()
	q.enter(identity.Network(from), w)
	select {
	case <-w.turn:
		return q.turn(w, time.Since(begin)), nil
	case <-ctx.Done():
		q.giveUp(w)
		return Turn{}, ctx.Err()
	}
}

func (q *Queue) turn(w *waiter, waited time.Duration) Turn {
	leave := sync.OnceFunc(func() { q.leave(w) })
	late := time.AfterFunc(q.config.Longest, leave)
	return Turn{Waited: waited, end: func() {
		late.Stop()
		leave()
	}}
}

func (q *Queue) enter(from netip.Prefix, w *waiter) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.waiting[from] == nil {
		q.next = append(q.next, from)
	}
	q.waiting[from] = append(q.waiting[from], w)
	q.admit()
}

// leave releases the capacity that a message holds.
func (q *Queue) leave(w *waiter) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.free += w.size
	q.admit()
}

// admit starts waiting messages while there is capacity, round-robin by address. The caller holds the lock.
func (q *Queue) admit() {
	for len(q.next) > 0 {
		from := q.next[0]
		w, rest := q.waiting[from][0], q.waiting[from][1:]
		if !w.gone && w.size > q.free {
			return
		}
		q.next = q.next[1:]
		if len(rest) > 0 {
			q.waiting[from], q.next = rest, append(q.next, from)
		} else {
			delete(q.waiting, from)
		}
		if !w.gone {
			q.free -= w.size
			close(w.turn)
		}
	}
}

// giveUp cancels a waiting message. If it was admitted in the meantime, giveUp releases its capacity.
func (q *Queue) giveUp(w *waiter) {
	q.mu.Lock()
	defer q.mu.Unlock()
	select {
	case <-w.turn:
		q.free += w.size
	default:
		w.gone = true
	}
	q.admit()
}
