package algo

import (
	"fmt"
	"time"

	"github.com/tokenring/tokenring/bucket/internal/calendar"
)

// Options say how a limit treats checks that find too few tokens. They are not part of [Limit.Kind], so older releases read
// such a bucket without them.
type Options struct {
	MaxWait time.Duration // for a rate: how far ahead a take may reserve tokens
	Lockout time.Duration // how long all takes of a key are denied after its first denial
}

// LongestWait bounds Options.MaxWait.
const LongestWait = 24 * time.Hour

// For returns o without the options that the limit l does not support.
func (o Options) For(l Limit) Options {
	if l.n == 0 {
		o.MaxWait = 0
	}
	if l.burst == 0 || !OpTake.Fits(l) {
		return Options{}
	}
	return o
}

// WithOptions returns the limit with these options. An error wraps ErrLimit.
func (l Limit) WithOptions(o Options) (Limit, error) {
	switch {
	case o == l.Options():
		return l, nil
	case o.MaxWait < 0 || o.MaxWait > LongestWait || o.Lockout < 0 || o.Lockout > calendar.MaxPeriod:
		return Limit{}, fmt.Errorf("%w: a wait lasts up to 24 hours, and a lockout up to 100 years", calendar.ErrLimit)
	case o != o.For(l):
		return Limit{}, fmt.Errorf("%w: only a rate that refills has reservations, and a concurrency limit has no lockout", calendar.ErrLimit)
	}
	return l.withOptions(o), nil
}

// WithoutLockout returns the limit without Options.Lockout, so that denials do not lock the key out.
func (l Limit) WithoutLockout() Limit { return l.withOptions(Options{MaxWait: l.Options().MaxWait}) }
