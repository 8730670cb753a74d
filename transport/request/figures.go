package request

import (
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node"
)

// Figures are the numbers of an answer, as all ports send them.
type Figures struct {
	Burst      int64         // tokens; -1 when unlimited
	Remaining  int64         // tokens; -1 when unlimited
	RetryAfter time.Duration // until this check could be allowed: 0 if it was, or bucket.Never
	ResetAfter time.Duration // until the bucket is full, or bucket.Never
}

// NewFigures returns the figures of an answer without an error.
func NewFigures(a *node.Answer) Figures {
	if a.Unlimited {
		return Figures{Burst: -1, Remaining: -1}
	}
	f := Figures{Burst: a.Burst, Remaining: a.Remaining, RetryAfter: a.RetryAfter, ResetAfter: a.ResetAfter}
	if a.Degraded {
		// The key's owner has not decided, so the token count is unknown. The client is only told when to try again.
		f.Remaining = 0
		f.ResetAfter = 0
		f.RetryAfter = time.Second
	}
	if a.Allowed {
		f.RetryAfter = 0
	}
	return f
}

// MoreAfter returns the time until more tokens are there, or bucket.Never if that is not known.
func MoreAfter(a *node.Answer, f Figures) time.Duration {
	switch {
	case a.Paused && a.Kind == node.Quota && a.Used < a.Burst:
		return a.LockedFor
	case a.Kind == node.Quota, a.Kind == node.Window: // for a window, the answer does not say when the oldest hit expires
		return f.ResetAfter
	case a.Kind == node.Concurrent:
		return bucket.Never
	}
	more := bucket.MoreAfter(f.Burst, f.Remaining, f.ResetAfter, a.FillTime)
	if more == bucket.Never {
		return more
	}
	return max(more, a.LockedFor)
}

// InUnits returns a duration in whole units, such as seconds. It rounds up, so that a client that waits for
// that long has waited long enough. For bucket.Never it returns -1.
func InUnits(d, unit time.Duration) int64 {
	if d < 0 {
		return int64(bucket.Never)
	}
	n := int64(d / unit)
	if d%unit > 0 {
		n++
	}
	return n
}
