package client

import (
	"fmt"
	"sync"
	"time"
)

const (
	cancellationMemory = time.Minute // how long a cancelled wait is remembered
	mostCancellations  = 16          // cancellations that are remembered for each set of buckets
	mostCancelledLines = 256
	smallestPattern    = 3 // cancellations needed before patience predicts one for a call with a deadline
)

// cancellations records how long recent calls of Wait had waited (their age) when they were cancelled. Later calls will
// probably be cancelled at the same age, so they must not reserve tokens further ahead than that. A node cannot undo a
// reservation, so unused ones would pile up until the wait for a token is longer than any caller accepts.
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

// patience predicts, from recent cancellations, after how much total waiting a call of Wait will be cancelled. It returns
// forever if it expects no cancellation. The call has waited for age so far, and left is the time until its deadline.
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
