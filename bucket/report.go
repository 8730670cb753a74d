package bucket

import (
	"time"

	"github.com/tokenring/tokenring/bucket/internal/algo"
	"github.com/tokenring/tokenring/bucket/internal/calendar"
)

// A UsageQuery selects the limit, the period and the keys that a usage report lists.
type UsageQuery struct {
	Name     string // name of the limit
	Previous bool
	Keep     time.Duration // the limit's current Billing.Keep
	Only     Selection
}

// A Selection says which keys a query lists.
type Selection uint8

// The selections. AllKeys and LockedKeys apply to every kind of limit, and their results have only KeyUsage.Key.
const (
	KeysWithUsage Selection = iota // keys that have used a quota in the period
	AllKeys                        // all keys that have a bucket
	LockedKeys
)

// A KeyUsage is what one key has used in one period.
type KeyUsage struct {
	Key        string
	Used       int64  // tokens, including those beyond the quota
	Begin, End int64  // Unix nanoseconds
	Plan       string // the last plan that applied in the period
	// Quota is the last quota that applied in the period. If it was lowered, it is at least the usage that the higher
	// quota had covered. It is -1 if unlimited, and 0 if the row comes from an older release.
	Quota int64
	Named string // the plan that the caller last asked for: see Customer.Named
	// QuotaNow is the quota that applies to the key now. Stores leave it 0, since they do not know the limits.
	QuotaNow int64
}

// QuotaIn returns how many tokens the quota allows in the period of a report's row. That is more than Burst if a change
// of billing day has made the period longer than a month. Grant is the part of Burst that was granted as extra tokens,
// which is not prorated.
func (l Limit) QuotaIn(row *KeyUsage, grant int64) int64 {
	return algo.Limit(l).QuotaIn(calendar.Span{Begin: row.Begin, End: row.End}, grant)
}

// Usage appends the keys of a partition that the query selects, in no particular order. It changes no bucket, but reads
// each under the current version of its limit, as a peek would: see FollowEdits. The error is ErrNotHeld or ErrFrozen.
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
	var t Take // declared outside the loop, since it escapes to the heap
	for i := range sh.entries {
		b := &sh.entries[i]
		if b.Rule.Value().Name != q.Name || s.isErased(b.key, &b.Cell) {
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
			// Do not read the bucket under a limit that would lose its billed usage. The node that serves the report may
			// have the right limit, and would then not warn that usage is missing.
			if !s.spares(b, &t) {
				view = b.Under(t.request(), now)
			}
		}
		if p, ok := view.Usage(q.Previous, q.Keep, now); ok {
			tier := b.TierOf(p)
			into = append(into, KeyUsage{Key: t.Key, Used: p.Used, Begin: p.Begin, End: p.End, Plan: tier.Plan, Quota: tier.Quota, Named: tier.Named})
		}
	}
	return into, nil
}
