// Package alarms watches many short waits with one timer.
//
// Nearly all waits end before they are due. A timer for each would often have to interrupt the thread that waits for the network.
// The shared one is only ever moved to an earlier time, so it is set far less often than a wait begins.
package alarms

import (
	"container/heap"
	"sync"
	"time"
)

// An Alarm is one timeout on a Clock. The zero value is not scheduled. It must not be copied or moved while it is scheduled.
type Alarm[T any] struct {
	value    T
	due      time.Time
	position int // its index in Clock.set plus one, or 0 if it is not set
}

// A Clock rings alarms. Its methods may be called concurrently.
type Clock[T any] struct {
	ring func(T)

	mu      sync.Mutex // guards what follows, and all alarms; held while one rings
	set     byDue[T]
	timer   *time.Timer // nil before the first alarm
	timerAt time.Time   // zero if the timer is not set
}

// New returns a clock that calls ring with the value of each alarm that is due. That function must not block or use the clock.
func New[T any](ring func(T)) *Clock[T] { return &Clock[T]{ring: ring} }

// Set schedules an alarm, which must not be scheduled already.
func (c *Clock[T]) Set(a *Alarm[T], due time.Time, value T) {
	c.mu.Lock()
	defer c.mu.Unlock()
	a.value, a.due = value, due
	heap.Push(&c.set, a)
	c.wakeAt(due)
}

// Stop clears an alarm. When it returns, the alarm has either finished ringing or will not ring.
func (c *Clock[T]) Stop(a *Alarm[T]) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if a.position > 0 {
		heap.Remove(&c.set, a.position-1)
	}
	*a = Alarm[T]{}
}

// wakeAt makes the timer fire at the given time or before. The lock is held.
func (c *Clock[T]) wakeAt(at time.Time) {
	if !c.timerAt.IsZero() && !at.Before(c.timerAt) {
		return
	}
	c.timerAt = at
	if c.timer == nil {
		c.timer = time.AfterFunc(time.Until(at), c.ringDue)
	} else {
		c.timer.Reset(time.Until(at))
	}
}

func (c *Clock[T]) ringDue() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.timerAt = time.Time{}
	now := time.Now()
	for len(c.set) > 0 && !now.Before(c.set[0].due) {
		c.ring(heap.Pop(&c.set).(*Alarm[T]).value)
	}
	if len(c.set) > 0 {
		c.wakeAt(c.set[0].due)
	}
}

// byDue is a heap of alarms.
type byDue[T any] []*Alarm[T]

func (h byDue[T]) Len() int           { return len(h) }
func (h byDue[T]) Less(i, j int) bool { return h[i].due.Before(h[j].due) }

func (h byDue[T]) Swap(i, j int) {
	h[i], h[j] = h[j], h[i]
	h[i].position, h[j].position = i+1, j+1
}

func (h *byDue[T]) Push(added any) {
	a := added.(*Alarm[T])
	*h = append(*h, a)
	a.position = len(*h)
}

func (h *byDue[T]) Pop() any {
	last := len(*h) - 1
	a := (*h)[last]
	(*h)[last] = nil
	*h = (*h)[:last]
	a.position = 0
	return a
}
