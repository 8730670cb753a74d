package replication

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/internal/protocol"
	"github.com/tokenring/tokenring/node/internal/gaps"
	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/node/members"
	"github.com/tokenring/tokenring/node/usage"
)

// This file feeds the register of gaps: see package gaps.

const (
	statusEvery = 250 * time.Millisecond // as often as heartbeats, which carry it
	// exposedFor is how long old usage that has changed hands counts as unreplicated.
	exposedFor = 2 * statusEvery
	// maxLag is the replication lag from which a node is exposed.
	maxLag = time.Second
	// compactAfter is how long the cluster must have been settled before ledgers are compacted.
	compactAfter = 5 * time.Second
)

// An accountant has what the status of this node is made from. The keeper's lock guards it.
type accountant struct {
	register  *gaps.Register
	updated   time.Duration // when the status was
	exposed   time.Duration // until when, by exposedFor
	unsettled time.Duration // when compaction was last unsafe
	custodian time.Duration // when this node last had no replica of a run that is gone
	stopped   bool          // it takes no more checks
	final     *gaps.Status  // from when no node takes any, if all its usage had replicas then
	restored  bool          // buckets were read from disk

	dropped map[bucket.Omission]bucket.Omission // by its cause, the last omission of debts that was recorded

	counts  bool // this node has owned buckets
	limits  *limits.Set
	quotas  int       // among the limits
	billed  bool      // one of them has keep_usage
	known   int       // quotas in the register when the limits were last read
	expires time.Time // when the next period of one of them ends or is discarded
}

func (a *accountant) setView(v members.View) {
	if slices.ContainsFunc(v[1:], func(m members.Member) bool { return m.State != members.Dead && m.Protocol < protocol.GapRegister }) {
		a.register.Inherit()
	}
}

// updateStatus enters the state of this node into the register. The lock is held.
func (k *Keeper) updateStatus() {
	a := &k.account
	a.updated = k.now()
	if k.config.Limits != nil {
		k.watchLimits(k.config.Limits())
	}
	s := gaps.Status{Stopped: a.stopped}
	switch {
	case a.final != nil:
		s = *a.final
	case a.quotas > 0: // without quotas there are no reports
		k.addCustody(&s)
		if s.Stopped && !s.Exposed && k.machine.AllStop() && a.register.AllStopped() {
			a.final = new(s)
		}
	}
	for _, o := range k.buckets.Omissions() {
		a.register.Omit(o)
	}
	k.addDebts(&s)
	a.register.Update(s)
	if !k.config.Keeps { // otherwise once that is saved
		a.register.TakeOver(a.custodian)
	}
	a.register.Compacted(k.buckets.AllowCompaction(k.sparedWriters()))
}

// addDebts adds the billed operations that this node owes to its status, and records those that it has dropped.
func (k *Keeper) addDebts(s *gaps.Status) {
	if k.config.Unbilled == nil {
		return
	}
	r, now := k.account.register, k.daytime.date()
	correction := now - time.Now().UnixNano() // debts are dated by the machine's clock
	for _, o := range k.config.Unbilled() {
		if o.To != 0 {
			k.recordDropped(o, correction)
			continue
		}
		if o.Reason == string(usage.Full) { // which the owner has recorded
			continue
		}
		from := o.From + correction
		s.Owed = min(cmp.Or(s.Owed, from), from)
		if o.InDoubt {
			s.Doubts = append(s.Doubts, r.DoubtOf(o.Receiver, from))
		} else {
			s.Pending = true
			s.Overdue = s.Overdue || s.Stopped || now-from > int64(gaps.OverdueAfter)
		}
	}
}

// recordDropped enters debts that were given up into the register. They are reported again with each status, when the correction of
// their dates may be another.
func (k *Keeper) recordDropped(o bucket.Omission, correction int64) {
	a, cause := &k.account, o
	cause.From, cause.To = 0, 0
	if a.dropped[cause] == o {
		return
	}
	a.dropped[cause] = o
	o.From, o.To = o.From+correction, o.To+correction
	if o.InDoubt {
		a.register.Abandon(o)
	} else {
		a.register.Omit(o)
	}
}

// sparedWriters returns the argument of AllowCompaction.
func (k *Keeper) sparedWriters() int {
	a := &k.account
	settled, sure := a.register.Settled()
	if !settled || k.machine.NotReady() != "" || len(k.older.boots) > 0 {
		a.unsettled = k.now()
	}
	switch {
	case k.now()-a.unsettled < compactAfter:
		return -1
	case !sure:
		return 2 // the last owner, and a stash from its failover
	}
	return 0
}

