package client

import (
	"fmt"
	"sync"
	"time"
)

const (
	cancellationMemory = time.Minute // how long a cancelled wait is remembered
	mostCancellations  = 16          // remembered per set of buckets
	mostCancelledLines = 256
	smallestPattern    = 3 // a call with a deadline ignores fewer cancellations than this
)

// cancellations records how long recent calls had waited (their age) when they were cancelled. A node cannot undo a reservation,
// so later calls must not reserve further ahead than that. Otherwise the queue would grow longer than any caller waits.
type cancellations struct {
	mu    sync.Mutex
	lines map[string][]cancellation // by set of buckets, oldest first
}

type cancellation struct {
	age time.Duration
	at  time.Time
}

func (c *cancellations) add(ids []rateID, age time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.lines == nil {
		c.lines = map[string][]cancellation{}
	}
	name := fmt.Sprint(ids)
	recent := append(c.lines[name], cancellation{age, time.Now()})
	delete(c.lines, name)
	makeRoom(c.lines, mostCancelledLines)
	c.lines[name] = recent[max(len(recent)-mostCancellations, 0):]
}

// patience predicts the total waiting time at which a call will be cancelled, or returns forever. The call has waited
// for age so far, and left is the time until its deadline.
func (c *cancellations) patience(ids []rateID, age, left time.Duration) time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	next, recent := forever, 0
	for _, other := range c.lines[fmt.Sprint(ids)] {
		endsBefore := left < other.age && outlived(age+left) <= other.age
		if endsBefore || time.Since(other.at) >= cancellationMemory {
			continue
		}
		recent++
		if age < outlived(other.age) {
			next = min(next, other.age)
		}
	}
	if left != forever && recent < smallestPattern {
		return forever
	}
	return next
}

// outlived adds a margin to the waiting time of a cancelled call. A call that has waited beyond the result is assumed
// to have a longer timeout.
func outlived(age time.Duration) time.Duration { return age + age/10 + 25*time.Millisecond }
