package probe

import (
	"math"
	"slices"
)

// evasions returns a finding for each kind of forged header that got another bucket or limit.
func (p *probe) evasions() (found []Finding) {
	for _, f := range p.forgeries {
		if !f.evasion.in(found) && (p.winsTrials(f) || p.getsOtherLimit(f) || p.getsOtherBucket(f)) {
			found = append(found, f.evasion.found(f.name)...)
		}
	}
	return found
}

// usedTests returns, for each limit, a test of whether a response is from a bucket that had been used before.
func (p *probe) usedTests() (tests []func(response) bool) {
	if p.showsLevels() {
		for _, l := range p.judgedLimits() {
			tests = append(tests, p.series(l, p.responses).foundUsed)
		}
	}
	if tests == nil {
		return append(tests, response.isDenied)
	}
	return tests
}

// suspect returns the first set of forged headers that the site has not been shown to ignore or refuse, or nil.
func (p *probe) suspect() *forgery {
	tests := p.usedTests()
	for _, f := range p.forgeries {
		forged := p.responses.of(f)
		refused := forged.any(func(r response) bool { return p.isRefused(r) && !r.isServerError() })
		for _, foundUsed := range tests {
			if !refused && !forged.any(foundUsed) {
				return f
			}
		}
	}
	return nil
}

// trialsOf returns the responses of the extra round that mixed requests forged with f and unforged ones, or nil if there was none.
func (p *probe) trialsOf(f *forgery) responses {
	forged := p.responses.of(f)
	if len(forged) <= trials {
		return nil
	}
	round := forged[len(forged)-1].round
	return p.responses.inRounds(round, round)
}

// winsTrials reports whether the forged headers f evaded the limit when they were retested: no forged request hit a used bucket,
// but all unforged ones of that round did. They were sent in random order, so a refill cannot explain that.
func (p *probe) winsTrials(f *forgery) bool {
	forged, beside := p.responses.of(f), p.trialsOf(f).of(nil)
	if len(beside) == 0 || forged.any(p.isRefused) || !forged.any(response.isAllowed) {
		return false
	}
	// A bucket that refills completely within a round looks new or used by chance, and so proves nothing. The sign of it is that
	// unforged requests repeatedly show the same number of remaining tokens.
	isSteady := func(l Limit) bool {
		s := p.series(l, beside)
		return !math.IsInf(s.possibleRefill(), 1) || s.neededRefill() <= 1
	}
	if limits := beside.limits(); len(limits) > 0 && !slices.ContainsFunc(limits, isSteady) {
		return false
	}
	return slices.ContainsFunc(p.usedTests(), func(foundUsed func(response) bool) bool {
		return !forged.any(foundUsed) && beside.count(foundUsed) == trials
	})
}

// getsOtherLimit reports whether requests with the forged headers f got a capacity or window for a limit that no unforged request
// got, before or after them.
func (p *probe) getsOtherLimit(f *forgery) bool {
	forged, plain := p.responses.of(f), p.responses.of(nil)
	if len(forged) == 0 || !plain.inRounds(forged[0].round+1, p.rounds).any(response.hasLimits) {
		return false
	}
	usual := plain.limits()
	return slices.ContainsFunc(forged.limits(), func(l Limit) bool {
		sameName := slices.ContainsFunc(usual, func(u Limit) bool { return u.Name == l.Name })
		return l.Name != "" && sameName && !slices.Contains(usual, l)
	})
}

// getsOtherBucket reports whether one bucket explains the responses to unforged requests, but not those forged with f as well. It
// needs the round that retests f, since a single forged request may have reached a node outside the cluster.
func (p *probe) getsOtherBucket(f *forgery) bool {
	round := p.trialsOf(f)
	return slices.ContainsFunc(p.judgedLimits(), func(l Limit) bool {
		plain := p.series(l, p.responses.of(nil))
		oneBucket := len(plain.responses) > trials && plain.neededRefill() <= 1
		fewestForged, _ := p.series(l, round.of(f)).span()
		_, mostPlain := p.series(l, round.of(nil)).span()
		gains := round.of(f).any(response.isAllowed) && fewestForged >= mostPlain
		return gains && oneBucket && p.series(l, p.responses.of(nil, f)).refutesOneBucket()
	})
}
