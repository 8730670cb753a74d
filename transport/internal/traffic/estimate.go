package traffic

import (
	"iter"
	"maps"
	"math"
	"math/bits"
	"slices"
)

// This file estimates sums over all keys from the samples of all nodes.
//
// A cell (an aggregate of checks) is sampled only if its key has at least a certain hash level, called the cell's need.
// Let f(n) be a statistic of one key, such as its denials, computed from the cells with a need of at most n. Its true
// value is f(0) + (f(1) - f(0)) + (f(2) - f(1)) and so on. Term n is known for one key in 2^n, so it has the weight
// 2^n. Busy keys have nearly everything in their first term, and add little variance.

// A term is one summand of an estimate: the checks of one key that had a sampling probability of at least 2^-n, in time
// order. Its weight is 2^n.
type term struct {
	arrivals []arrival
	weight   float64
	first    bool // this is the key's first term
}

// terms yields, key by key, one term for each sampling probability among the key's checks, highest first. It skips terms
// that have only refunds.
func (s *sample) terms() iter.Seq[term] {
	return func(yield func(term) bool) {
		var line timeline
		for spans := range s.keys() {
			var needs uint64 // bit n is set if some checks of this key were sampled with probability 2^-n
			for i := range spans {
				needs |= 1 << spans[i].need
			}
			line.load(spans, s.slot)
			for first := true; needs != 0; needs &= needs - 1 {
				need := uint8(bits.TrailingZeros64(needs))
				arrivals := line.arrivals(need)
				if len(arrivals) == 0 {
					continue
				}
				if !yield(term{arrivals, math.Ldexp(1, int(need)), first}) {
					return
				}
				first = false
			}
		}
	}
}

// A distribution says how many keys have a peak usage above each number of tokens.
type distribution struct {
	keys    float64
	sampled int    // number of keys in the sample
	steps   []step // by ascending peak
}

type step struct {
	peak  int64
	above float64 // estimated number of keys with a higher peak
}

// distribution estimates the distribution of the keys' peak usage, as measured by m.
func (s *sample) distribution(m meter) (d distribution) {
	changes, before := map[int64]float64{}, int64(0)
	for t := range s.terms() {
		now := peak(t.arrivals, m)
		if t.first {
			d.keys, d.sampled = d.keys+t.weight, d.sampled+1
		} else {
			changes[before] += t.weight
		}
		changes[now], before = changes[now]-t.weight, now
	}
	above, least := d.keys, d.keys
	for _, peak := range slices.Sorted(maps.Keys(changes)) {
		above += changes[peak]
		least = min(least, max(above, 0)) // keeps the curve monotonic despite sampling noise
		d.steps = append(d.steps, step{peak, least})
	}
	return d
}

// percentile returns the lowest peak that the given fraction of keys does not exceed.
func (d *distribution) percentile(part float64) int64 {
	for _, s := range d.steps {
		if s.above <= (1-part)*d.keys+1e-6 {
			return s.peak
		}
	}
	return 0
}

func (d *distribution) above(peak int64) float64 {
	keys := d.keys
	for _, s := range d.steps {
		if s.peak <= peak {
			keys = s.above
		}
	}
	return keys
}

// predict estimates the fractions of keys and requests that each candidate would have denied.
//
// It uses a regression estimator: the exact number of checks is known, so the sample's error in that number corrects
// the estimate of denials.
func (s *sample) predict(candidates []Candidate) {
	if len(candidates) == 0 {
		return
	}
	type sums struct{ keys, denied, before, covariance float64 }
	var keys, checks, checksBefore, variance float64
	all := make([]sums, len(candidates))
	for t := range s.terms() {
		own := 0.0
		for _, a := range t.arrivals {
			own += a.checks
		}
		if t.first {
			keys, checksBefore = keys+t.weight, 0
		}
		more := own - checksBefore
		noise := t.weight * (t.weight - 1) * more
		checks = checks + t.weight*more
		checksBefore = own
		variance = variance + noise*more
		for i, c := range candidates {
			sum, denied := &all[i], denials(t.arrivals, c.meter, float64(c.capacity))
			if t.first {
				sum.before = 0
			}
			sum.keys += t.weight * (min(denied, 1) - min(sum.before, 1))
			sum.denied += t.weight * (denied - sum.before)
			sum.covariance, sum.before = sum.covariance+noise*(denied-sum.before), denied
		}
	}
	share := func(part, whole float64) float64 { return math.Round(1e6*min(max(part/max(whole, 1), 0), 1)) / 1e6 }
	for i, sum := range all {
		denied := sum.denied + (float64(s.checks)-checks)*sum.covariance/max(variance, 1)
		candidates[i].KeysDenied, candidates[i].RequestsDenied = share(sum.keys, keys), share(denied, float64(s.checks))
	}
}