// addCustody finds the usage that only this node has, and the nodes that have the rest.
func (k *Keeper) addCustody(s *gaps.Status) {
	a, orphans := &k.account, false
	for i := range k.replicas {
		c := k.machine.Custody(i)
		s.Pending = s.Pending || c.Stash && k.stash.Len(i) > 0 || c.Kept && k.buckets.Len(i) > 0
		orphans = orphans || c.Owner != 0 && (c.Kept || k.hearings[c.Owner] == nil)
		if !c.Owned {
			continue
		}
		s.Partitions++
		if to := k.backer(i); to == 0 {
			s.Exposed = s.Exposed || k.buckets.Len(i) > 0
		} else if !slices.Contains(s.Backers, to) {
			s.Backers = append(s.Backers, to)
		}
	}
	if s.Pending {
		a.exposed = k.now() + exposedFor
	}
	s.Exposed = s.Exposed || s.Pending || k.now() < a.exposed && !a.stopped || k.unheard() > maxLag
	if !orphans {
		a.custodian = k.now()
	}
	if a.stopped { // by the rule of its exit status
		stranded, _ := k.stranded()
		s.Pending = s.Pending && k.machine.AllStop()
		s.Exposed = stranded > 0 || s.Exposed && k.machine.AllStop()
	} else if s.Partitions > 0 && k.machine.MayBeReplaced() {
		s.Pending = true
	}
}

// watchLimits records which periods the limits of this node no longer keep.
func (k *Keeper) watchLimits(set *limits.Set) {
	a, now := &k.account, k.buckets.Clock().Now()
	// A node that has just started may lack the edits of the cluster, but has no usage to discard either.
	if !a.counts && k.buckets.Stats().Keys > 0 {
		a.counts, a.expires = true, now
	}
	isCurrent := now.Before(a.expires) && a.expires.Sub(now) <= gaps.Foresight // unless the clock was set back
	if set == a.limits && isCurrent && a.known == a.register.Quotas() {
		return
	}
	a.known = a.register.Quotas()
	before := cmp.Or(a.limits, set)
	a.limits = set
	a.quotas, a.billed = 0, false
	a.expires = now.Add(gaps.Foresight)
	for name := range set.Names() {
		rule := set.Resolve(name, "")
		if rule == nil || !rule.Limit.IsQuota() {
			if a.counts && a.register.WasQuota(name) { // here its buckets turn into another kind
				a.register.Omit(bucket.Omission{Name: name, Reason: string(usage.NotKept), To: now.Add(gaps.Foresight).UnixNano()})
			}
			continue
		}
		if until := uncountedUntil(before, rule, now); a.counts && !until.IsZero() {
			a.register.Omit(bucket.Omission{Name: name, Reason: string(usage.NotKept), To: until.UnixNano()})
		}
		keep := rule.Limit.Billing().Keep
		begin, end := rule.Limit.Period(now.Add(-keep))
		a.quotas++
		a.billed = a.billed || keep > 0
		a.register.AddQuota(name)
		if a.counts {
			a.register.Discard(name, begin.UnixNano())
		}
		end = end.Add(keep)
		if end.Before(a.expires) {
			a.expires = end
		}
	}
}

// uncountedUntil returns the time before which earlier limits have not kept all usage that a billed quota reports, or zero.
func uncountedUntil(before *limits.Set, rule *limits.Rule, now time.Time) time.Time {
	was := before.Resolve(rule.Name, "")
	if was == nil || !was.Limit.IsQuota() || rule.Limit.Billing().Keep == 0 {
		return time.Time{}
	}
	if was.Limit.Billing().Keep == 0 && !was.Planned { // so unlimited keys were not metered
		for e := range before.EntriesOf(rule.Name) {
			if e.Unlimited {
				return now
			}
		}
	}
	begin, end := was.Limit.Period(now)
	if from, to := rule.Limit.Period(now); from.Before(begin) && to.Sub(from) > end.Sub(begin)/4*5 { // more than months differ by
		return begin
	}
	return time.Time{}
}

// await waits for a condition on the register, which it tests with the lock, and reports whether that was met in time.
func (k *Keeper) await(ctx context.Context, patience time.Duration, met func() bool) bool {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	for {
		k.mu.Lock()
		k.updateStatus()
		ok := met()
		k.mu.Unlock()
		if ok || ctx.Err() != nil {
			return ok
		}
		select {
		case <-ctx.Done():
		case <-time.After(statusEvery / 5):
		}
	}
}

// recordLeap records a gap for each quota whose period has changed by a leap of the clock. The lock is held.
func (k *Keeper) recordLeap() {
	a, overruled := &k.account, k.daytime.wasOverruled()
	if !a.counts || k.daytime.provisional {
		return
	}
	earlier, later, ok := a.register.Leap(overruled)
	if !ok {
		return
	}
	for name := range a.limits.Names() {
		if usage.PeriodEnds(a.limits, name, time.Unix(0, earlier), time.Unix(0, later)) {
			a.register.Omit(bucket.Omission{Name: name, Reason: string(usage.NotKept), To: k.daytime.date()})
		}
	}
}
