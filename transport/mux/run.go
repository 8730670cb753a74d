package mux

import (
	"context"
	"errors"
	"math/rand/v2"
	"runtime"
	"time"
)

// run opens the stream again and again until ctx ends.
func (m *Mux[Q, A]) run(ctx context.Context) {
	backoff := m.config.MinBackoff
	for ctx.Err() == nil {
		begin := time.Now()
		if !m.serve(ctx) {
			m.enter(down, ErrDown, ErrLost)
		} else if time.Since(begin) > m.config.MaxBackoff {
			backoff = m.config.MinBackoff
			continue // the stream was up for a while, so reconnect without backoff
		}
		select {
		case <-ctx.Done():
		case <-time.After(backoff/2 + rand.N(backoff)):
		}
		backoff = min(2*backoff, m.config.MaxBackoff)
	}
}

// serve opens one stream and uses it until it ends. It reports whether the stream could be opened.
func (m *Mux[Q, A]) serve(ctx context.Context) bool {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	timeout := time.AfterFunc(m.config.OpenTimeout, cancel)
	s, err := m.config.Open(ctx)
	if !timeout.Stop() || err != nil {
		return false
	}
	m.enter(up, nil, nil)
	m.config.OnState(true)
	read, unanswered := make(chan struct{}), ErrLost
	m.running.Go(func() {
		defer close(read)
		defer cancel()
		for {
			answers, err := s.Recv()
			if errors.Is(err, ErrUnread) {
				unanswered = ErrUnread
			}
			if err != nil {
				return
			}
			m.deliver(answers)
		}
	})
	m.write(ctx, s)
	// Wait for the reader to deliver the responses that arrived before the stream ended.
	<-read
	m.enter(connecting, nil, unanswered)
	m.config.OnState(false)
	return true
}

// ackWait is how long the writer waits at most for an answer before it sends the next message.
const ackWait = 4 * time.Millisecond

// write sends the questions in the queue until the stream ends. Once the queue is empty it waits until any answer
// has come, so that the next message has all questions that were asked in the meantime. It waits for ackWait
// at most, because a question that takes long must not hold up others.
func (m *Mux[Q, A]) write(ctx context.Context, s Stream[Q, A]) {
	var batch []Q
	for {
		select {
		case <-ctx.Done():
			return
		case <-m.wake:
		}
		// Yield, so that runnable callers can join this batch. After a batch of one there are probably none, and yielding
		// would only wake another thread.
		if len(batch) > 1 {
			runtime.Gosched()
		}
		batch = m.batch(batch[:0])
		if len(batch) > 0 && s.Send(batch) != nil {
			return
		}
		clear(batch)
	}
}

// callWriter wakes the writer if questions are queued: at once, or when its wait for an answer is over. The caller holds m.mu.
func (m *Mux[Q, A]) callWriter(now time.Time) {
	switch {
	case len(m.queue) == 0:
	case now.Before(m.ackBy):
		m.setAlarm(m.ackBy)
	default:
		select {
		case m.wake <- struct{}{}:
		default:
		}
	}
}

// stopWaiting ends the writer's wait for an answer. The caller holds m.mu.
func (m *Mux[Q, A]) stopWaiting() {
	m.ackBy = time.Time{}
	m.callWriter(m.ackBy)
}
