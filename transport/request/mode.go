package request

import (
	"time"

	"github.com/tokenring/tokenring/bucket"
)

// This file has the rules for reservations, dry runs and pauses.

// maxWait returns how long the client would wait.
func (r *Request) maxWait() time.Duration { return duration(r.MaxWaitMS) }

// duration converts the optional milliseconds of a wait or a pause. No limit allows more than bucket.LongestWait.
func duration(ms *int64) time.Duration {
	if ms == nil {
		return 0
	}
	return time.Duration(min(max(*ms, 0), bucket.LongestWait.Milliseconds())) * time.Millisecond
}

func (r *Request) validateMode() error {
	refund, waits := r.Cost != nil && *r.Cost < 0, r.maxWait() > 0
	switch {
	case r.PauseMS != nil:
		return r.validatePause()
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

func (r *Request) validatePause() error {
	hasCost := r.Cost != nil && *r.Cost != 0
	waits := r.MaxWaitMS != nil && *r.MaxWaitMS != 0
	switch {
	case *r.PauseMS < 0:
		return Invalid("pause_ms: %d is negative: expected milliseconds; tokenring key unlock ends a pause", *r.PauseMS)
	case r.inline():
		return Invalid("pause_ms: an inline limit cannot be paused: expected the name of a limit with max_pause")
	case hasCost, waits, r.Charge, r.DryRun, r.Period != "":
		return Invalid("pause_ms: a pause takes nothing: expected no cost, charge, period, dry_run or max_wait_ms")
	}
	return nil
}
