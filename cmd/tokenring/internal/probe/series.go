package probe

import (
	"math"
	"slices"
	"time"
)

// A series has the responses that show one limit, and tests whether one bucket can have given them all.
type series struct {
	responses
	limit   Limit
	elapsed time.Duration // from before the first request until after the last response
}

func (p *probe) series(l Limit, among responses) series {
	shows := func(r response) bool {
		_, ok := r.levelOf(l)
		return ok
	}
	return series{among.where(shows), l, p.elapsed}
}

func (s series) part(some responses) series { return series{some, s.limit, s.elapsed} }

func (s series) level(r response) level {
	v, _ := r.levelOf(s.limit)
	return v
}

// span returns the lowest and the highest count of remaining tokens among the allowed requests. If none was allowed, most is -1.
func (s series) span() (fewest, most int64) {
	fewest, most = math.MaxInt64, -1
	for _, r := range s.where(response.isAllowed) {
		fewest = min(fewest, s.level(r).left)
		most = max(most, s.level(r).left)
	}
	return fewest, most
}

// neededRefill returns a lower bound on the tokens that one bucket must have gained. Each repeated count of remaining
// tokens needs one refilled token, and a count above that of an earlier round needs the difference.
func (s series) neededRefill() int64 {
	var repeats, rise int64
	seen := map[int64]bool{}
	var lowest, lowestBefore int64 = math.MaxInt64, math.MaxInt64
	for i, r := range s.responses {
		if i > 0 && r.round != s.responses[i-1].round {
			lowestBefore = lowest
		}
		left := s.level(r).left
		lowest = min(lowest, left)
		if r.denied {
			continue
		}
		rise = max(rise, left+1-lowestBefore)
		if seen[left] {
			repeats++
		}
		seen[left] = true
	}
	return max(repeats, rise)
}

// possibleRefill returns an upper bound on the tokens that one bucket can have gained, which may be infinite. The headers do
// not name the kind of a limit, and round its times up to seconds.
func (s series) possibleRefill() float64 {
	unbounded := math.Inf(1)
	if len(s.responses) == 0 || s.limit.Concurrent || s.limit.Capacity == 0 || s.limit.Window == 1 {
		return unbounded
	}
	seconds, capacity, window := s.elapsed.Seconds(), float64(s.limit.Capacity), float64(s.limit.Window)
	soonest, latest := unbounded, 0.0
	for _, r := range s.responses {
		moreAfter := float64(s.level(r).moreAfter)
		if r.denied && moreAfter > math.Ceil(window/capacity) && moreAfter <= seconds+1 {
			return unbounded // the denial may be from a lockout that ended during the probe
		}
		if !r.denied {
			soonest, latest = min(soonest, moreAfter), max(latest, moreAfter)
		}
	}
	usedBefore := max(capacity-1-float64(s.level(s.responses[0]).left), 0)
	isRate := window > 0 && latest <= math.Ceil(window/capacity)
	switch {
	case isRate:
		return math.Ceil(seconds * capacity / (window - 1))
	case soonest <= seconds+1: // a quota's period may have ended during the probe, which restores all tokens
		return unbounded
	case window == 0: // without a window the algorithm is unknown; soonest is then the time until the bucket is full
		return usedBefore + math.Ceil(seconds*float64(len(s.responses))/(soonest-1))
	case soonest+seconds >= window:
		// A sliding window, or a quota whose period has just begun. Tokens used before the probe may come back at any moment.
		return usedBefore + 1
	}
	return math.Ceil(seconds * capacity / (window - 1))
}

// tolerance returns how many unexplained tokens count as noise: a fifth of the allowed requests. That cannot hide a second bucket,
// which would get about half of the requests.
func (s series) tolerance() int64 { return int64(s.count(response.isAllowed) / 5) }

// refutesOneBucket reports whether more requests passed than one bucket allows. It ignores a small excess, which another client's
// refund could cause.
func (s series) refutesOneBucket() bool {
	needed := s.neededRefill()
	return float64(needed) > s.possibleRefill() && needed > max(s.tolerance(), 1)
}

// provesOneBucket reports whether the tokens fell with nearly every request. Other traffic leaves gaps between the counts
// of remaining tokens, into which the counts of a second bucket could fall by chance, so the proof then needs more
// requests.
func (s series) provesOneBucket() bool {
	const firstRounds, enough = 3, 2 * trials
	needed, allowed := s.neededRefill(), s.count(response.isAllowed)
	switch {
	case s.isExhausted() || float64(needed) > s.possibleRefill():
		return false
	case s.countsDown(0), allowed >= enough && s.followsRate(), s.sharedAfterRefill() >= enough-1:
		return true
	case allowed >= enough && len(s.responses) > enough && needed+s.gaps() <= s.tolerance():
		return true
	case len(s.responses) >= 2*enough && needed == 0 && s.gaps() <= int64(min(allowed/2, enough)):
		return true
	}
	// Refills or other traffic have disturbed the token counts. An undisturbed countdown still proves a single bucket, either over
	// the first rounds of requests or within one large round.
	proved := s.part(s.inRounds(1, firstRounds)).countsDown(enough)
	for round := firstRounds + 1; round <= s.responses[len(s.responses)-1].round; round++ {
		part := s.part(s.inRounds(round, round))
		proved = proved || part.countsDown(enough) && part.fallsBy(s.highestCost())
	}
	return proved
}

