package bucket

import (
	"math"
	"math/rand/v2"
)

// sampled is how many random buckets evict compares before it drops one.
const sampled = 8

// A victim is a bucket that eviction may drop, as it was when it was sampled.
type victim struct {
	shard   int
	bucket  location
	fullAt  int64   // on the store's clock; math.MaxInt64 if it never refills
	deficit float64 // missing part of the capacity, 0 to 1, or up to 2 in debt
	at      int64
}

// before reports whether dropping v loses less than dropping w. Best to drop is the bucket that will be full
// first. Of two that never refill it is the one that misses less, and of two equal ones the one that has been
// idle longer.
func (v victim) before(w victim) bool {
	if v.fullAt != w.fullAt {
		return v.fullAt < w.fullAt
	}
	if v.deficit != w.deficit {
		return v.deficit < w.deficit
	}
	return v.at < w.at
}

// An eviction is the result of trying to drop a bucket.
type eviction int

const (
	evicted   eviction = iota
	tooLate            // the sampled bucket was removed by another check
	allFrozen          // the only buckets there are belong to frozen partitions
)

// evict samples buckets from random shards with the given role and drops the least valuable one. It locks one
// shard at a time. The count of places stays the same: the caller takes over the place of the dropped bucket.
func (s *Store) evict(r role) eviction {
	var least victim
	now := s.now()
	for i := range sampled {
		v, ok := s.sample(r, now)
		if !ok && s.frozen.Load() > 0 {
			return allFrozen
		} else if !ok {
			return tooLate // other checks have reserved all places and not filled them yet
		}
		if i == 0 || v.before(least) {
			least = v
		}
	}
	sh := &s.shards[least.shard]
	sh.mu.Lock()
	defer sh.mu.Unlock()
	i := int(least.bucket.at)
	if sh.role != r || i >= len(sh.entries) || sh.entries[i].hash != least.bucket.hash {
		return tooLate
	}
	b := &sh.entries[i]
	now = s.now()
	s.count(b, now)
	sh.drop(i, now.mono)
	return evicted
}

// sample returns a random bucket. It starts at a random shard and takes the first one that has the role and
// any buckets.
func (s *Store) sample(r role, now moment) (victim, bool) {
	first := rand.IntN(len(s.shards))
	for i := range s.shards {
		at := (first + i) % len(s.shards)
		if v, ok := s.shards[at].sample(r, now); ok {
			v.shard = at
			return v, true
		}
	}
	return victim{}, false
}

func (s *shard) sample(r role, now moment) (victim, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.entries) == 0 || s.role != r {
		return victim{}, false
	}
	i := rand.IntN(len(s.entries))
	b := &s.entries[i]
	l := b.rule.Value().Limit
	v := victim{bucket: location{b.hash, uint32(i)}, fullAt: b.fullAt(l, now), at: b.level.at}
	if c := l.capacity(); c > 0 {
		v.deficit = 1 - float64(b.level.units)/float64(c)
	}
	return v, true
}

// fullAt returns the time on the store's clock at which the bucket will be full, or math.MaxInt64 for never.
func (b *entry) fullAt(l Limit, now moment) int64 {
	if l.kind != rated {
		return b.level.backAt(l, now)
	}
	return b.level.refilledAt(l)
}

// refilledAt is fullAt for a limit with a rate.
func (v level) refilledAt(l Limit) int64 {
	in := int64(l.wait(l.capacity() - v.units))
	if in < 0 || in > math.MaxInt64-v.at {
		return math.MaxInt64
	}
	return v.at + in
}

// backAt is fullAt for a limit without a rate.
func (v level) backAt(l Limit, now moment) int64 {
	switch {
	case l.Concurrent():
		return v.at
	case v.units < l.capacity():
		return now.mono + v.at - now.clock.in(l.kind.Value().period)
	}
	return now.mono
}

// over reports whether the bucket is full, so that nothing is lost if it is dropped. No period of a quota that is
// over begins again then.
func (b *entry) over(l Limit, now moment) bool {
	if l.kind == rated {
		return b.level.refilledAt(l) <= now.mono
	}
	if b.level.backAt(l, now) > now.mono {
		return false
	}
	if l.IsQuota() && b.level.units < l.capacity() {
		now.clock.Heard(b.level.at)
	}
	return true
}

// count adds a dropped bucket to the statistics.
func (s *Store) count(b *entry, now moment) {
	if !b.over(b.rule.Value().Limit, now) {
		s.lossy.Add(1)
		return
	}
	if s.full.Add(1); b.remembers(now) {
		s.tombs.Add(1)
	}
}
