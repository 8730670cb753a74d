package probe

import (
	"net/http"
	"slices"
)

// judge returns the findings from the responses so far. The site counts as rate limited unless a finding says otherwise.
func (p *probe) judge() []Finding {
	all := p.responses
	switch {
	case p.failure != nil:
		return unreachable.found(describeFailure(p.failure))
	case p.redirected():
		return redirect.found(all[0].status)
	case p.onlyShadows():
		return notEnforced.found()
	case all.any(response.isDegraded):
		return p.judgeUnchecked(all.where(response.isDegraded))
	case !all.any(response.showsLimiter):
		return p.judgeSilence()
	}
	if found := p.evasions(); found != nil {
		return found
	}
	if refused := all.of(nil).where(p.isRefused); len(refused) > 0 {
		return errorStatus.found(refused[0].status)
	}
	found := p.judgeCounts()
	if verdictOf(found) != Limited {
		return found
	}
	if f := p.suspect(); f != nil {
		return untested.found(f.name)
	}
	if p.readsPlan() {
		return planRead.found()
	}
	return found
}

// redirected reports whether the URL only redirects to the page that should be probed. A redirect with rate limit headers after a
// POST or another write does not count, since that is a form's normal response.
func (p *probe) redirected() bool {
	first := p.responses[0]
	isRedirect := first.status/100 == 3 && first.status != http.StatusNotModified && !first.denied
	return isRedirect && (onlyReads(p.Method) || !first.hasLimits())
}

// onlyShadows reports whether a limit is in shadow mode, with no sign of an enforced one beside it.
func (p *probe) onlyShadows() bool {
	marked := p.responses.where(response.isShadow)
	return len(marked) > 0 && !marked.any(response.hasTokens) && !p.responses.any(response.isDenied)
}

// showsLevels reports whether allowed requests get rate limit headers. Some gateways send them only with a denial.
func (p *probe) showsLevels() bool {
	return p.responses.any(func(r response) bool { return r.hasLimits() && !r.denied })
}

// isRefused reports whether a request seems to have failed before it reached the limiter: the response has no rate limit headers,
// and is a 5xx, or a 4xx other than the status of the probe's first response.
func (p *probe) isRefused(r response) bool {
	return r.isError() && !r.hasLimits() && (r.status != p.responses[0].status || r.isServerError())
}

// readsPlan reports whether the site reads the plan from a client's header: only requests with an invalid plan name got a 400.
func (p *probe) readsPlan() bool {
	bad := p.responses.where(func(r response) bool { return r.status == http.StatusBadRequest && !r.hasLimits() })
	return len(bad) > 0 && len(bad) == len(bad.of(invalidPlan))
}

// judgeSilence judges responses without any sign of a limiter.
func (p *probe) judgeSilence() []Finding {
	if failed := p.responses.where(response.isError); len(failed) > 0 {
		return errorStatus.found(failed[0].status)
	}
	if p.sent < FewRequests {
		return noHeaders.found()
	}
	return neverDenied.found(p.sent, p.elapsed.Seconds())
}

// judgeUnchecked judges responses that are marked as degraded, or that passed without a rate limit check. Fewer than three, or all
// in one round of requests, do not prove that the site fails open: a node may only have stalled briefly.
func (p *probe) judgeUnchecked(some responses) []Finding {
	lasts := len(some) >= 3 && some[0].round != some[len(some)-1].round
	failsClosed := some.any(response.isDenied) || some.any(response.isServerError)
	if lasts && !failsClosed {
		return unchecked.found(len(some), p.sent)
	}
	return degraded.found(len(some), p.sent)
}

// judgeCounts says whether the requests were all counted, and in one bucket of each limit.
func (p *probe) judgeCounts() (found []Finding) {
	if !p.showsLevels() {
		return p.judgeDenials()
	}
	passedUnseen := p.responses.where(func(r response) bool { return !r.showsLimiter() && !p.isRefused(r) })
	if len(passedUnseen) > 0 {
		return p.judgeUnchecked(passedUnseen)
	}
	limits := p.judgedLimits()
	oneIsProven := slices.ContainsFunc(limits, func(l Limit) bool { return p.series(l, p.responses).provesOneBucket() })
	for _, l := range limits {
		ofLimit := p.judgeLimit(p.series(l, p.responses))
		// A proven limit shows that the nodes count together, so the lack of evidence for another does not weigh against it.
		if oneIsProven && (refills.in(ofLimit) || busy.in(ofLimit)) {
			ofLimit = alsoChecked.found(p.describe(l))
		}
		found = append(found, ofLimit...)
	}
	if found == nil {
		return exhausted.found() // only a forged request has headers
	}
	return found
}

// judgeDenials judges a site that hides the rate limit headers, by how many requests passed after the first denial. One in eight
// may pass, since a token may have refilled.
func (p *probe) judgeDenials() []Finding {
	denials := p.responses.where(response.isDenied)
	if p.responses[0].denied {
		return exhausted.found()
	}
	if !p.Exhaust {
		return noHeaders.found()
	}
	passed := func(r response) bool { return !r.denied && !p.isRefused(r) }
	later := p.responses.inRounds(denials[0].round+1, p.rounds)
	if again := later.count(passed); again > len(later)/8 {
		return passesAgain.found(again, len(later))
	}
	return deniedAfter.found(p.responses.count(passed))
}

// judgedLimits returns the limits in the responses to unforged requests. A concurrency slot is released too soon to be seen, so
// concurrency limits are left out if there are others.
func (p *probe) judgedLimits() []Limit {
	all := p.responses.of(nil).limits()
	if lasting := slices.DeleteFunc(slices.Clone(all), func(l Limit) bool { return l.Concurrent }); len(lasting) > 0 {
		return lasting
	}
	return all
}

func (p *probe) judgeLimit(s series) []Finding {
	name := p.describe(s.limit)
	passedEmpty := s.part(s.where(func(r response) bool { return !r.denied && s.level(r).left == 0 }))
	// Requests that pass with 0 tokens left suggest that the site ignores denials. Several separate buckets would each pass one
	// such request too, so require many of them, and no denial at all.
	ignoresDenials := passedEmpty.refutesOneBucket() && len(passedEmpty.responses) > trials && !p.responses.any(response.isDenied)
	fewest, most := s.span()
	_, mostAtEnd := s.part(s.inRounds(p.rounds, p.rounds)).span()
	// If the bucket became empty although the remaining tokens never fell, the earlier headers came from a cache.
	hintsAtCache := func(r response) bool { return r.silentCache || s.level(r).left < fewest }
	mayBeCopies := fewest == most && s.any(hintsAtCache)
	switch {
	case s.refutesOneBucket() && mayBeCopies:
		return cache.found()
	case ignoresDenials:
		return notEnforced.found()
	case s.provesOneBucket() && s.beganFull():
		return oneBucket.found(name)
	case s.provesOneBucket():
		return usedBucket.found(name)
	case s.isExhausted():
		return exhausted.found()
	case !s.refutesOneBucket() && s.gaps() > s.neededRefill():
		return busy.found(name)
	case !s.refutesOneBucket():
		return refills.found(name)
	case fewest == most && s.beganFull() && !s.any(response.isError):
		return separateBuckets.found(name)
	case mostAtEnd >= s.level(s.responses[0]).left:
		return refunded.found(name)
	}
	return separateBuckets.found(name)
}
