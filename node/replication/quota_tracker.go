package replication

import (
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/internal/billing"
	"github.com/tokenring/tokenring/node/internal/gaps"
	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/node/usage"
)

// A quotaTracker is the part of a gapAccountant that follows the limits. It tells the gap register which quotas exist,
// and which of their periods keep_usage has discarded. The keeper's lock guards it.
type quotaTracker struct {
	register *gaps.Register
	book     *billing.Book
	buckets  *bucket.Store
	cluster  clusterState

	hasHadBuckets bool // this node has owned a bucket; until then it has no usage to lose

	// What update found when it last read the limits.
	limits    *limits.Set
	count     int  // number of quotas among the limits
	anyBilled bool // at least one quota has keep_usage
}

// hasQuotas reports whether any limit is a quota, or a former quota may have counted billed usage: see Book.InUse.
func (t *quotaTracker) hasQuotas() bool { return t.count > 0 || t.book.InUse() }

// update records the quotas of the given limits, and which usage they no longer keep.
func (t *quotaTracker) update(set *limits.Set) {
	t.hasHadBuckets = t.hasHadBuckets || t.buckets.Stats().Keys > 0
	if set != t.limits {
		t.limits, t.count, t.anyBilled = set, 0, false
		for name := range set.Names() {
			if rule := set.Resolve(name, ""); rule != nil && rule.Limit.IsQuota() {
				t.addQuota(name, rule.Limit.Billing().Keep)
			}
		}
	}
	t.book.Poll(t.cluster.NotReady() == "", func(name string, _, discarded int64) {
		if t.hasHadBuckets {
			t.register.Discard(name, discarded)
		}
	})
}

func (t *quotaTracker) addQuota(name string, keep time.Duration) {
	t.count++
	t.anyBilled = t.anyBilled || keep > 0
	t.register.AddQuota(name)
}

// recordNotKept marks a limit's usage reports as incomplete up to a Unix time in nanoseconds, since older usage is gone.
func (t *quotaTracker) recordNotKept(name string, until int64) {
	t.register.Omit(bucket.Omission{Name: name, Reason: string(usage.NotKept), To: until})
}
