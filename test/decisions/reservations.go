package decisions

import (
	"time"

	"github.com/tokenring/tokenring/bucket"
)

// after returns the decision for a reservation in a bucket of one token.
func after(wait, full time.Duration) bucket.Decision {
	return bucket.Decision{Allowed: true, Burst: 1, Wait: wait, ResetAfter: full}
}

// queue returns a limit of one token that has reservations.
func queue(tokens int64, maxWait time.Duration) Step {
	return Step{Rule: perSecond(tokens, 1), Options: bucket.Options{MaxWait: maxWait}}
}

func reservations() []Case {
	return []Case{
		{"reservations wait in their order, up to the caller's bound and the limit's", under(queue(1, 3*sec),
			Step{Cost: 1, MaxWait: day, Want: yes(1, 0, sec)},
			Step{Cost: 1, MaxWait: sec, Want: after(sec, 2*sec)},
			Step{Cost: 1, MaxWait: 2*sec - us, Want: no(1, 0, 2*sec, 2*sec)},
			Step{Cost: 1, MaxWait: day, Want: after(2*sec, 3*sec)},
			Step{Cost: 1, MaxWait: day, Want: after(3*sec, 4*sec)},
			Step{Cost: 1, MaxWait: day, After: sec - us, Want: no(1, 0, 3*sec+us, 3*sec+us)},
			Step{Cost: 1, After: us, Want: no(1, 0, 3*sec, 3*sec)},
			Step{Cost: 2, MaxWait: day, Want: no(1, 0, never, 3*sec)},
		)},
		{"waits are rounded up", under(queue(3, sec),
			Step{Cost: 1, Want: yes(1, 0, 333_334*us)},
			Step{Cost: 1, MaxWait: sec, Want: after(333_334*us, 666_667*us)},
		)},
		{"a rate without max_wait has no reservations", under(queue(1, 0),
			Step{Cost: 1, MaxWait: day, Want: yes(1, 0, sec)},
			Step{Cost: 1, MaxWait: day, Want: no(1, 0, sec, sec)},
		)},
		{"reservations void a refund but not a reset, and a charge goes one burst deeper", under(queue(1, 2*sec),
			Step{Cost: 1, Want: yes(1, 0, sec)},
			Step{Cost: 1, MaxWait: sec, Want: after(sec, 2*sec)},
			Step{Cost: -1, Want: yes(1, 0, 2*sec)},
			Step{Cost: -1, After: sec, Want: yes(1, 1, 0)},
			Step{Cost: 9, Charge: true, Want: no(1, 0, 4*sec, 4*sec)},
			Step{Cost: bucket.Reset, Want: yes(1, 1, 0)},
		)},
	}
}

func reservationEdits() []Case {
	waits := bucket.Options{MaxWait: 5 * sec}
	queued := func(then Step) []Step {
		return under(queue(1, 5*sec),
			Step{Cost: 1, Want: yes(1, 0, sec)},
			Step{Cost: 1, MaxWait: day, Want: after(sec, 2*sec)},
			Step{Cost: 1, MaxWait: day, Want: after(2*sec, 3*sec)},
			then)
	}
	return []Case{
		{"a faster rate begins after the last reservation", queued(
			Step{Rule: perSecond(10, 1), Options: waits, Version: 1, Cost: 1, MaxWait: day, Want: after(2100*ms, 2200*ms)})},
		{"a faster plan begins after the last reservation", queued(
			Step{Rule: perSecond(10, 1), Options: waits, Planned: true, Cost: 1, MaxWait: day, Want: after(2100*ms, 2200*ms)})},
		{"a plan that never refills begins after the last reservation", append(queued(
			Step{Rule: Rule{0, sec, 2}, Planned: true, Cost: -5, Want: yes(1, 0, 3*sec)}),
			Step{Rule: Rule{0, sec, 2}, Planned: true, Cost: 1, Want: no(1, 0, 3*sec, 3*sec)},
			Step{Rule: perSecond(1, 1), Options: waits, Planned: true, Cost: 1, MaxWait: day, Want: after(3*sec, 4*sec)},
			Step{Rule: Rule{0, sec, 2}, Planned: true, After: 3 * sec, Cost: 1, Want: yes(2, 0, never)})},
		{"a slower rate begins after the last reservation", queued(
			Step{Rule: Rule{1, 2 * sec, 1}, Options: waits, Version: 1, Cost: 1, MaxWait: day, Want: after(4*sec, 6*sec)})},
		{"reservations outlive the removal of max_wait", queued(
			Step{Rule: perSecond(1, 1), Version: 1, Cost: 1, Want: no(1, 0, 3*sec, 3*sec)})},
		{"a node that has missed an edit reserves by the bucket's max_wait", []Step{
			{Rule: perSecond(1, 1), Options: bucket.Options{MaxWait: sec}, Version: 2, Cost: 1, Want: yes(1, 0, sec)},
			{Rule: perSecond(1, 1), Options: waits, Version: 1, Cost: 1, MaxWait: day, Want: after(sec, 2*sec)},
			{Rule: perSecond(1, 1), Options: waits, Version: 1, Cost: 1, MaxWait: day, Want: no(1, 0, 2*sec, 2*sec)},
		}},
	}
}
