package bucket

import (
	"math"
	"math/rand/v2"
	"unique"

	"github.com/tokenring/tokenring/bucket/internal/algo"
	"github.com/tokenring/tokenring/bucket/internal/calendar"
)

// Eviction works on a sample of the store: short runs of adjacent buckets, evenly spaced over all shards with the same
// role. So each limit appears with its true share, even if a client has chosen keys that fall into a few partitions.
const (
	sampleRun  = 8 // adjacent buckets cost little more to read than one
	sampleSize = 512 * sampleRun
)

// A rank orders buckets by how much their eviction would lose. The lowest rank is evicted first.
type rank uint16

const (
	rankFull      rank = 0
	rankTombstone rank = 1
	// Buckets with usage fall into three ranges of ranks, which begin at the next three constants. Within a range, each
	// step of usage (see grade) has two ranks. In the first range, a bucket created in a nearly full store ("on
	// probation") gets the lower one, so it is evicted before an older bucket with the same usage.
	rankUsed               rank = 2
	rankProbationExhausted      = rankUsed + 2*grades               // created in a nearly full store; exhausted or with a lease
	rankExhausted               = rankProbationExhausted + 2*grades // any other bucket that is exhausted or has a lease
	ranks                       = rankExhausted + 2*grades
	rankProbationLocked         = rankExhausted - 1
	rankLocked                  = ranks - 1
	grades                      = 256
	gradesPerOctave             = 8
)

// grade maps the used fraction of a bucket, which can exceed 1, to a logarithmic scale from 0 to grades-1.
func grade(usage float32) rank {
	const shift, one = 20, grades - 2*gradesPerOctave // keeps the exponent and the top three mantissa bits
	g := int(math.Float32bits(usage)>>shift) - int(math.Float32bits(1)>>shift) + one
	return rank(min(max(g, 0), grades-1))
}

// ruleInfo caches what sampling computes once for all buckets with the same limit.
type ruleInfo struct {
	gauge algo.Gauge
	part  func(key string) uint8 // tells apart limits with equal name and parameters, or is nil: see Store.partFunc
}

func (b *entry) rank(g *algo.Gauge, now calendar.Moment) rank {
	used, exhausted := g.Read(&b.Cell, now)
	switch locked := b.Locked(now); {
	case locked && b.flags&flagProbation != 0:
		return rankProbationLocked
	case locked:
		return rankLocked
	case used > 0:
	case b.Needed(now):
		return rankTombstone
	default:
		return rankFull
	}
	r := 2 * grade(used)
	switch {
	case b.flags&flagProbation == 0 && exhausted:
		return rankExhausted + r
	case exhausted:
		return rankProbationExhausted + r
	case b.flags&flagProbation == 0:
		r++
	}
	return rankUsed + r
}

// A sampled is the snapshot of one bucket in an eviction sample.
type sampled struct {
	level algo.Level
	rule  unique.Handle[algo.Rule]
	share *classShare // its limit's share of the sample; measureGrowth sets it
	location
	shard    uint32
	weight   int32 // its size in bytes if the eviction has to free memory, and otherwise 1
	rank     rank
	flags    uint8 // partBits, flagProbation and flagDisplacing
	position uint8 // index of its limit in growth.top, or len(top) if the limit has no recent new keys
}

// barelyUsed reports whether the bucket has at least three quarters of its tokens.
func (b *sampled) barelyUsed() bool { return b.rank <= rankUsed+2*grade(0.25)+1 }

// onProbation reports whether the bucket was created while the store was nearly full.
func (b *sampled) onProbation() bool { return b.flags&flagProbation != 0 }

// cheap reports whether losing the bucket matters little: it is barely used, or it was created while the store was
// nearly full and its key is not locked out.
func (b *sampled) cheap() bool {
	return b.barelyUsed() || (b.onProbation() && b.rank < rankProbationLocked)
}

// free reports whether the bucket has no usage: it is full, or only a tombstone.
func (b *sampled) free() bool { return b.rank < rankUsed }

// sample calls visit for about size buckets of the shards with role r, or for all if there are fewer. With weigh, their
// weight is their size in bytes. It locks one shard at a time.
func (s *Store) sample(r role, size int64, weigh bool, visit func(sampled)) {
	now := s.now()
	gap := int(max(s.keyCount(r).Load()/(size/sampleRun)-sampleRun, 0))
	skip, run := rand.IntN(gap+1), sampleRun
	var of unique.Handle[algo.Rule]
	var t *ruleInfo
	known := map[unique.Handle[algo.Rule]]*ruleInfo{}
	for first, n := rand.IntN(len(s.shards)), 0; n < len(s.shards); n++ {
		at := (first + n) % len(s.shards)
		sh := &s.shards[at]
		sh.mu.Lock()
		if sh.role != r {
			sh.mu.Unlock()
			continue
		}
		for ; skip < len(sh.entries); skip++ {
			b := &sh.entries[skip]
			if b.Rule != of {
				of, t = b.Rule, known[b.Rule]
				if t == nil {
					t = &ruleInfo{of.Value().Gauge(now), s.partFunc(of.Value().Name, Limit(of.Value().Limit))}
					known[of] = t
				}
			}
			if t.part != nil && b.flags&partBits == 0 {
				b.flags |= t.part(b.key())
			}
			found := sampled{
				level: b.Level, rule: of, location: location{b.hash, uint32(skip)}, shard: uint32(at),
				weight: 1, rank: b.rank(&t.gauge, now), flags: b.flags & (partBits | flagProbation | flagDisplacing),
			}
			if weigh {
				found.weight = int32(sh.size(skip))
			}
			visit(found)
			run--
			if run == 0 {
				skip, run = skip+gap, sampleRun
			}
		}
		skip -= len(sh.entries)
		sh.mu.Unlock()
	}
}
