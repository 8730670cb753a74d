package client

import (
	"fmt"
	"sync"
	"time"
)

const (
	cancellationMemory = time.Minute // for which the age of a cancelled wait counts
	mostCancellations  = 16          // of the same buckets
	mostCancelledLines = 256
	smallestPattern    = 3 // fewer cancellations are no reason to risk a deadline
)

// cancellations has the ages at which waits were cancelled. A node cannot take their reservations back, so later calls
// must not reserve beyond those ages: the queue would outgrow the patience of all callers.
type cancellations struct {
	mu    sync.Mutex
	lines map[string][]cancellation // the oldest comes first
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

// patience returns the next age at which a wait is likely to be cancelled, or forever. left is the time until its deadline.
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

// outlived returns the age at which a wait is clearly more patient than one that was cancelled at this age.
func outlived(age time.Duration) time.Duration { return age + age/10 + 25*time.Millisecond }
