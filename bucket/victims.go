package bucket

import (
	"cmp"
	"slices"
	"sync"
	"time"
)

// A evictionRequest is the reason for an eviction.
type evictionRequest struct {
	class       *class  // that grows; nil for a transfer
	byBytes     bool    // memory is short, not places
	noBorrow    bool    // it may not be admitted above the bound
	exceptHash  *uint32 // hash of the bucket whose growth is paid for, or nil
	cheapOnly   bool    // only buckets whose loss matters little may go
	allowBilled bool    // MaxBytes is exceeded, so billed usage may go if there is nothing else
	repayment   bool    // it repays a loan, which is not worth a new sample
}

const (
	// A growing limit pays with its own buckets once it has a twentieth of the store to choose from. With less, its new
	// keys would evict each other before their second request, and would not be limited at all.
	minimumShare = 20
	// One sample serves for a sixteenth as many evictions, so each victim is among the least used buckets.
	poolShare = 16
	poolLife  = int64(100 * time.Millisecond)
	// Smaller buckets are in every sample if they have the minimum share of the bytes.
	heavyBytes = 2 << 10
)

// Indexes of Store.victims.
const (
	poolOwned = iota
	poolReplica
	poolForBilled
)

// victimPool chooses the buckets to evict, for many evictions at once.
type victimPool struct {
	mu             sync.Mutex // guards all fields; shards are locked while it is held
	arrivals       arrivals
	history        sampleHistory
	floodEvictions int64 // victims with usage since the store has exceeded its bound, while churner has led
	floodClass     class
	otherArrivals  int       // arrivals in a row that are not of a leading payer
	sample         []sampled // only for its memory
	choice
}

// A choice is what one sample has led to.
type choice struct {
	pool           []sampled // the next victim comes last
	payers         []class   // whose buckets the pool has; nil if it serves every limit
	payersAreLarge bool      // they have well above the minimum share
	payersLead     bool      // they get most of the new keys
	surplus        bool      // each victim takes a second one with it
	loans          int       // how many keys of other limits may be admitted above the bound
	nothingCheap   bool      // the sample had nothing cheap, so the next one can wait
	expires        int64
}

// recordGrowth records that a limit has grown, and reports whether it pays for that with its own buckets.
func (v *victimPool) recordGrowth(c *class) (pays bool) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.arrivals.add(c)
	pays = c.among(v.payers)
	v.otherArrivals++
	if pays || !v.payersLead {
		v.otherArrivals = 0
	} else if v.otherArrivals >= 16 {
		v.expires = 0 // another limit grows now
	}
	return pays
}

// mayBorrow reports whether the request may be met by exceeding the bounds of the store instead of evicting.
func (req evictionRequest) mayBorrow(s *Store) bool {
	return req.class != nil && !req.noBorrow && s.mayBorrow()
}

// next returns the next bucket to evict, and takes a new sample if necessary. The bucket is valid only if the result
// is evicted.
func (v *victimPool) next(s *Store, r role, req evictionRequest) (sampled, eviction) {
	v.mu.Lock()
	defer v.mu.Unlock()
	mayBorrow := req.mayBorrow(s)
	now := s.now().Mono
	outdated := v.drained(mayBorrow) || now >= v.expires
	if outdated && !req.repayment {
		v.choose(s, r, req)
		v.expires = now + poolLife
		v.otherArrivals = 0
	}
	pays := req.class != nil && req.class.among(v.payers)
	switch {
	case mayBorrow && v.prefersLoan(pays):
		v.lend(s)
		return sampled{}, eviction{result: notEvicted}
	case len(v.pool) > 0:
		victim := v.pop()
		mayRepay := !req.byBytes && s.borrowed.Load() > 0 && v.secondIsCheap(&victim, pays)
		return victim, eviction{repay: v.surplus || mayRepay}
	case s.frozenShards.Load() > 0 || req.byBytes: // a retry may find nothing either, since frozen partitions must not change
		return sampled{}, eviction{result: notEvicted}
	}
	return sampled{}, eviction{result: staleVictim}
}

// drained reports whether the last sample has neither a victim nor a loan left, and a new sample is worth taking.
func (v *victimPool) drained(mayBorrow bool) bool {
	onlyLends := mayBorrow && v.loans != 0 && v.payers == nil
	return len(v.pool) == 0 && !v.nothingCheap && !onlyLends
}

// prefersLoan reports whether a new key should exceed the bounds rather than evict the next victim. Pays says that
// the key's class is one of the payers, which evict their own buckets.
func (v *victimPool) prefersLoan(pays bool) bool {
	if v.loans <= 0 {
		return false
	}
	if len(v.pool) == 0 {
		return true
	}
	victim := &v.pool[len(v.pool)-1]
	return !pays && !victim.free() && !victim.leftByFlood()
}

// lend counts a key that is admitted above the bounds. After the last loan, the next request takes a new sample.
func (v *victimPool) lend(s *Store) {
	v.loans--
	if v.loans == 0 {
		v.expires = 0
	}
	s.borrowed.Add(1)
}

// pop removes the next victim from the pool, which must not be empty.
func (v *victimPool) pop() sampled {
	last := len(v.pool) - 1
	victim := v.pool[last]
	v.pool = v.pool[:last]
	if !victim.free() {
		v.floodEvictions++
	}
	return victim
}

// secondIsCheap reports whether evicting another bucket after the first would lose little: a large flood is evicting
// its own buckets, or the next victim has no usage.
func (v *victimPool) secondIsCheap(first *sampled, pays bool) bool {
	floodEvictsItself := pays && v.payersAreLarge && first.flags&flagDisplacing != 0
	nextIsFree := len(v.pool) > 0 && v.pool[len(v.pool)-1].free()
	return floodEvictsItself || nextIsFree
}

// fill makes the pool of the lowest ranks among the eligible buckets, and reports whether there are any. It takes none
// that is exhausted or has a lease, unless the others are too few to be worth a sample.
func (v *victimPool) fill(all []sampled, most int, eligible func(*sampled) bool) bool {
	var counts [ranks]int32
	for i := range all {
		if b := &all[i]; eligible(b) {
			counts[b.rank]++
		}
	}
	left := most
	for r := range ranks {
		beginsExhaustedBand := r == rankProbationExhausted || r == rankExhausted
		if beginsExhaustedBand && most-left > most/poolShare {
			left = 0
		}
		counts[r] = min(counts[r], int32(left))
		left -= int(counts[r])
	}
	v.pool = v.pool[:0]
	for i := range all {
		if b := &all[i]; counts[b.rank] > 0 && eligible(b) {
			counts[b.rank]--
			v.pool = append(v.pool, *b)
		}
	}
	// Within a rank the highest position goes first, since a removal moves the last bucket of its shard.
	slices.SortFunc(v.pool, func(a, b sampled) int { return cmp.Or(cmp.Compare(b.rank, a.rank), cmp.Compare(a.at, b.at)) })
	return len(v.pool) > 0
}

func countIf(all []sampled, f func(*sampled) bool) (n int) {
	for i := range all {
		if f(&all[i]) {
			n++
		}
	}
	return n
}

func weightOf(all []sampled) (weight int64) {
	for i := range all {
		weight += int64(all[i].weight)
	}
	return weight
}
