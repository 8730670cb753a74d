package client

import (
	"context"
	"sync"
	"time"
)

// longestTurn is how long the first waiter in a queue may sleep between checks while others are behind it. It checks
// again because a reset or an edit can make tokens available early.
const longestTurn = time.Second

// turns is a FIFO lock per bucket. Once a waiting call has been denied, the calls for that bucket check one at a time.
// A call with several limits locks all their buckets, since callers of any one of them could starve it.
type turns struct {
	mu     sync.Mutex // guards queues, and their waiters
	queues map[rateID]*queue
}

type queue struct {
	turn    chan struct{} // full while a waiter has the turn
	waiters int           // including the waiter that has the turn
}

// longest returns the number of waiters in the longest queue of these buckets.
func (t *turns) longest(ids []rateID) (waiters int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, id := range ids {
		if q := t.queues[id]; q != nil {
			waiters = max(waiters, q.waiters)
		}
	}
	return waiters
}

// await blocks until it is the caller's turn for all buckets, and returns the function that ends the turn. ids must be
// distinct and sorted, so that two callers cannot wait for each other.
func (t *turns) await(ctx context.Context, ids []rateID) (end func(), err error) {
	var held []*queue
	end = func() {
		for i, q := range held {
			<-q.turn
			t.leave(ids[i], q)
		}
	}
	for _, id := range ids {
		q := t.join(id)
		select {
		case q.turn <- struct{}{}:
			held = append(held, q)
		case <-ctx.Done():
			t.leave(id, q)
			end()
			return nil, ctx.Err()
		}
	}
	return end, nil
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
	q.waiters--
	if q.waiters == 0 {
		delete(t.queues, id)
	}
}
