package bucket

import (
	"math"
	"slices"
	"sync"
)

// This file reports how full the store is, and how much usage eviction has lost.

// Load says how full a store is. When Keys or Bytes reaches 1, the store begins to evict buckets that have usage.
type Load struct {
	Keys  float64 // owned buckets with usage, as a fraction of MaxKeys
	Bytes float64 // their memory and that of replicas, as a fraction of what new keys may fill; 0 without MaxBytes

	OwnedBytes float64 // the part of Bytes without replicas
}

// Load estimates the load from a sample, which takes about 0.1 ms.
func (s *Store) Load() Load {
	var buckets, bytes struct{ all, used float64 }
	s.sample(roleOwner, sampleSize, true, func(b sampled) {
		buckets.all++
		bytes.all += float64(b.weight)
		if !b.free() {
			buckets.used++
			bytes.used += float64(b.weight)
		}
	})
	s.hasFreeBuckets.Store(buckets.used < buckets.all*0.9)
	load := Load{Keys: float64(s.keys.Load()) * buckets.used / max(buckets.all, 1) / float64(s.maxKeys)}
	if m := s.budget; m.max.Load() > 0 {
		perByte := bytes.used / max(bytes.all, 1) / float64(m.newKeyBound())
		load.OwnedBytes = float64(m.owned.Load()+m.billed.growth.Load()) * perByte
		load.Bytes = float64(m.withReplicas()) * perByte
	}
	return load
}

// InUse returns how many owned buckets have usage. It reads all of them.
func (s *Store) InUse() (n int) {
	s.sample(roleOwner, math.MaxInt64, false, func(b sampled) {
		if !b.free() {
			n++
		}
	})
	return n
}

// Bytes returns the total memory of owned buckets, replicas, and buckets set aside for merging (see NewStash).
func (s *Store) Bytes() int64 { return s.budget.total() }

// A Loss counts the buckets of one limit that were evicted although they had usage. Buckets of replicas do not count:
// see Incomplete.
type Loss struct {
	Name    string // name of the limit; "" collects all limits beyond the first few hundred
	Key     string // key of one evicted bucket, as an example
	Buckets int
}

const maxLosses = 256

type losses struct {
	mu      sync.Mutex // guards what follows; it may be taken while a shard is locked
	all     map[class]*Loss
	omitted map[omissionID]Omission
}

func (l *losses) add(b *entry, now int64) {
	for p := range b.UsedPeriods {
		l.addPeriodOmission(Omission{Name: b.Rule.Value().Name, Reason: "evicted", From: p.Begin, To: min(now, p.End-1)}, p.End)
	}
	c := classOf(b.Rule, b.flags)
	l.mu.Lock()
	defer l.mu.Unlock()
	loss := l.all[c]
	if loss == nil && len(l.all) >= maxLosses {
		c = c.family()
		if l.all[c] == nil && len(l.all) >= 2*maxLosses {
			c = class{}
		}
		loss = l.all[c]
	}
	if loss == nil {
		loss = &Loss{Key: b.key()}
		if c.name != "" {
			loss.Name = b.Rule.Value().Name
		}
		l.all[c] = loss
	}
	loss.Buckets++
}

// TakeLosses returns the losses since the last call. A limit's name appears once for each set of parameters that it
// has.
func (s *Store) TakeLosses() (all []Loss) {
	l := s.losses
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, loss := range l.all {
		all = append(all, *loss)
	}
	clear(l.all)
	return all
}

// Incomplete returns, in ascending order, the replica partitions that have lost usage through eviction. A full transfer
// that fits into memory makes them complete again.
func (s *Store) Incomplete() []int { return slices.Collect(partitionsIn(s.marked)) }

// HasSpareBytes reports whether there is enough free memory to receive incomplete replicas again.
func (s *Store) HasSpareBytes() bool {
	m := s.budget
	return m.max.Load() == 0 || m.needed() < m.max.Load()/20*19
}

// BudgetUsed returns the share of Config.MaxBytes that owned buckets and replicas take, or 0 if there is no bound.
func (s *Store) BudgetUsed() float64 {
	m := s.budget
	if m.max.Load() == 0 {
		return 0
	}
	return float64(m.owned.Load()+m.replicas.Load()) / float64(m.max.Load())
}

// setMarked sets whether a replica has lost usage through eviction or, in a stash (buckets set aside for merging),
// whether a partition has yet to be sent to its owner. The caller holds the partition's lock.
func (s *Store) setMarked(partition int, is bool) {
	word, bit := &s.marked[partition/64], uint64(1)<<(partition%64)
	a := s.shards[partition].account
	// An incomplete replica has become the owner, so usage reports must show that evicted usage is missing.
	if a.marked && s.parent == nil && s.shards[partition].role == roleOwner {
		s.losses.addOmission(Omission{Reason: "evicted", To: s.clock.UnixNano()})
	}
	switch {
	case s.parent == nil || a.marked == is:
	case is:
		s.budget.spare.Add(-a.bytes)
	default:
		s.budget.spare.Add(a.bytes)
	}
	a.marked = is
	if is {
		word.Or(bit)
	} else {
		word.And(^bit)
	}
}
