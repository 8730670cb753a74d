package bucket

import "time"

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
}

// Usage appends the keys of a partition that have usage, in no order. It changes no bucket, and reads each as a peek would
// after an edit of its limit: see FollowEdits. The error is ErrNotHeld or ErrFrozen.
func (s *Store) Usage(partition int, q UsageQuery, into []KeyUsage) ([]KeyUsage, error) {
	sh := &s.shards[partition]
	sh.mu.Lock()
	defer sh.mu.Unlock()
	now := s.now()
	if err := s.refuses(sh, now); err != nil {
		return into, err
	}
	// One reading of the clock serves all buckets, so that they agree on which period is the current one.
	now.Clock = s.clock.Stopped()
	current := s.current.Load()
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
		t = b.take()
		if current != nil {
			(*current)(&t)
			view = b.Under(t.request(), now)
		}
		if p, ok := view.Usage(q.Previous, q.Keep, now); ok {
			tier := b.TierOf(p)
			into = append(into, KeyUsage{t.Key, p.Used, p.Begin, p.End, tier.Plan, tier.Quota})
		}
	}
	return into, nil
}
