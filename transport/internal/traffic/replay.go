package traffic

import "math"

// This file replays the arrivals of one key against a limit in shadow mode. It works on groups of checks with estimated times, which
// the algorithms of package bucket cannot.

// A meter simulates the usage of one key under one kind of limit, in tokens.
type meter interface {
	reset()
	// advance moves the simulated clock to a group of checks, and returns the usage just before them.
	advance(a *arrival) float64
	// add consumes tokens at the simulated time, or refunds them if they are negative.
	add(tokens float64)
	// countsDenied reports whether checks over the limit still count as usage, as they do for a quota in shadow mode.
	countsDenied() bool
}

// peak replays the checks of one key on the simulated limit m, and returns the lowest capacity that would deny none.
func peak(all []arrival, m meter) int64 {
	m.reset()
	var most float64
	for i := range all {
		a := &all[i]
		used := m.advance(a)
		if a.checks > 0 {
			most = max(most, used+a.cost+(a.checks-1)*max(a.cost-a.refund, 0))
		}
		m.add(a.checks*a.cost - a.refunded())
	}
	return int64(math.Round(most))
}

// denials replays the checks of one key on the simulated limit m, and returns how many this capacity would deny.
func denials(all []arrival, m meter, capacity float64) (denied float64) {
	m.reset()
	for i := range all {
		a := &all[i]
		used, countsAll := m.advance(a), a.charge || m.countsDenied()
		var allowed float64
		if a.checks > 0 && a.cost <= capacity {
			allowed = a.allowed(capacity-used, countsAll)
		}
		counted := allowed
		if countsAll {
			counted = a.checks
		}
		m.add(counted*a.cost - a.refunded())
		denied += a.checks - allowed
	}
	return denied
}

// allowed returns how many of the arrival's checks are allowed if left tokens remain. With countsAll, denied checks use tokens too.
func (a *arrival) allowed(left float64, countsAll bool) float64 {
	fitting := (left + (a.checks-1)*a.refund) / a.cost
	if net := a.cost - a.refund; countsAll && net > 0 {
		fitting = (left-a.cost)/net + 1
	}
	return min(a.checks, math.Floor(max(fitting, 0)+1e-6))
}

// refunded returns the total of the arrival's refunds, in tokens.
func (a *arrival) refunded() float64 { return max(a.checks, 1) * a.refund }

// A rateMeter is a token bucket.
type rateMeter struct {
	perMS, burst float64
	used         float64
	at           int64
}

func (*rateMeter) countsDenied() bool { return false }

func (m *rateMeter) reset() { m.used, m.at = 0, 0 }

func (m *rateMeter) advance(a *arrival) float64 {
	passed := a.at - m.at
	meanwhile := m.perMS * float64(min(passed, a.over)) // checks that are spread over some time can also use what refills in it
	if m.at == 0 {
		meanwhile = 0
	}
	m.used = max(m.used-m.perMS*float64(passed), -meanwhile)
	m.at = a.at
	return m.used
}

// add consumes tokens. The bucket can be overdrawn by at most one burst.
func (m *rateMeter) add(tokens float64) { m.used = min(m.used+tokens, 2*m.burst) }

// A quotaMeter simulates a quota whose usage resets at fixed intervals.
type quotaMeter struct {
	origin, length int64 // in milliseconds: the start of some period before the first check, and the length of each period
	period         int64
	used           float64
}

func (*quotaMeter) countsDenied() bool { return true }

func (m *quotaMeter) reset() { m.used = 0 }

func (m *quotaMeter) advance(a *arrival) float64 {
	if period := (a.at - m.origin) / m.length; period != m.period {
		m.period, m.used = period, 0
	}
	return m.used
}

func (m *quotaMeter) add(tokens float64) { m.used = max(m.used+tokens, 0) }

// A windowMeter is a sliding window. A refund removes the newest hits.
type windowMeter struct {
	length int64
	hits   []hit
	oldest int // index of the first hit that still counts
	used   float64
	at     int64
}

type hit struct {
	at     int64
	tokens float64
}

func (*windowMeter) countsDenied() bool { return false }

func (m *windowMeter) reset() { *m = windowMeter{length: m.length, hits: m.hits[:0]} }

func (m *windowMeter) advance(a *arrival) float64 {
	m.at = a.at
	for ; m.oldest < len(m.hits) && m.hits[m.oldest].at <= a.at-m.length; m.oldest++ {
		m.used -= m.hits[m.oldest].tokens
	}
	return m.used
}

func (m *windowMeter) add(tokens float64) {
	if tokens > 0 {
		m.hits = append(m.hits, hit{m.at, tokens})
		m.used += tokens
	}
	for tokens < 0 && len(m.hits) > m.oldest {
		newest := &m.hits[len(m.hits)-1]
		removed := min(-tokens, newest.tokens)
		newest.tokens -= removed
		m.used -= removed
		tokens += removed
		if newest.tokens == 0 {
			m.hits = m.hits[:len(m.hits)-1]
		}
	}
}
