package mux

import (
	"container/heap"
	"context"
	"runtime"
	"time"
)

// A mux has one timer for the timeouts of all calls and for the writer's wait between batches (ackWait). It is only ever
// moved earlier, and is not stopped when a call ends, so it is reset far less often than a message is sent. A timer per
// call or message would often have to wake the thread that is blocked in the network poller.

// setAlarm makes the timer fire no later than at. The caller holds m.mu.
func (m *Mux[Q, A]) setAlarm(at time.Time) {
	if !m.alarmAt.IsZero() && !at.Before(m.alarmAt) {
		return
	}
	m.alarmAt = at
	if m.alarm == nil {
		m.alarm = time.AfterFunc(time.Until(at), m.ring)
	} else {
		m.alarm.Reset(time.Until(at))
	}
}

// ring is the timer's callback. It fails the calls that have timed out, and wakes the writer after ackWait.
func (m *Mux[Q, A]) ring() {
	// Go runs a timer's goroutine before other runnable ones. Yield, so that the reader can first deliver the responses
	// that have arrived.
	runtime.Gosched()
	m.mu.Lock()
	defer m.mu.Unlock()
	now := time.Now()
	m.alarmAt = time.Time{}
	for len(m.open) > 0 && !now.Before(m.open[0].expires) {
		if c := m.open[0]; !m.excusePause(c, now) {
			m.abandon(c, context.DeadlineExceeded)
		}
	}
	if len(m.open) > 0 {
		m.setAlarm(m.open[0].expires)
	}
	m.callWriter(now)
}

const (
	// shortestPause is how late a timer must fire for this process to count as stalled or overloaded, which extends timeouts.
	shortestPause = 5 * time.Millisecond
	// maxExcuses bounds how often a call's timeout is extended, so that it ends even under constant CPU starvation. One
	// extension is not enough: a request and its response pass several goroutines, and each can be delayed.
	maxExcuses = 8
)

// excusePause extends the timeout of a call that has expired while this process was stalled, and reports whether it has.
// The response may already be waiting to be read. The extension is the time by which the call is overdue, up to its
// original timeout. The caller holds m.mu.
func (m *Mux[Q, A]) excusePause(c *call[Q, A], now time.Time) bool {
	overdue := now.Sub(c.expires)
	if overdue < shortestPause || c.within <= 0 || c.excuses == maxExcuses {
		return false
	}
	c.expires = now.Add(min(overdue, c.within))
	c.excuses++
	heap.Fix(&m.open, c.position)
	return true
}

// byExpiry is a heap of the calls that have not ended.
type byExpiry[Q, A any] []*call[Q, A]

func (h *byExpiry[Q, A]) add(c *call[Q, A])    { heap.Push(h, c) }
func (h *byExpiry[Q, A]) remove(c *call[Q, A]) { heap.Remove(h, c.position) }

func (h byExpiry[Q, A]) Len() int           { return len(h) }
func (h byExpiry[Q, A]) Less(i, j int) bool { return h[i].expires.Before(h[j].expires) }

func (h byExpiry[Q, A]) Swap(i, j int) {
	h[i], h[j] = h[j], h[i]
	h[i].position, h[j].position = i, j
}

func (h *byExpiry[Q, A]) Push(added any) {
	c := added.(*call[Q, A])
	c.position, *h = len(*h), append(*h, c)
}

func (h *byExpiry[Q, A]) Pop() any {
	last := len(*h) - 1
	c := (*h)[last]
	(*h)[last], *h = nil, (*h)[:last]
	return c
}
