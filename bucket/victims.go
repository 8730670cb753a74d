package bucket

import (
	"cmp"
	"slices"
	"sync"
	"time"
)

// An evictionRequest says why a bucket has to be evicted, and which ones may be.
type evictionRequest struct {
	class       *class  // the limit that needs the room; nil if no limit is to blame, as for a transfer
	byBytes     bool    // the store is short of memory, rather than at its bound for keys
	noBorrow    bool    // the request must not be met by exceeding the bound
	exceptHash  *uint32 // hash of the bucket whose growth needs the room, which is spared; or nil
	cheapOnly   bool    // only buckets whose loss matters little may be evicted
	allowBilled bool    // MaxBytes is exceeded, so as a last resort even usage kept for invoices may be evicted
	repayment   bool    // an extra eviction to get back to the bound, which is not worth a new sample
	// holdsRoom says that the caller has reserved room for another bucket, which it inserts only after this request. If
	// there is no victim, the request must give up: it could wait forever for that bucket to appear and be evicted.
	holdsRoom bool
}

const (
	// A limit that gets many new keys evicts its own buckets once it has 1/minimumShare of the store to choose from.
	// With less, its new keys would evict each other before their second request, and would not be limited at all.
	minimumShare = 20
	// At most 1/poolShare of a sample is evicted, so each victim is among the least used buckets.
	poolShare = 16
	poolLife  = int64(100 * time.Millisecond)
	// heavyBytes is the size above which a bucket counts as large. Smaller buckets that together use a twentieth of the
	// memory are numerous enough to appear in every sample.
	heavyBytes = 2 << 10
)

// Indexes of Store.victims.
const (
	poolOwned = iota
	poolReplica
	poolForBilled
)

// A victimPool holds the next buckets to evict. It chooses many of them from one sample of the store.
type victimPool struct {
	mu             sync.Mutex // guards all fields; take it before the lock of any shard
	arrivals       arrivals
	history        sampleHistory
	floodEvictions int64 // used buckets evicted since the store exceeded its bound, while the limit floodClass got most new keys
	floodClass     class
	otherArrivals  int       // new keys in a row from limits outside choice.payers, while payersLead is set; many force a new sample
	sample         []sampled // the last sample; kept only to reuse its memory
	choice
}

// A choice is the eviction plan that was derived from one sample.
type choice struct {
	pool           []sampled // the victims; the last element is evicted first
	payers         []class   // limits whose new keys evict their own buckets from this pool; nil if it serves all
	payersAreLarge bool      // the limits in payers have well above 1/minimumShare of the store
	payersLead     bool      // the limits in payers get most of the new keys
	surplus        bool      // the store has to shrink, so each new key evicts two buckets
	loans          int       // how many more new keys may be admitted above the bound, without an eviction
	nothingCheap   bool      // the sample had no bucket whose loss matters little; do not resample until it expires
	expires        int64
}

// recordGrowth records that a limit has got a new key or a larger bucket. It reports whether that limit currently makes
// room by evicting its own buckets.
func (v *victimPool) recordGrowth(c *class) (pays bool) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.arrivals.add(c)
	pays = c.among(v.payers)
	v.otherArrivals++
	if pays || !v.payersLead {
		v.otherArrivals = 0
	} else if v.otherArrivals >= 16 {
		v.expires = 0 // another limit is growing now, so take a new sample
	}
	return pays
}

// mayBorrow reports whether the request may be met by exceeding the bounds of the store instead of evicting.
func (req evictionRequest) mayBorrow(s *Store) bool {
	return req.class != nil && !req.noBorrow && s.mayBorrow()
}

// next returns the next bucket to evict, and takes a new sample if necessary. The bucket is valid only if
// eviction.result has the value evicted.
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
	case s.frozenShards.Load() > 0 || req.byBytes || req.holdsRoom: // no victim, and a retry may never find one
		return sampled{}, eviction{result: notEvicted}
	}
	return sampled{}, eviction{result: staleVictim}
}

// drained reports whether the last sample is used up, so that a new one is needed: it has no victim left, and cannot
// admit this request above the bounds either.
func (v *victimPool) drained(mayBorrow bool) bool {
	onlyLends := mayBorrow && v.loans != 0 && v.payers == nil
	return len(v.pool) == 0 && !v.nothingCheap && !onlyLends
}

// prefersLoan reports whether a new key should exceed the store's bounds rather than evict the next victim. Pays says
// that the key's limit currently makes room by evicting its own buckets.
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

// lend counts a key that is admitted above the store's bounds. When the current sample allows no more of those, the
// next request takes a new sample.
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

// fill replaces the pool of victims with up to most eligible buckets, those whose eviction loses least, and reports
// whether it found any. It picks none that is exhausted or has a lease, unless the others are too few to justify the
// cost of a sample.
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
	// Among equally ranked victims, the one with the highest index in its shard is evicted first. A removal moves the
	// shard's last bucket, so this order keeps the indexes of the remaining victims valid.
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
