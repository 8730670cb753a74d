package datadir

import (
	"errors"
	"sync/atomic"
	"time"
)

// errHung is the error of a write that has made no progress for the patience of its lane. It may still complete.
var errHung = errors.New("the disk does not respond")

// A lane runs the operations on some files one at a time. A call to a detached volume can block for ever and cannot be cancelled,
// so each runs in a goroutine, which its caller abandons. Later ones then fail at once, until that has returned.
type lane struct {
	patience int           // seconds
	turn     chan struct{} // holds one while a caller waits for its operation
	progress atomic.Uint64
	running  chan struct{} // closed when the last operation has returned; guarded by turn, as is closed
	closed   bool
}

func newLane(patience int) *lane { return &lane{patience: patience, turn: make(chan struct{}, 1)} }

func (l *lane) run(op func() error) error {
	l.turn <- struct{}{}
	defer func() { <-l.turn }()
	switch {
	case l.closed:
		return errClosed
	case l.busy():
		return errHung
	}
	var err error
	done := make(chan struct{})
	l.running = done
	go func() {
		defer close(done)
		err = op()
	}()
	tick := time.NewTicker(time.Second) // ticks are counted, so that a stall of the process is not held against the disk
	defer tick.Stop()
	for idle, seen := 0, l.progress.Load(); idle < l.patience; idle++ {
		select {
		case <-done:
			return err
		case <-tick.C:
		}
		if now := l.progress.Load(); now != seen {
			idle, seen = 0, now
		}
	}
	return errHung
}

// read runs an operation that hands data to its caller, and so cannot be abandoned.
func (l *lane) read(op func() error) error {
	l.turn <- struct{}{}
	defer func() { <-l.turn }()
	if l.closed {
		return errClosed
	}
	return op()
}

func (l *lane) busy() bool {
	select {
	case <-l.running:
		return false
	default:
		return l.running != nil
	}
}

// close waits for the callers, and reports whether an abandoned operation is still running.
func (l *lane) close() (hung bool) {
	l.turn <- struct{}{}
	defer func() { <-l.turn }()
	l.closed = true
	return l.busy()
}