// sharedAfterRefill returns how many requests are shown to have shared a bucket that was full again when their round began.
// Each such bucket gives its first request the highest count. If only one of the requests that began together got that count,
// and the others count down from it, they followed it into the same bucket. Later rounds, which only Config.Exhaust sends, are
// left out: among many, some would reach only one of several buckets by chance.
func (s series) sharedAfterRefill() (shared int) {
	const retestRound = 4
	isFirst := func(r response) bool { return s.level(r).left == s.limit.Capacity-1 }
	for round := 2; round <= retestRound; round++ {
		all := s.inRounds(round, round)
		together := s.part(all[:min(len(all), backlog)])
		followsFirst := together.count(isFirst) == 1 && together.gaps() == 0 && together.neededRefill() <= 1
		if followsFirst && s.refilledBefore(round) {
			shared += together.count(response.isAllowed) - 1
		}
	}
	return shared
}

// refilledBefore reports whether the emptiest bucket of the previous round has had the time to become full, at the lowest rate
// that the headers allow.
func (s series) refilledBefore(round int) bool {
	before, after := s.part(s.inRounds(round-1, round-1)), s.inRounds(round, round)
	if len(before.responses) == 0 || len(after) == 0 || s.limit.Window == 0 {
		return false
	}
	pause := slices.MinFunc(after, byArrival).arrived.Sub(slices.MaxFunc(before.responses, byArrival).arrived)
	refill := pause.Seconds() * float64(s.limit.Capacity) / float64(s.limit.Window)
	fewest, _ := before.span()
	return float64(fewest)+refill >= float64(s.limit.Capacity)
}

func byArrival(a, b response) int { return a.arrived.Compare(b.arrived) }

// highestCost returns an upper bound on the tokens that one request costs. The cost matters because two buckets that share the
// requests at cost 2 drain as fast as one bucket at cost 1.
func (s series) highestCost() int64 {
	_, most := s.span()
	return s.limit.Capacity - most
}

// fallsBy reports whether the tokens fell by at least cost for each allowed request.
func (s series) fallsBy(cost int64) bool {
	fewest, most := s.span()
	return most-fewest >= cost*int64(s.count(response.isAllowed)-1)
}

// followsRate reports whether the remaining tokens fell by more than a few, and match, to within one token, a simulated bucket
// that refills at the rate in the headers. Concurrent responses can overtake each other, so their counts are compared sorted.
func (s series) followsRate() bool {
	first, last := s.responses[0], s.responses[len(s.responses)-1]
	if fewest, most := s.span(); s.highestCost() != 1 || s.limit.Window == 0 || most-fewest <= trials {
		return false
	}
	capacity := float64(s.limit.Capacity)
	rate := capacity / float64(s.limit.Window)
	tokens, at := float64(s.level(first).left), first.arrived
	for round := first.round + 1; round <= last.round; round++ {
		allowed := s.inRounds(round, round).where(response.isAllowed)
		slices.SortFunc(allowed, byArrival)
		var got, want []float64
		for _, r := range allowed {
			tokens, at = min(tokens+rate*r.arrived.Sub(at).Seconds(), capacity)-1, r.arrived
			got, want = append(got, float64(s.level(r).left)), append(want, math.Floor(tokens))
		}
		slices.Sort(got)
		slices.Sort(want)
		if !slices.EqualFunc(got, want, func(a, b float64) bool { return math.Abs(a-b) <= 1 }) {
			return false
		}
	}
	return true
}

// countsDown reports whether the number of allowed requests reaches least, and no refill or other traffic changed the
// bucket.
func (s series) countsDown(least int) bool {
	return s.count(response.isAllowed) >= least && s.neededRefill() == 0 && s.gaps() == 0
}

// gaps returns how many requests of other clients would explain the skipped counts of remaining tokens. The smallest step
// between two counts is taken as the cost of a request.
func (s series) gaps() int64 {
	var left []int64
	for _, r := range s.responses {
		left = append(left, s.level(r).left)
	}
	slices.Sort(left)
	left = slices.Compact(left)
	if len(left) < 2 {
		return 0
	}
	span := left[len(left)-1] - left[0]
	cost := span
	for i := range left[1:] {
		cost = min(cost, left[i+1]-left[i])
	}
	return (span+cost-1)/cost - int64(len(left)-1)
}

// isExhausted reports whether too few requests passed to tell one bucket from several empty ones.
func (s series) isExhausted() bool {
	const enough = 3
	allowed := s.count(response.isAllowed)
	return allowed == 0 || allowed < enough && !s.beganFull()
}

// beganFull reports whether the first request found the bucket full. It assumes that the first two requests cost the same.
func (s series) beganFull() bool {
	first := s.responses[0]
	used := s.limit.Capacity - s.level(first).left
	_, second := s.part(s.responses[1:]).span()
	return !first.denied && (used <= 1 || second >= 0 && used == s.level(first).left-second)
}

// foundUsed reports whether r is from a bucket that had been used before. A new bucket would show the highest count of remaining
// tokens in the series.
func (s series) foundUsed(r response) bool {
	fewest, most := s.span()
	v, ok := r.levelOf(s.limit)
	switch {
	case !ok:
		return r.denied && !r.hasLimits() && fewest == 0 // attribute a denial without headers to this limit if it was seen empty
	case r.denied:
		return v.left < max(v.Capacity, 1)
	}
	return v.left < most
}
