package client

import (
	"sync"
	"sync/atomic"
	"time"
)

// releases tracks the slot releases in flight, by the first bucket of their check. A slot is released in the
// background, so the client's next request could otherwise find it still taken.
type releases struct {
	mu       sync.Mutex // guards byBucket
	byBucket map[bucketID]chan struct{}
	count    atomic.Int64 // len(byBucket), readable without the lock
}

func (r *releases) begin(c *Check, released chan struct{}) {
	r.mu.Lock()
	defer r.mu.Unlock()
	select {
	case <-released: // Close has already released the slot
		return
	default:
	}
	if r.byBucket == nil {
		r.byBucket = map[bucketID]chan struct{}{}
	}
	r.byBucket[bucketID{c.limitAt(0), c.keyAt(0)}] = released
	r.count.Store(int64(len(r.byBucket)))
}

func (r *releases) end(c *Check, released chan struct{}) {
	r.mu.Lock()
	defer r.mu.Unlock()
	close(released)
	if id := (bucketID{c.limitAt(0), c.keyAt(0)}); r.byBucket[id] == released {
		delete(r.byBucket, id)
		r.count.Store(int64(len(r.byBucket)))
	}
}

// await waits up to atMost for a release in flight on the check's first bucket.
func (r *releases) await(c *Check, atMost time.Duration) {
	if r.count.Load() == 0 {
		return
	}
	r.mu.Lock()
	released := r.byBucket[bucketID{c.limitAt(0), c.keyAt(0)}]
	r.mu.Unlock()
	if released == nil {
		return
	}
	select {
	case <-released:
	case <-time.After(atMost):
	}
}
