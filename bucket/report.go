package bucket

import "time"

// A UsageQuery names the period of a quota that a report lists.
type UsageQuery struct {
	Name     string // of the limit
	Previous bool
	Keep     time.Duration // the limit's present Billing.Keep
}

// A KeyUsage is what one key has used in one period.
type KeyUsage struct {
	Key        string
	Used       int64 // tokens, overage included
	Begin, End int64 // Unix nanoseconds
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
	now.clock = s.clock.stopped()
	current := s.current.Load()
	var t Take // outside the loop, since it escapes
	for i := range sh.entries {
		b := &sh.entries[i]
		r := b.rule.Value()
		if r.name != q.Name {
			continue
		}
		key := b.key()
		if current != nil {
			t = Take{Name: r.name, Key: key, Limit: r.Limit, Version: r.version}
			if (*current)(&t); !t.Limit.sameParams(r.Limit) && b.follows(&t, r.Limit, now) {
				b = b.afterEdit(&t, now)
			}
		}
		if p, ok := b.usage(q, now); ok {
			into = append(into, KeyUsage{key, p.used, p.begin, p.end})
		}
	}
	return into, nil
}
