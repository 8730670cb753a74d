package gateway

import (
	"log/slog"
	"sync/atomic"
	"time"
)

// Complaints logs problems that their sender may not notice: gateways, for example, hide error responses from their
// visitors. There can be thousands of such requests a second, so it logs at most one line in 10 s.
type Complaints struct {
	Log  *slog.Logger
	last atomic.Int64 // Unix seconds
}

// Warn logs a problem, unless another was logged a short time ago.
func (c *Complaints) Warn(what string, about ...any) {
	const every = 10 // seconds
	now, last := time.Now().Unix(), c.last.Load()
	if now-last >= every && c.last.CompareAndSwap(last, now) {
		c.Log.Warn(what, about...)
	}
}
