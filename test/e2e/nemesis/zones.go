package nemesis

import (
	"context"

	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/wait"
)

// The load has few keys in use at a time, and the audit comes after the lost nodes have brought their snapshots back.
// So a run with zones also uses up many quotas at its start, and reads them while a zone is away.
const spentKeys = 500

// zone returns the nodes of the zone that a step hits, nil if it hits none.
func (s Step) zone() []int {
	switch s.Kind {
	case killZone, stopZone:
		return s.Nodes
	case cutZone:
		return s.Sides[1]
	}
	return nil
}

// spend uses up the quotas that survives reads.
func (r *run) spend() {
	if r.s.Zones {
		r.askSpent(r.running()[0], 1, "before the first fault")
	}
}

// survives fails the test unless the nodes outside a lost zone come to decide every key, and know its usage.
func (r *run) survives(s Step, lost []*harness.Node) {
	if reset := r.askSpent(r.without(lost)[0], 0, "during "+s.String()); reset > 0 {
		r.t.Errorf("%8.3fs %v has reset %d of %d buckets", r.w.now().Seconds(), s, reset, spentKeys)
	}
}

// askSpent checks each key of the limit spent until its owner has answered, and counts those that have a token left.
func (r *run) askSpent(n *harness.Node, cost int64, when string) (left int) {
	checks := harness.Keys("spent", "", 0, spentKeys, cost)
	err := wait.Until(harness.Slow, r.seldom(func() bool {
		answers, err := harness.Checks(context.Background(), n.HTTP, checks)
		if err != nil {
			r.t.Fatalf("ask %s %s: %v", n.ID, when, err)
		}
		var undecided []harness.Check
		for i, a := range answers {
			if a.Degraded || a.Error != nil {
				undecided = append(undecided, checks[i])
			} else if a.Remaining > 0 {
				left++
			}
		}
		checks = undecided
		return len(checks) == 0
	}))
	if err != nil {
		r.t.Errorf("%s got no decision about %d of %d keys for %v %s", n.ID, len(checks), spentKeys, harness.Slow, when)
	}
	return left
}
