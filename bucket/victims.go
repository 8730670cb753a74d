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

// next returns the next victim if the result is evicted.
func (v *victimPool) next(s *Store, r role, d evictionRequest) (sampled, eviction) {
	v.mu.Lock()
	defer v.mu.Unlock()
	mayBorrow := d.class != nil && !d.noBorrow && s.mayBorrow()
	drained := len(v.pool) == 0 && !v.nothingCheap && (v.loans == 0 || v.payers != nil || !mayBorrow)
	if now := s.now().Mono; !d.repayment && (drained || now >= v.expires) {
		v.choose(s, r, d)
		v.expires, v.otherArrivals = now+poolLife, 0
	}
	pays, last := d.class != nil && d.class.among(v.payers), len(v.pool)-1
	switch {
	case mayBorrow && v.loans > 0 && (last < 0 || !pays && !v.pool[last].free() && !v.pool[last].leftByFlood()):
		v.loans--
		if v.loans == 0 {
			v.expires = 0
		}
		s.borrowed.Add(1)
		return sampled{}, eviction{result: notEvicted}
	case last >= 0:
		b := v.pool[last]
		v.pool = v.pool[:last]
		if !b.free() {
			v.floodEvictions++
		}
		cheap := pays && v.payersAreLarge && b.flags&flagDisplacing != 0 || last > 0 && v.pool[last-1].free()
		return b, eviction{repay: v.surplus || cheap && !d.byBytes && s.borrowed.Load() > 0}
	case s.frozenShards.Load() > 0 || d.byBytes: // frozen partitions must not change
		return sampled{}, eviction{result: notEvicted}
	}
	return sampled{}, eviction{result: staleVictim}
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
		if (r == rankProbationExhausted || r == rankExhausted) && most-left > most/poolShare {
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
