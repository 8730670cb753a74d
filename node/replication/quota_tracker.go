package replication

import (
	"cmp"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/internal/gaps"
	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/node/usage"
)

// A quotaTracker is the part of a gapAccountant that follows the limits. It tells the gap register which quotas exist,
// and which of their usage is gone because keep_usage has run out or a limit was edited. The keeper's lock guards it.
type quotaTracker struct {
	register *gaps.Register
	buckets  *bucket.Store

	// hasHadBuckets is set once the store has had a bucket. No loss is recorded before that: a node that has just
	// started may lack the cluster's edits of limits, but it has no usage to lose either.
	hasHadBuckets bool

	// colocations has the field colocate_with of each quota when it was last seen. Deleted ones stay, since their
	// buckets count again if they return.
	colocations map[string]string

	// What update found when it last read the limits.
	limits     *limits.Set
	count      int       // number of quotas among the limits
	anyBilled  bool      // at least one quota has keep_usage
	registered int       // number of quota names that the register had before that
	validUntil time.Time // when to read them again: at the latest when the usage of a further period is discarded
}

// hasQuotas reports whether at least one limit is a quota.
func (t *quotaTracker) hasQuotas() bool { return t.count > 0 }

// update records which usage the given limits no longer keep. It returns early if nothing can have changed since it
// last read the limits.
func (t *quotaTracker) update(set *limits.Set) {
	now := t.buckets.Clock().Now()
	if !t.hasHadBuckets && t.buckets.Stats().Keys > 0 {
		t.hasHadBuckets, t.validUntil = true, now
	}
	wasClockSetBack := t.validUntil.Sub(now) > gaps.Foresight
	isValid := now.Before(t.validUntil) && !wasClockSetBack
	if set == t.limits && isValid && t.registered == t.register.Quotas() {
		return
	}
	t.registered = t.register.Quotas()
	previous := cmp.Or(t.limits, set)
	t.limits = set
	t.count, t.anyBilled = 0, false
	t.validUntil = now.Add(gaps.Foresight)
	for name := range set.Names() {
		rule := set.Resolve(name, "")
		if rule == nil || !rule.Limit.IsQuota() {
			// If the name is or was a quota on any node, this node turns its buckets into another kind and loses
			// their usage. The gap reaches into the future, to cover the time until the limits are read again.
			if t.hasHadBuckets && t.register.WasQuota(name) {
				t.recordNotKept(name, now.Add(gaps.Foresight).UnixNano())
			}
			continue
		}
		if until := uncountedUntil(previous, rule, now); t.hasHadBuckets && !until.IsZero() {
			t.recordNotKept(name, until.UnixNano())
		}
		t.trackColocation(name, set.ColocateWith(name), now)
		t.addQuota(name, rule, now)
	}
}

// trackColocation records a gap if colocate_with of a quota has changed, since its usage so far stays in the old
// partitions.
func (t *quotaTracker) trackColocation(name, with string, now time.Time) {
	if old, known := t.colocations[name]; known && old != with && t.hasHadBuckets {
		t.recordNotKept(name, now.UnixNano())
	}
	if t.colocations == nil {
		t.colocations = map[string]string{}
	}
	t.colocations[name] = with
}

// addQuota counts a quota, and tells the register up to which period its usage has been discarded.
func (t *quotaTracker) addQuota(name string, rule *limits.Rule, now time.Time) {
	keep := rule.Limit.Billing().Keep
	oldestBegin, oldestEnd := rule.Limit.Period(now.Add(-keep)) // the oldest period whose usage is still kept
	t.count++
	t.anyBilled = t.anyBilled || keep > 0
	t.register.AddQuota(name)
	if t.hasHadBuckets {
		t.register.Discard(name, oldestBegin.UnixNano())
	}
	if nextDiscard := oldestEnd.Add(keep); nextDiscard.Before(t.validUntil) {
		t.validUntil = nextDiscard
	}
}

// recordNotKept records a gap in the usage of a limit for all time before a date, in Unix nanoseconds.
func (t *quotaTracker) recordNotKept(name string, until int64) {
	t.register.Omit(bucket.Omission{Name: name, Reason: string(usage.NotKept), To: until})
}

// uncountedUntil compares a billed quota with its definition in the previous limits. If that definition has not kept
// all usage that the quota reports, it returns the time before which usage may be missing. Otherwise it returns zero.
func uncountedUntil(previous *limits.Set, rule *limits.Rule, now time.Time) time.Time {
	old := previous.Resolve(rule.Name, "")
	if old == nil || !old.Limit.IsQuota() || rule.Limit.Billing().Keep == 0 {
		return time.Time{}
	}
	if old.Limit.Billing().Keep == 0 && !old.Planned { // without keep_usage or plans, unlimited keys were not metered
		for e := range previous.EntriesOf(rule.Name) {
			if e.Unlimited {
				return now
			}
		}
	}
	oldBegin, oldEnd := old.Limit.Period(now)
	begin, end := rule.Limit.Period(now)
	isLonger := end.Sub(begin) > oldEnd.Sub(oldBegin)/4*5 // by over a quarter, which is more than months differ by
	if begin.Before(oldBegin) && isLonger {
		return oldBegin
	}
	return time.Time{}
}
