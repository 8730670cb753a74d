package client

import (
	"hash/maphash"
	"math"
	"sync"
	"sync/atomic"
	"time"
)

const (
	denialShards = 32
	// generation is how many denials a shard's recent map holds. When it is full, it replaces the older map, whose denials
	// are dropped. All shards together thus keep about the latest 10,000 denials, and at most twice as many.
	generation = 10_000 / denialShards
)

// denials caches recent denials, so that a denied key stays denied while the client fails open. The cache is consulted
// only for checks that no node has decided.
type denials struct {
	any    atomic.Bool // set by the first denial; until then, allowed checks skip the cache lookup
	shards [denialShards]denialShard
}

type denialShard struct {
	mu            sync.Mutex        // guards both maps
	recent, older map[uint64]denial // by the hash of limit, key and plan
}

type denial struct {
	until          time.Duration // when the denial ends, counted from the variable epoch; or forever
	minCost, burst int64
	locked, banned bool
	paused         bool // until is the end of a pause
}

const forever = time.Duration(math.MaxInt64)

var (
	denialSeed = maphash.MakeSeed()
	epoch      = time.Now()
)

// shardOf returns where the denial of one of a check's limits is kept.
func (d *denials) shardOf(c *Check, i int) (*denialShard, uint64) {
	hash := maphash.Comparable(denialSeed, c.rateAt(i))
	return &d.shards[hash%denialShards], hash
}

// learn updates the cached denials from a node's response.
func (d *denials) learn(c *Check, a *Answer) {
	if a.Err != nil || a.Allowed && !d.any.Load() {
		return
	}
	parts := a.Results()
	for i := range parts {
		d.learnPart(c, i, &parts[i])
	}
	if parts == nil && len(c.Limits) <= 1 { // with several limits, an older node does not say which one it describes
		d.learnPart(c, 0, a)
	}
}

func (d *denials) learnPart(c *Check, i int, a *Answer) {
	if !a.Allowed && !d.any.Load() {
		d.any.Store(true)
	}
	s, hash := d.shardOf(c, i)
	s.mu.Lock()
	defer s.mu.Unlock()
	if a.Allowed {
		known, found := s.find(hash)
		if found && !a.Degraded && (a.Remaining < 0 || a.Remaining >= known.minCost) {
			s.forget(hash)
		}
		return
	}
	latest := denialOf(a, c.costAt(i))
	if a.Degraded { // a degraded response lacks the real retry time
		if known, found := s.find(hash); found && known.until > latest.until {
			return
		}
	}
	if s.recent == nil {
		s.recent, s.older = make(map[uint64]denial, generation), make(map[uint64]denial, generation)
	}
	if len(s.recent) >= generation {
		clear(s.older)
		s.recent, s.older = s.older, s.recent
	}
	s.recent[hash] = latest
}

func denialOf(a *Answer, cost int64) denial {
	d := denial{until: forever, minCost: min(a.Remaining+1, cost), burst: a.Burst, locked: a.Locked, banned: a.Banned}
	switch {
	case a.Locked || a.Banned:
		d.minCost = 1
	case a.Degraded || cost > a.Burst: // a smaller cost might be allowed, so the cached denial must not cover it
		d.minCost = cost
	}
	d.minCost = max(d.minCost, 1)
	if now := time.Since(epoch); a.RetryAfter != Never && a.RetryAfter < forever-now {
		d.until = now + a.RetryAfter
	}
	return d
}

// slotsReleased drops the cached denials of the concurrency limits in an answer, since a slot of each is free again.
func (d *denials) slotsReleased(c *Check, a *Answer) {
	for i, part := range c.partsOf(a) {
		if part.Lease != "" && d.any.Load() {
			s, hash := d.shardOf(c, i)
			s.mu.Lock()
			s.forget(hash)
			s.mu.Unlock()
		}
	}
}

// recall returns the cached denial for a check, if its retry time has not passed.
func (d *denials) recall(c *Check) (Answer, bool) {
	if c.settles() || !d.any.Load() {
		return Answer{}, false
	}
	now := time.Since(epoch)
	for i := range c.size() {
		s, hash := d.shardOf(c, i)
		s.mu.Lock()
		known, found := s.find(hash)
		s.mu.Unlock()
		if found && c.costAt(i) >= known.minCost && now < known.until {
			return known.answer(c, i, now), true
		}
	}
	return Answer{}, false
}

func (d denial) answer(c *Check, i int, now time.Duration) Answer {
	a := Answer{Limit: c.limitAt(i), Key: c.keyAt(i), Burst: d.burst, RetryAfter: Never, Degraded: true, Locked: d.locked, Banned: d.banned}
	if d.until != forever {
		a.RetryAfter = d.until - now
	}
	if d.paused {
		a.PausedFor = a.RetryAfter
	}
	if results := Allow.answer(c).Results(); results != nil {
		results[i] = a
		a.results = &results
	}
	return a
}

func (s *denialShard) find(hash uint64) (denial, bool) {
	if d, found := s.recent[hash]; found {
		return d, true
	}
	d, found := s.older[hash]
	return d, found
}

func (s *denialShard) forget(hash uint64) {
	delete(s.recent, hash)
	delete(s.older, hash)
}
