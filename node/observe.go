package node

import (
	"math/rand/v2"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/limits"
)

// An Observer learns what a node has answered. Its methods run on the request path and concurrently, and must not keep their
// arguments.
type Observer interface {
	// Answered gets checks with their final answers. Each part of a joint check has the answer of its own limit.
	Answered(checks []Check, answers []Answer)
	// Decided gets the outcome of a take that has locked its key, or whose rule has thresholds. That includes usage which this node
	// has owed.
	Decided(rule *limits.Rule, plan string, t *bucket.Take, o *bucket.Outcome)
}

// observe counts the busiest keys, and passes answers on to the Observer. It returns their notices, which the caller has to handle.
func (n *Node) observe(set *countedLimits, checks []Check, answers []Answer) (notices []*notice) {
	var of *checkCounts
	draw := rand.Uint32()
	for i := range answers {
		a := &answers[i]
		if i == 0 || a.Limit != answers[i-1].Limit {
			of = set.counts[a.Limit]
		}
		if a.Err == nil && checks[i].Cost > 0 {
			of.busiest.sample(a.Key, draw+uint32(i))
		}
		if a.notice != nil {
			notices, a.notice = append(notices, a.notice), nil
		}
	}
	if n.config.Observer != nil {
		n.config.Observer.Answered(checks, answers)
	}
	return notices
}

// observeOutcome passes a decision on to the Observer if it may have begun a lock or crossed a threshold. The rule may be nil.
func (n *Node) observeOutcome(rule *limits.Rule, plan string, t *bucket.Take, o *bucket.Outcome) {
	if n.config.Observer != nil && rule != nil && (o.LockBegan || o.Period != 0 && rule.NotifyAt() != nil) {
		n.config.Observer.Decided(rule, plan, t, o)
	}
}
