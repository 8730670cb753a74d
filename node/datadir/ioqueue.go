package datadir

import (
	"errors"
	"sync/atomic"
	"time"
)

// errHung is returned for a write that has made no progress within the timeout of its queue. The write may still complete.
var errHung = errors.New("the disk does not respond")

// An ioQueue serializes the operations on a group of files. A system call on a detached volume can block for ever and cannot be
// cancelled, so each write runs in a goroutine, which its caller abandons after a timeout. Until that goroutine returns,
// further writes fail at once.
type ioQueue struct {
	timeoutSeconds int           // how long a write may run without advancing the progress counter
	sem            chan struct{} // a mutex, held while a caller waits for its operation
	progress       atomic.Uint64
	running        chan struct{} // closed when the last operation has returned; sem guards this field and the next
	closed         bool
}

func newIOQueue(timeoutSeconds int) *ioQueue {
	return &ioQueue{timeoutSeconds: timeoutSeconds, sem: make(chan struct{}, 1)}
}

func (q *ioQueue) run(op func() error) error {
	q.sem <- struct{}{}
	defer func() { <-q.sem }()
	switch {
	case q.closed:
		return errClosed
	case q.busy():
		return errHung
	}
	var err error
	done := make(chan struct{})
	q.running = done
	go func() {
		defer close(done)
		err = op()
	}()
	tick := time.NewTicker(time.Second) // counting ticks keeps a stall of the process from looking like a hung disk
	defer tick.Stop()
	for idle, seen := 0, q.progress.Load(); idle < q.timeoutSeconds; idle++ {
		select {
		case <-done:
			return err
		case <-tick.C:
		}
		if now := q.progress.Load(); now != seen {
			idle, seen = 0, now
		}
	}
	return errHung
}

// read runs op without a timeout. A read writes to the caller's memory, so it cannot be abandoned.
func (q *ioQueue) read(op func() error) error {
	q.sem <- struct{}{}
	defer func() { <-q.sem }()
	if q.closed {
		return errClosed
	}
	return op()
}

func (q *ioQueue) busy() bool {
	select {
	case <-q.running:
		return false
	default:
		return q.running != nil
	}
}

// close waits for current callers and refuses later ones. It reports whether a write that timed out is still running.
func (q *ioQueue) close() (hung bool) {
	q.sem <- struct{}{}
	defer func() { <-q.sem }()
	q.closed = true
	return q.busy()
}
