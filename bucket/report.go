package bucket

import (
	"time"

	"github.com/tokenring/tokenring/bucket/internal/algo"
	"github.com/tokenring/tokenring/bucket/internal/calendar"
)

// A UsageQuery names the period of a quota that a report lists.
type UsageQuery struct {
	Name     string // of the limit
	Previous bool
	Keep     time.Duration // the limit's present Billing.Keep
	Only     Selection
}

// A Selection says which keys a query lists.
type Selection uint8

// The selections. The last two apply to every kind of limit, and their rows have only a key.
const (
	KeysWithUsage Selection = iota // of a quota, in the period
	AllKeys                        // that have a bucket
	LockedKeys
)

// A KeyUsage is what one key has used in one period.
type KeyUsage struct {
	Key        string
	Used       int64  // tokens, overage included
	Begin, End int64  // Unix nanoseconds
	Plan       string // the last that applied in the period
	Quota      int64  // tokens that applied last, or the usage that a higher quota has covered; -1 if unlimited, 0 from an older release
	Named      string // see Customer
	// QuotaNow is the quota that applies to the key now. Stores leave it 0, since they do not know the limits.
	QuotaNow int64
}

// QuotaIn returns the tokens that a quota has in the period of a row. That is more than its burst if a new billing day has made the
// period longer than a month. The tokens of a grant, which are part of the burst, do not grow.
func (l Limit) QuotaIn(row *KeyUsage, grant int64) int64 {
	return algo.Limit(l).QuotaIn(calendar.Span{Begin: row.Begin, End: row.End}, grant)
}

// Usage appends the keys of a partition that have usage, in no order. It changes no bucket, and reads each as a peek would
// after an edit of its limit: see FollowEdits. The error is ErrNotHeld or ErrFrozen.
func (s *Store) Usage(partition int, q UsageQuery, into []KeyUsage) ([]KeyUsage, error) {
	sh := &s.shards[partition]
	sh.mu.Lock()
	defer sh.mu.Unlock()
	now := s.now()
	if err := s.checkDeciding(sh, now); err != nil {
		return into, err
	}
	// One reading of the clock serves all buckets, so that they agree on which period is the current one.
	now.Clock = s.clock.Stopped()
	current := s.currentLimit.Load()
	var t Take // outside the loop, since it escapes
	for i := range sh.entries {
		b := &sh.entries[i]
		if b.Rule.Value().Name != q.Name {
			continue
		}
		if q.Only != KeysWithUsage {
			if q.Only == AllKeys || b.Locked(now) {
				into = append(into, KeyUsage{Key: b.key()})
			}
			continue
		}
		view := b.Cell
		t = b.asPeek()
		if current != nil {
			(*current)(&t)
			view = b.Under(t.request(), now)
		}
		if p, ok := view.Usage(q.Previous, q.Keep, now); ok {
			tier := b.TierOf(p)
			into = append(into, KeyUsage{Key: t.Key, Used: p.Used, Begin: p.Begin, End: p.End, Plan: tier.Plan, Quota: tier.Quota, Named: tier.Named})
		}
	}
	return into, nil
}
