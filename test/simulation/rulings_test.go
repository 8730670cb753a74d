package simulation

import (
	"context"
	"fmt"
	"math"
	"slices"
	"strconv"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node"
)

// A ruling is one decision of a store on a timedKey, whether or not a client hears of it.
type ruling struct {
	bucket.Decision
	take          bucket.Take
	by            *process
	writer        bucket.Writer
	at            time.Time
	before, after bucket.State
	withheld      bool // another limit of its step has denied

	// What follows is set when it is entered.
	limit        bucket.Limit  // that was in force
	delayed      time.Duration // see conditions
	step         *step
	maxWait      time.Duration // the longest that its step accepts
	waitsJointly bool          // it starts with the other limits of its step
	ownWait      span          // for how long its own limit makes it wait
}

func (r *ruling) takes() bool    { return r.take.Op() == bucket.OpTake && r.Allowed && !r.withheld }
func (r *ruling) acquires() bool { return r.take.Op() == bucket.OpAcquire && r.Allowed && !r.withheld }

// asks returns the cost for which the ruling has a verdict, or 0.
func (r *ruling) asks() int64 {
	if r.withheld {
		return 0
	}
	if r.take.Op() == bucket.OpTake {
		return r.take.Cost
	}
	return r.take.DryCost
}

// A tappedStore reports its decisions on timed keys, billed quotas and renewals.
type tappedStore struct {
	node.Store
	cluster *cluster
	process *process
}

func (s tappedStore) Take(ctx context.Context, takes []bucket.Take, outs []bucket.Outcome) {
	if len(takes) > 0 && takes[0].Advisory { // a replica decides nothing
		s.Store.Take(ctx, takes, outs)
		return
	}
	defer s.cluster.attempts.record(takes, outs)
	defer s.cluster.renewals.record(takes, outs)
	l := s.cluster.timed
	if !slices.ContainsFunc(takes, func(t bucket.Take) bool { return l.keyOf(&t) != nil }) {
		s.Store.Take(ctx, takes, outs)
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	refused := map[int]error{} // by partition: as in node.Memory, no take overtakes a refused one
	for begin, end := 0, 0; begin < len(takes); begin = end {
		end += bucket.LinkedPrefix(takes[begin:])
		partition := takes[begin].Partition
		if refused[partition] == nil {
			refused[partition] = s.takeStep(ctx, takes[begin:end], outs[begin:end])
			continue
		}
		for i := begin; i < end; i++ {
			outs[i] = bucket.Outcome{Err: refused[partition]}
		}
	}
}

// takeStep decides one take or several linked ones, and queues their rulings. The caller holds the lock of the timeline.
func (s tappedStore) takeStep(ctx context.Context, takes []bucket.Take, outs []bucket.Outcome) error {
	l, partition := s.cluster.timed, takes[0].Partition
	rulings := make([]*ruling, len(takes)) // nil for other keys
	for i, t := range takes {
		if k := l.keyOf(&t); k != nil {
			rulings[i] = &ruling{take: t, by: s.process, at: time.Now(), writer: s.process.buckets.Writer(partition), before: k.stateAt(s.process)}
		}
	}
	s.Store.Take(ctx, takes, outs)
	if outs[0].Err != nil {
		return outs[0].Err
	}
	decided := &step{takes: slices.Clone(takes), outs: slices.Clone(outs)}
	for i, r := range rulings {
		if r == nil {
			continue
		}
		if w := s.process.buckets.Writer(partition); w != r.writer { // the partition was claimed just now
			r.writer, r.before = w, bucket.State{}
		}
		r.Decision, r.withheld, r.after = outs[i].Decision, outs[i].Withheld, l.keyOf(&r.take).stateAt(s.process)
		decided.rulings = append(decided.rulings, r)
	}
	if len(decided.rulings) > 0 {
		l.queue = append(l.queue, func() { s.cluster.enterStep(decided) })
	}
	return nil
}

// stateAt returns the bucket of the key that a process has as its owner or replica.
func (k *timedKey) stateAt(p *process) bucket.State {
	states, _ := p.buckets.Export(k.partition, -1, math.MaxInt, nil)
	if i := slices.IndexFunc(states, func(st bucket.State) bool { return st.Name == k.name && st.Key == k.key }); i >= 0 {
		return states[i]
	}
	return bucket.State{}
}

// enterTimed audits the decisions and responses since its last call. No fault has struck between them.
func (c *cluster) enterTimed() {
	c.watchConditions()
	c.timed.mu.Lock()
	queue := c.timed.queue
	c.timed.queue = nil
	c.timed.mu.Unlock()
	for _, enter := range queue {
		enter()
	}
	c.auditReplicas()
}

// enter audits a decision by the facts of its key, and adds those that it makes.
func (c *cluster) enter(k *timedKey, r *ruling) {
	if r.take.Op() == bucket.OpRelease {
		c.timed.released[r.take.Lease] = true
	}
	if k.slots() && !r.take.Asks() { // a client's release names no request, nor does the peek that may precede it
		return
	}
	number, err := strconv.Atoi(r.take.Plan)
	c.must(err)
	q := c.timed.requests[number]
	r.limit, r.delayed = c.inForce(k, r.Burst), c.timed.delayed
	c.auditOnce(q, r)
	if k.site != nil {
		c.auditWhole(q, r)
	}
	q.rulings = append(q.rulings, r)
	if k.slots() {
		return
	}
	for _, f := range k.facts {
		if !f.knownTo[r.writer] && f.in(r.before, r.at) {
			f.knownTo[r.writer] = true
		}
	}
	c.enterDeposits(k, r)
	c.sum.rulings.Add(1)
	c.sum.exact.Add(count(c.timed.state != rough))
	switch r.take.Op() {
	case bucket.OpReset:
		c.enterReset(k, r)
	case bucket.OpUnlock:
		k.add(r, unlock)
	case bucket.OpPause:
		c.enterPause(k, q, r)
	}
	wasLocked := c.auditLock(k, r)
	used := c.usage(k, r)
	c.auditUsage(k, r, used, wasLocked)
	c.enterUsage(k, r, used)
}

// failOn fails the test, and adds the decisions on a key to the trace.
func (c *cluster) failOn(k *timedKey, format string, args ...any) {
	var all []*ruling
	for _, q := range k.requests {
		all = append(all, q.rulings...)
	}
	slices.SortStableFunc(all, func(a, b *ruling) int { return a.at.Compare(b.at) })
	for _, r := range all {
		c.logf("request %s at %v: %s, writer %x: %v of %d, waiting %v, withheld %t: %+v",
			r.take.Plan, r.at.Sub(c.begin), r.by.id, r.writer, r.take.Op(), r.take.Cost+r.take.DryCost, r.take.MaxWait, r.withheld, r.Decision)
	}
	c.failf("%s, %s: %s", k.label(), c.timed.state, fmt.Sprintf(format, args...))
}
