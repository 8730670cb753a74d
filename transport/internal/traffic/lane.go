package traffic

import (
	"math/bits"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/cespare/xxhash/v2"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node"
)

// This file is the sampler's hot path: it decides whether to sample each check, and buffers the sampled ones for a second.

func levelOf(hash uint64) uint8 { return uint8(bits.TrailingZeros32(uint32(hash))) }

// ranks estimates the logarithm of each key's check count with Morris counters, indexed by hash. Each step takes twice as
// many checks as the one before, so writes are rare. A collision only makes a key more likely to be sampled.
type ranks [1 << 15]atomic.Uint32

const highestRank = 30

// count increments a key's counter probabilistically, and returns the check's rank: about log2 of the key's recent check count.
func (r *ranks) count(hash uint64, random uint32) uint8 {
	counter := &r[hash>>49]
	rank := counter.Load()
	if random&(2<<rank-1) == 0 && rank < highestRank {
		counter.Store(rank + 1)
	}
	return uint8(rank) &^ 1 // round down to even, to save memory: a key's checks are stored separately for each rank
}

func (r *ranks) halve() {
	for i := range r {
		if rank := r[i].Load(); rank > 0 {
			r[i].Store(rank - 1)
		}
	}
}

// A lane is one shard of the buffer for the current second's checks. Sharding reduces lock contention.
type lane struct {
	mu      sync.Mutex // guards what follows
	ranks   *ranks
	random  rand.PCG
	limits  map[string]*inflow
	last    *inflow
	cells   []laneCell
	pending []pendingCheck
	index   map[uint64]int32 // position in cells, by hash and tag
	most    int              // maximum length of cells
	_       [64]byte         // padding against false sharing
}

// An inflow counts one limit's checks of the current second, in one shard (lane) of the buffer.
type inflow struct {
	name        string
	seed        uint64
	threshold   uint8
	cells       int
	checks      int64 // the number of checks that request tokens, whether sampled or not
	refunds     int64
	first, last int64
	to          *batch   // the batch into which lane.drain is moving these checks; otherwise nil
	_           [48]byte // pads to two cache lines, against false sharing
}

func (in *inflow) empty() bool { return in.checks+in.refunds == 0 }

// A laneCell aggregates the current second's sampled checks that have the same key and tag.
type laneCell struct {
	of *inflow
	batchCell
}

// A pendingCheck has been chosen for the sample, but not yet added to the totals of its key.
type pendingCheck struct {
	of         *inflow
	hash       uint64
	cost, time int64
	tag        tag
}

const mostPending = 64

func newLane(r *ranks) *lane {
	return &lane{ranks: r, random: *rand.NewPCG(rand.Uint64(), 0), limits: map[string]*inflow{}, index: map[uint64]int32{}}
}

// addFirst samples the leading checks that have the same limit, and returns how many they are. The caller holds l.mu.
func (l *lane) addFirst(checks []node.Check, answers []node.Answer, now int64) (n int) {
	in := l.inflow(answers[0].Limit)
	now = max(now, in.last) // another call may have read the clock later, and got the lock earlier
	if in.empty() {
		in.first = now
	}
	in.last = now
	for ; n < len(answers) && answers[n].Limit == in.name; n++ {
		c, does := &checks[n], take
		switch {
		case answers[n].Err != nil, answers[n].BannedFor != 0, isDeniedByPause(c, &answers[n]):
			continue
		case c.Cost > 0:
			in.checks++
			if c.Charge {
				does = charge
			}
		case c.Op() == bucket.OpRefund:
			in.refunds++
			does = refund
		default:
			continue
		}
		hash := xxhash.Sum64String(answers[n].Key) ^ in.seed
		if rank := l.ranks.count(hash, uint32(l.random.Uint64())); levelOf(hash)+rank >= in.threshold {
			l.pending = append(l.pending, pendingCheck{in, hash, max(c.Cost, -c.Cost), now, tagOf(does, rank)})
		}
		if len(l.pending) == mostPending {
			l.keepPending()
		}
	}
	return n
}

func (l *lane) inflow(limit string) *inflow {
	if l.last == nil || l.last.name != limit {
		l.last = l.limits[limit]
		if l.last == nil {
			l.last = &inflow{name: limit, seed: xxhash.Sum64String("limit " + limit)}
			l.limits[limit] = l.last
		}
	}
	return l.last
}

// keepPending adds the pending checks to the totals of their keys. Batching them lets the CPU overlap the cache misses.
func (l *lane) keepPending() {
	for i := range l.pending {
		// Test again: an earlier l.keep may have raised the sampling threshold.
		if p := &l.pending[i]; levelOf(p.hash)+p.tag.rank() >= p.of.threshold {
			l.keep(p.of, p.hash, p.tag, p.cost, p.time)
		}
	}
	l.pending = l.pending[:0]
}

func (l *lane) keep(in *inflow, hash uint64, t tag, cost, now int64) {
	if at, known := l.index[hash^uint64(t)]; known {
		c := &l.cells[at]
		c.checks = c.checks + 1
		c.tokens = c.tokens + float32(cost)
		c.last = now
		return
	}
	l.index[hash^uint64(t)] = int32(len(l.cells))
	l.cells, in.cells = append(l.cells, laneCell{in, batchCell{hash, now, now, 1, float32(cost), t}}), in.cells+1
	if len(l.cells) >= l.most {
		l.thin()
	}
}

// thin frees a quarter of the buffer by sampling fewer keys of the limits that have the most entries in it.
func (l *lane) thin() {
	for len(l.cells) > l.most*3/4 {
		largest := 0
		for _, in := range l.limits {
			largest = max(largest, in.cells)
		}
		for _, in := range l.limits {
			if in.cells > largest/2 {
				in.threshold++
			}
		}
		l.cells = slices.DeleteFunc(l.cells, func(c laneCell) bool {
			gone := levelOf(c.hash)+c.tag.rank() < c.of.threshold
			if gone {
				c.of.cells--
			}
			return gone
		})
	}
	clear(l.index)
	for at, c := range l.cells {
		l.index[c.hash^uint64(c.tag)] = int32(at)
	}
}

// drain empties the buffer into one batch per limit. It also raises each limit's sampling threshold to lowestThreshold,
// since long-term storage would discard the checks below that anyway.
func (l *lane) drain(to map[string]*batch, lowestThreshold func(limit string) uint8) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.keepPending()
	for name, in := range l.limits {
		if in.empty() {
			delete(l.limits, name)
			continue
		}
		if to[name] == nil {
			to[name] = &batch{first: in.first, last: in.last}
		}
		b := to[name]
		b.first = min(b.first, in.first)
		b.last = max(b.last, in.last)
		b.checks = b.checks + in.checks
		b.threshold = max(b.threshold, in.threshold)
		b.cells = slices.Grow(b.cells, in.cells)
		if len(l.cells) < l.most/4 && in.threshold > 0 {
			in.threshold--
		}
		in.threshold = max(in.threshold, lowestThreshold(name))
		in.cells = 0
		in.checks = 0
		in.refunds = 0
		in.to = b
	}
	for i := range l.cells {
		b := l.cells[i].of.to
		b.cells = append(b.cells, l.cells[i].batchCell)
	}
	for _, in := range l.limits {
		in.to = nil
	}
	clear(l.index)
	l.cells, l.last = l.cells[:0], nil
}
