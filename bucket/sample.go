package bucket

import (
	"math"
	"math/rand/v2"
	"unique"

	"github.com/tokenring/tokenring/bucket/internal/algo"
	"github.com/tokenring/tokenring/bucket/internal/calendar"
)

// A sample has runs of buckets at even distances through all shards with a role. So it shows each limit with its true
// share, even if a client has chosen keys that fall into a few partitions.
const (
	sampleRun  = 8 // adjacent buckets cost little more to read than one
	sampleSize = 512 * sampleRun
)

// A rank orders buckets by what their eviction loses.
type rank uint16

const (
	rankFull      rank = 0
	rankTombstone rank = 1
	// Each band has two ranks for each grade of usage: the lower one is for late buckets.
	rankUsed               rank = 2
	rankProbationExhausted      = rankUsed + 2*grades               // exhausted, or with a lease
	rankExhausted               = rankProbationExhausted + 2*grades // the same, and not late
	ranks                       = rankExhausted + 2*grades
	rankProbationLocked         = rankExhausted - 1
	rankLocked                  = ranks - 1
	grades                      = 256
	gradesPerOctave             = 8
)

// grade returns a usage, from 0 to 1 or more, on a logarithmic scale.
func grade(usage float32) rank {
	const shift, one = 20, grades - 2*gradesPerOctave // a float32 has three bits of its mantissa above bit 20
	g := int(math.Float32bits(usage)>>shift) - int(math.Float32bits(1)>>shift) + one
	return rank(min(max(g, 0), grades-1))
}

// ruleInfo are what a sample needs of a limit.
type ruleInfo struct {
	gauge algo.Gauge
	part  func(key string) uint8 // see Store.divide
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

// A sampled bucket is one as it was when the sample was taken.
type sampled struct {
	level algo.Level
	rule  unique.Handle[algo.Rule]
	share *classShare // set with grower
	location
	shard    uint32
	weight   int32 // its bytes if they are short, or else 1
	rank     rank
	flags    uint8 // partBits, late and displacing
	position uint8 // position of its limit in growth.top, or the length of that
}

// barelyUsed reports whether the bucket has at least three quarters of its tokens.
func (b *sampled) barelyUsed() bool { return b.rank <= rankUsed+2*grade(0.25)+1 }

// onProbation reports whether the bucket was created while the store was nearly full.
func (b *sampled) onProbation() bool { return b.flags&flagProbation != 0 }

// cheap reports whether losing the bucket matters little: it is barely used, or on probation and not locked out.
func (b *sampled) cheap() bool {
	return b.barelyUsed() || (b.onProbation() && b.rank < rankProbationLocked)
}

// free reports whether the bucket has no usage: it is full, or only a tombstone.
func (b *sampled) free() bool { return b.rank < rankUsed }

// sample calls visit for about that many buckets of the shards with a role, or for all if there are fewer. It locks one
// shard at a time.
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
