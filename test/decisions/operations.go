package decisions

import (
	"fmt"
	"time"

	"github.com/tokenring/tokenring/bucket"
)

// operations returns a case for each operation on each kind of limit. The bucket has 4 of 5 left before the
// operation, and a peek afterwards shows its effect.
func operations() (all []Case) {
	const refused = -1
	rows := map[bucket.Op]struct {
		step          Step
		tokens, slots int64 // remaining afterwards, for rates, quotas and windows, and for concurrency limits
	}{
		bucket.OpTake:    {Step{Cost: 1}, 3, refused},
		bucket.OpPeek:    {Step{}, 4, 4},
		bucket.OpRefund:  {Step{Cost: -1}, 5, refused},
		bucket.OpCharge:  {Step{Cost: 2, Charge: true}, 2, refused},
		bucket.OpReset:   {Step{Cost: bucket.Reset}, 5, 5},
		bucket.OpAcquire: {Step{Cost: 1, Lease: 'b'}, refused, 3},
		bucket.OpRenew:   {Step{Lease: 'a'}, refused, 4},
		bucket.OpRelease: {Step{Cost: -1, Lease: 'a'}, refused, 5},
	}
	const rate, quota, window, concurrency = "", "quota 1m0s", "window 1m0s", "hold 1m0s"
	for _, kind := range []string{rate, quota, window, concurrency} {
		leaving := func(s Step, left int64) Step {
			s.Kind, s.Rule, s.Want = kind, burst(5), yes(5, left, time.Minute)
			if left == 5 && kind != quota {
				s.Want.ResetAfter = 0
			} else if kind == rate {
				s.Want.ResetAfter = never
			}
			return s
		}
		for _, op := range bucket.Ops() { // an operation without a row fails, since its peek leaves 4 and not 0
			first, left := leaving(Step{Cost: 1}, 4), rows[op].tokens
			if kind == concurrency {
				first.Lease, left = 'a', rows[op].slots
			}
			step := leaving(rows[op].step, left)
			if left == refused {
				step.Want, left = no(5, 0, 0, 0), 4
			}
			all = append(all, Case{fmt.Sprintf("%v on kind %q", op, kind), []Step{first, step, leaving(Step{}, left)}})
		}
	}
	return all
}
