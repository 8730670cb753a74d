package request

import (
	"time"

	"github.com/tokenring/tokenring/bucket"
)

// This file has the rules for reservations and dry runs.

// maxWait returns how long the client would wait. No limit allows more than bucket.LongestWait.
func (r *Request) maxWait() time.Duration {
	if r.MaxWaitMS == nil {
		return 0
	}
	return time.Duration(min(max(*r.MaxWaitMS, 0), bucket.LongestWait.Milliseconds())) * time.Millisecond
}

func (r *Request) validateMode() error {
	refund, waits := r.Cost != nil && *r.Cost < 0, r.maxWait() > 0
	switch {
	case r.MaxWaitMS != nil && *r.MaxWaitMS < 0:
		return Invalid("max_wait_ms: %d is negative: expected milliseconds, or 0 for no wait", *r.MaxWaitMS)
	case waits && r.inline():
		return Invalid("max_wait_ms: an inline limit has no reservations: expected the name of a limit with max_wait")
	case waits && (r.Charge || refund):
		return Invalid("max_wait_ms: a charge or a refund never waits: expected a positive cost without charge")
	case r.DryRun && (r.Charge || refund):
		return Invalid("dry_run: a charge or a refund always applies: expected a positive cost without charge")
	}
	return nil
}
