package node

import (
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/internal/alarms"
	"github.com/tokenring/tokenring/node/internal/fallback"
	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/node/ownership"
)

// A batch has the checks of one call while they are decided. It is taken from a pool and goes back there, so
// that a check allocates nothing.
type batch struct {
	checks         []Check
	answers        []Answer
	limits         *countedLimits   // in force when the call began
	timeout        time.Duration    // longest wait for other nodes
	peekPhase      bool             // the peeks only prepare a multi-limit check
	skipPeeks      bool             // with looks: the caller has a deadline, and a slow owner needs all of that time for its takes
	purpose        fallback.Purpose // of all its operations
	rules          []*limits.Rule   // by check; nil if its limit is not defined
	scratchRules   []limits.Rule    // of checks that bring their limit along or choose a plan
	needsAdjusting bool             // at least one rule is in shadow mode, or metered
	groups         []group          // one for each node to ask; the groups beyond its length are spare
}

// newBatch returns a batch from the pool, in which no check is placed yet.
func (n *Node) newBatch(l *countedLimits, timeout time.Duration, checks []Check, answers []Answer) *batch {
	b := n.batches.Get().(*batch)
	b.limits = l
	b.timeout = timeout
	b.checks = checks
	b.answers = answers
	b.purpose = fallback.Check
	b.peekPhase = false
	b.needsAdjusting = false
	b.rules = append(b.rules[:0], make([]*limits.Rule, len(checks))...)
	b.groups = b.groups[:0]
	return b
}

// newRule returns memory for the rule of an inline limit or a plan. It is valid until recycle.
func (b *batch) newRule() *limits.Rule {
	if len(b.scratchRules) == cap(b.scratchRules) {
		b.scratchRules = make([]limits.Rule, 0, len(b.checks)) // the rules before stay where they are
	}
	b.scratchRules = b.scratchRules[:len(b.scratchRules)+1]
	return &b.scratchRules[len(b.scratchRules)-1]
}

// add puts a take into the group of the node that its route names.
func (b *batch) add(r ownership.Route, index int, t *bucket.Take) {
	for i := range b.groups {
		if b.groups[i].to == r.To {
			b.groups[i].add(r, index, t)
			return
		}
	}
	if len(b.groups) < cap(b.groups) {
		b.groups = b.groups[:len(b.groups)+1]
	} else {
		b.groups = append(b.groups, group{})
	}
	g := &b.groups[len(b.groups)-1]
	g.reset(r.To)
	g.add(r, index, t)
}

// recycle puts a batch back into the pool, without the references that would keep the data of a call in memory.
func (n *Node) recycle(b *batch) {
	b.limits = nil
	b.checks = nil
	b.answers = nil
	clear(b.rules)
	clear(b.scratchRules)
	b.scratchRules = b.scratchRules[:0]
	for i := range b.groups {
		clear(b.groups[i].takes)
		clear(b.groups[i].outs)
	}
	n.batches.Put(b)
}

// A group has the checks of a batch that go to the same node. A check that needs a bucket becomes a take:
// that is what stores and other nodes are asked.
type group struct {
	to              uint64 // boot of the node to ask; 0 if no node holds the partitions
	takes           []bucket.Take
	outs            []bucket.Outcome  // by take
	routes          []ownership.Route // by take: where it was last sent
	positions       []int             // by take: the position of its check in the batch
	decidedBy       map[int]string    // by take: the id of the node that decided it, if that is not the node in to
	mayOwe          bool              // a plain take is owed if it is not decided in time
	timeout         time.Duration     // the part of the timeout that the owner gets
	begin           time.Time         // of the first try
	routesChanged   <-chan struct{}   // is closed when a route or a role changes after that
	resentAfterLoss map[int]bool      // takes that were sent again because their connection was lost

	// See replica.go.
	batch    *batch // from the first try on; nil for a group of repeats, debts or questions
	tried    bool   // the first try has ended, so outs says which takes are undecided
	alarmSet bool   // alarm is in use
	alarm    alarms.Alarm[waitingGroup]
	query    *replicaQuery // nil while the owner is not late; set by the alarm, so it is read only while the group is not watched
}

func (g *group) reset(to uint64) {
	*g = group{to: to, takes: g.takes[:0], outs: g.outs[:0], routes: g.routes[:0], positions: g.positions[:0]}
}

func (g *group) add(r ownership.Route, index int, t *bucket.Take) {
	g.takes = append(g.takes, *t)
	g.outs = append(g.outs, bucket.Outcome{})
	g.routes = append(g.routes, r)
	g.positions = append(g.positions, index)
}

// mergeRetry copies the outcomes of retried takes back into g, and records nodeID as the node that they were sent to.
// retry.positions has their indexes in g.
func (g *group) mergeRetry(retry *group, nodeID string) {
	if g.decidedBy == nil {
		g.decidedBy = map[int]string{}
	}
	for j, i := range retry.positions {
		original, retried := &g.takes[i], &retry.takes[j]
		g.outs[i] = retry.outs[j]
		g.decidedBy[i] = nodeID
		// A take that may have been applied at its first receiver keeps its id in two cases. If a second node has
		// refused it, the route may return to the first, which needs the id. If a peek was sent in its place, its own
		// outcome is still unknown.
		sentElsewhere := original.Repeat && original.ID.To != retry.to
		refusedElsewhere := sentElsewhere && retry.outs[j].Err != nil && !retried.Repeat
		if !refusedElsewhere && retried.Op() != bucket.OpPeek {
			*original = *retried
		}
	}
}

func (g *group) markResentAfterLoss(i int) {
	if g.resentAfterLoss == nil {
		g.resentAfterLoss = map[int]bool{}
	}
	g.resentAfterLoss[i] = true
}

type bucketID struct{ name, key string }
