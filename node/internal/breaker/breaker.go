// Package breaker is the circuit breaker for a node or store across the network. If all calls have failed for a while, it
// opens, and checks do not wait for responses that will not come.
//
// An open breaker is probed in the background, and the first response closes it. Many breakers send a caller's request as the
// probe instead. Then all other callers fail until that one returns, even if the other side has recovered long ago.
package breaker

import (
	"errors"
	"sync/atomic"
	"time"
)

// A Breaker belongs to one node or store. Its methods may be called concurrently.
type Breaker struct {
	open    atomic.Bool
	since   atomic.Int64 // first failure after the last success, in ns after start; 0 is none
	start   time.Time
	after   time.Duration
	probing atomic.Bool
}

// New returns a breaker that opens once all calls have failed for the duration after.
func New(after time.Duration) *Breaker { return &Breaker{start: time.Now(), after: after} }

// IsOpen reports whether calls should fail at once.
func (b *Breaker) IsOpen() bool { return b.open.Load() }

// WorkedUntil returns the time of the first failure after the last success, or now if there is none. It ignores an old
// failure that has not opened the breaker, since no probe would ever clear that.
func (b *Breaker) WorkedUntil(now time.Time) time.Time {
	since := b.since.Load()
	failedAt := b.start.Add(time.Duration(since - 1))
	isOver := !b.IsOpen() && now.Sub(failedAt) > 2*b.after
	if since == 0 || isOver {
		return now
	}
	return failedAt
}

// ErrUnknownHealth is the result of a call that counts neither as a success nor as a failure.
var ErrUnknownHealth = errors.New("the outcome does not show whether the node or store works")

// Record records the result of a call.
func (b *Breaker) Record(err error) {
	switch {
	case errors.Is(err, ErrUnknownHealth):
	case err == nil:
		if b.since.Load() != 0 {
			b.since.Store(0)
			b.open.Store(false)
		}
	default:
		now := int64(time.Since(b.start)) + 1
		if !b.since.CompareAndSwap(0, now) && now-b.since.Load() >= int64(b.after) {
			b.open.Store(true)
		}
	}
}

// BeginProbe reports whether the breaker is open and has no probe in flight. The caller then sends one, and calls EndProbe.
func (b *Breaker) BeginProbe() bool { return b.IsOpen() && b.probing.CompareAndSwap(false, true) }

// EndProbe records the result of a probe.
func (b *Breaker) EndProbe(err error) {
	b.Record(err)
	b.probing.Store(false)
}
