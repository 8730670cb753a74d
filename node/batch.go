package node

import (
	"slices"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/internal/alarms"
	"github.com/tokenring/tokenring/node/internal/fallback"
	"github.com/tokenring/tokenring/node/internal/latency"
	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/node/ownership"
)

// A batch holds the checks of one call while they are decided. Batches are pooled, so that a check allocates nothing.
type batch struct {
	checks         []Check
	answers        []Answer
	limits         *countedLimits   // the limits as they were when the call began
	timeout        time.Duration    // longest wait for other nodes
	peekPhase      bool             // the batch only peeks, to see whether all limits of a multi-limit check have enough tokens
	skipPeeks      bool             // with peekPhase: peek at no other node, since a slow owner needs the whole timeout for taking the tokens
	purpose        fallback.Purpose // whether the operations are callers' checks, or follow-ups such as rollbacks
	rules          []*limits.Rule   // the rule of each check; nil if its limit is not defined
	scratchRules   []limits.Rule    // storage for the rules that newRule hands out
	needsAdjusting bool             // some verdict may have to be overruled, as for a ban or a limit in shadow mode: see adjustVerdicts
	groups         []group          // one for each node to call; elements beyond the length are kept for reuse
}

// newBatch returns a batch from the pool, in which no check is routed yet.
func (n *Node) newBatch(l *countedLimits, timeout time.Duration, checks []Check, answers []Answer) *batch {
	b := n.batches.Get().(*batch)
	b.limits = l
	b.timeout = timeout
	b.checks = checks
	b.answers = answers
	b.purpose = fallback.Check
	b.peekPhase = false
	b.needsAdjusting = false
	b.rules = slices.Grow(b.rules[:0], len(checks))[:len(checks)] // recycle has cleared them
	b.groups = b.groups[:0]
	return b
}

// newRule returns storage for a rule that is built for one check, such as that of an inline limit or a plan. It is
// valid until the batch is recycled.
func (b *batch) newRule() *limits.Rule {
	if len(b.scratchRules) == cap(b.scratchRules) {
		b.scratchRules = make([]limits.Rule, 0, len(b.checks)) // not append: pointers to earlier rules keep the old array
	}
	b.scratchRules = b.scratchRules[:len(b.scratchRules)+1]
	return &b.scratchRules[len(b.scratchRules)-1]
}

// add appends a take to the group of the node that its route names, and creates that group if needed.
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

// recycle returns a batch to the pool. It first clears the references that would keep the call's data in memory.
func (n *Node) recycle(b *batch) {
	b.limits = nil
	b.checks = nil
	b.answers = nil
	clear(b.rules)
	clear(b.scratchRules)
	b.scratchRules = b.scratchRules[:0]
	for i := range b.groups {
		clear(b.groups[i].takes)
	}
	n.batches.Put(b)
}

// A group holds the checks of a batch that go to the same node. Each is represented by a take, which is the form in
// which stores and other nodes receive an operation. takes, outs, routes and positions are parallel slices.
type group struct {
	to        uint64 // incarnation of the node to call; 0 if the partitions have no owner
	takes     []bucket.Take
	outs      []bucket.Outcome  // the outcome of each take
	routes    []ownership.Route // where each take was last sent
	positions []int             // the index of each take's check in the batch
	clock     latency.Clock
	progress
}

// progress is what has happened to a group since its takes were added.
type progress struct {
	decidedBy       map[int]string  // for each retried take, by index: the id of the node that got the last retry
	mayOwe          bool            // with Redis as the store: any take that times out may be resent later, so all need ids for deduplication
	timeout         time.Duration   // the part of the batch's timeout that the owner gets
	begin           time.Time       // when the first attempt started
	routesChanged   <-chan struct{} // is closed when ownership changes after begin
	resentAfterLoss map[int]bool    // indexes of the takes that were sent again because their connection was lost

	// The remaining fields serve to query the replicas if the owner is late: see replica.go.
	batch    *batch // the call that the checks belong to; nil if the group was built for retries or other internal requests
	tried    bool   // the first request to the owner has ended, so outs shows which takes are undecided
	alarmSet bool   // alarm is set, and must be stopped before the group is changed
	alarm    alarms.Alarm[waitingGroup]
	query    *replicaQuery // nil until the owner is late; the alarm writes it, so read it only while alarmSet is false
}

func (g *group) reset(to uint64) {
	g.to = to
	g.takes, g.outs, g.routes, g.positions = g.takes[:0], g.outs[:0], g.routes[:0], g.positions[:0]
	g.progress = progress{}
}

func (g *group) add(r ownership.Route, index int, t *bucket.Take) {
	last := len(g.takes)
	g.takes = slices.Grow(g.takes, 1)[:last+1] // append would copy the take twice
	g.takes[last] = *t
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
		// An operation that its first receiver may have applied must keep its deduplication id in two cases. If a second
		// node has refused it, it may be sent to the first again, which needs the id. If the retry was only a peek, the
		// outcome of the operation itself is still unknown.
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
