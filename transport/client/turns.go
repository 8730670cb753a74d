package client

import (
	"context"
	"sync"
	"time"
)

// longestTurn is the longest retry time for which a waiter keeps its turn. A reset or an edit can end a longer wait early,
// and the sleeper would then hold up the waiters behind it.
const longestTurn = time.Second

// turns lets the denied waiters of a bucket check one at a time, in the order of their denials.
type turns struct {
	mu     sync.Mutex // guards queues and their waiters
	queues map[rateID]*queue
}

type queue struct {
	turn    chan struct{} // full while a waiter has the turn
	waiters int           // including that one
}

// await blocks until it is the caller's turn, and returns the function that ends the turn.
func (t *turns) await(ctx context.Context, id rateID) (end func(), err error) {
	q := t.join(id)
	select {
	case q.turn <- struct{}{}:
		return func() { <-q.turn; t.leave(id, q) }, nil
	case <-ctx.Done():
		t.leave(id, q)
		return nil, ctx.Err()
	}
}

func (t *turns) join(id rateID) *queue {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.queues == nil {
		t.queues = map[rateID]*queue{}
	}
	q := t.queues[id]
	if q == nil {
		q = &queue{turn: make(chan struct{}, 1)}
		t.queues[id] = q
	}
	q.waiters++
	return q
}

func (t *turns) leave(id rateID, q *queue) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if q.waiters--; q.waiters == 0 {
		delete(t.queues, id)
	}
}
