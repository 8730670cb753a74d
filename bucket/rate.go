package bucket

import (
	"fmt"
	"math"
	"time"
	"unique"
)

// rateKind is the token bucket, whose tokens come back continuously. The time in its level is that of the last refill,
// on the store's clock.
type rateKind struct{ tokenBased }

var rateInfo = kindInfo{kind: &rateKind{}, counts: tokenUnit}

// NewLimit returns a limit of burst tokens, of which the given number comes back in each period per. With 0
// tokens the bucket never refills, and per is ignored. An error wraps ErrLimit and says what is allowed.
func NewLimit(tokens int64, per time.Duration, burst int64) (Limit, error) {
	if tokens < 0 || burst < 0 {
		return Limit{}, fmt.Errorf("%w: rate and burst must not be negative", ErrLimit)
	}
	if tokens == 0 {
		tokens, per = 0, 1
	}
	if per <= 0 {
		return Limit{}, fmt.Errorf("%w: the time in which tokens come back must be above zero", ErrLimit)
	}
	n, d := tokens, int64(per)
	if n == 0 {
		n, d = 0, 1
	} else {
		g := gcd(n, d)
		n, d = n/g, d/g
	}
	if burst > maxCapacity/d {
		return Limit{}, fmt.Errorf("%w: burst %d is too large for this rate, at most %d", ErrLimit, burst, maxCapacity/d)
	}
	return Limit{burst: burst, n: n, d: d}, nil
}

func (*rateKind) parse(_ string, tokens int64, per time.Duration, burst int64) (Limit, error) {
	return NewLimit(tokens, per, burst)
}

func (*rateKind) format(Limit) string            { return "" }
func (*rateKind) refills(l Limit) bool           { return l.n > 0 }
func (*rateKind) fillTime(l Limit) time.Duration { return l.wait(l.capacity()) }

func (*rateKind) refill(l Limit, v level, now moment) (_ level, ended bool) {
	v.flow(l, now.mono)
	return v, false
}

func (*rateKind) refresh(s *shard, i int, now moment) (turned bool) {
	b := &s.entries[i]
	b.level.flow(b.rule.Value().Limit, now.mono)
	return false
}

func (*rateKind) fullAt(l Limit, v level, _ moment) int64 {
	in := int64(l.wait(l.capacity() - v.units))
	if in < 0 || in > math.MaxInt64-v.at {
		return math.MaxInt64
	}
	return v.at + in
}

func (k *rateKind) over(l Limit, v level, now moment) bool { return k.fullAt(l, v, now) <= now.mono }

func (*rateKind) terms(l Limit, _ moment) terms {
	return terms{Limit: l, expired: math.MinInt64, spentBelow: l.d}
}

// apply decides a check of the bucket at position i, and notes the change for the replicas. The caller holds the
// lock. This is the fast path: a rate whose limit and ledger stay as they are. It bypasses the kind interface, and leaves
// all else to judge. It returns by how many bytes the bucket has grown.
func (s *shard) apply(i int, t *Take, now moment, o *Outcome) (grown int64) {
	b := &s.entries[i]
	l := b.rule.Value().Limit // copying the whole rule would take longer than deciding
	if l != t.Limit || l.params != noParams || t.Version > b.rule.Value().version || b.rule.Value().writer != s.writer ||
		t.Cost < 0 || t.DryCost != 0 || b.more != nil && (b.more.ledger != "" || b.more.rare != nil) {
		before := s.size(i)
		s.judge(i, t, now, o)
		return s.resized(i, before)
	}
	b.level.flow(l, now.mono)
	var allowed bool
	if t.Charge {
		allowed = b.level.charge(l, t.Cost)
	} else {
		allowed = b.level.take(l, t.Cost)
	}
	if s.tracked != 0 && (t.Charge || allowed && t.Cost != 0) {
		s.note(i, now.mono, false)
	}
	b.level.answer(l, t.waitsFor(), allowed, &o.Decision)
	return 0
}

func (*rateKind) apply(s *shard, i int, t Take, p prepared, now moment) (o Outcome) {
	b := &s.entries[i]
	before, used := b.rule, b.deficit()
	// While reservations wait, a refund would give the start time of the last one to a second caller.
	void := b.overtaken(&t, now) || t.Op() == OpRefund && b.level.reserved(before.Value().Limit) > 0
	b.record(t.Op(), now, func() {
		switch l := b.rule.Value().Limit; {
		case p.translated:
			b.decideByTime(&t, now, &o.Decision)
		case void:
			b.level.answer(l, t.waitsFor(), true, &o.Decision)
		default:
			b.level.decide(l, &t, &o.Decision)
		}
	})
	if b.hasHistory() && (b.deficit() != used || t.Cost < 0 && !void) {
		b.followExcess(&t, b.deficit()-used, now)
		p.put = true
	}
	s.noteTokens(i, &t, used, p.put || b.rule != before, now)
	return o
}

func (*rateKind) answerFull(t Take, now moment) (o Outcome) {
	v := level{units: t.Limit.capacity(), at: now.mono}
	v.decide(t.Limit, &t, &o.Decision)
	return o
}

// decide applies an operation to the level of a rate, and fills in the decision.
func (v *level) decide(l Limit, t *Take, d *Decision) {
	allowed := true
	switch {
	case t.Charge:
		allowed = v.charge(l, t.Cost)
	case t.Cost > 0:
		allowed, d.Wait = v.reserve(l, t.Cost, t.MaxWait)
	case t.DryCost > 0:
		allowed, d.Wait = new(*v).reserve(l, t.DryCost, t.MaxWait)
	case t.Applied > 0: // the first response was lost, and no reservation waits longer than the last
		d.Wait = min(v.reserved(l), t.MaxWait)
	default:
		v.give(l, -t.Cost)
	}
	v.answer(l, t.waitsFor(), allowed, d)
}

// preview declines a new rate of unknown age: it has to start refilling, or a client that peeks before it takes would
// wait for ever. A peek never changes the plan, though.
func (*rateKind) preview(s *shard, i int, t Take, now moment) (o Outcome, ok bool) {
	if !t.dated(now) && !t.Planned {
		return o, false
	}
	s.entries[i].afterEdit(&t, now).level.decide(t.Limit, &t, &o.Decision)
	return o, true
}

// answer fills in the decision for a check that take has allowed or denied. It writes into d, since copying a
// decision costs as much as making one.
func (v level) answer(l Limit, cost int64, allowed bool, d *Decision) {
	d.Allowed, d.Burst, d.Remaining, d.RetryAfter = allowed, l.burst, 0, 0
	if v.units > 0 {
		d.Remaining = v.units / l.d
	}
	d.ResetAfter = l.wait(l.capacity() - v.units)
	switch {
	case allowed:
	case cost > l.burst:
		d.RetryAfter = Never
	default:
		d.RetryAfter = l.wait(cost*l.d - v.units)
	}
}

// charge takes tokens even if the bucket has too few, since they were already spent. The debt of a rate ends at one full
// bucket beyond the reservations. Tokens below zero are given back. It reports whether the bucket owes nothing.
func (v *level) charge(l Limit, tokens int64) bool {
	deepest := min(v.units, -l.capacity()-l.reservable()) // the bucket may lack more by a larger limit: see decideByTime
	switch {
	case tokens < 0:
		v.give(l, -tokens)
	case tokens > 2*l.burst && (l.d == 0 || tokens > (v.units-deepest)/l.d):
		v.units = deepest
	default:
		v.units = max(v.units-tokens*l.d, deepest)
	}
	return v.units >= 0
}

// translates is true if tokens come back one by one under both limits. Then a unit is a nanosecond: see decideByTime.
func (*rateKind) translates(l, other Limit) bool { return l.n == 1 && other.n == 1 }

// decideByTime decides a check by its own rate and burst, which may differ from those of the check before. What a
// bucket lacks is the time until it is full, and that stays as it is. So the answers are those of the generic cell
// rate algorithm (GCRA), which keeps nothing but this time.
//
// Of the checks that took tokens since it was full, the bucket keeps the limit with the largest capacity. Otherwise it
// would forget what was used beyond a smaller one.
func (b *entry) decideByTime(t *Take, now moment, d *Decision) {
	r, own := b.rule.Value(), t.Limit
	b.level.flow(r.Limit, now.mono)
	before := r.capacity() - b.level.units
	left := level{own.capacity() - before, b.level.at}
	left.decide(own, t, d)
	lacks := own.capacity() - left.units
	if lacks > before && own != r.Limit && (before == 0 || own.capacity() > r.capacity()) {
		r.Limit, r.version = own, t.Version
		b.rule = unique.Make(r)
	}
	b.level.units = r.capacity() - lacks
}

func (k *rateKind) completeLedger(b entry, g ledger, now moment) ledger {
	if g.keep != 0 && g.keep <= now.clock.steady() {
		g.expire()
	}
	return k.tokenBased.completeLedger(b, g, now)
}

func (*rateKind) export(l Limit, v level, _ leases, now moment) (deficit int64, _ Leases) {
	v.flow(l, now.mono)
	return l.capacity() - v.units, ""
}

func (*rateKind) install(b entry, _ Leases, now moment) (entry, leases) {
	if b.sharesRefill() { // a journal adds later takes to the deficit alone
		b.setLedger(b.ledger(now))
	}
	return b, nil
}

func (*rateKind) follow(s *shard, i int, step Step, _ lease, now moment) bool {
	if step.Kind() == Leased {
		return false
	}
	b := &s.entries[i]
	l := b.rule.Value().Limit
	b.level.flow(l, now.mono)
	b.record(OpTake, now, func() { b.level.units = l.unitsAt(step.Deficit) })
	return true
}
