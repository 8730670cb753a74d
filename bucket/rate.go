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

func (*rateKind) format(Limit) string                      { return "" }
func (*rateKind) refills(l Limit) bool                     { return l.n > 0 }
func (*rateKind) fillTime(l Limit, _ *Clock) time.Duration { return l.wait(l.capacity()) }

func (*rateKind) refill(l Limit, v level, now moment) (_ level, ended bool) {
	v.flow(l, now.mono)
	return v, false
}

func (*rateKind) refresh(b *cell, now moment) (turned bool) {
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

func (*rateKind) gauge(l Limit, _ moment) gauge {
	return gauge{limit: l, expired: math.MinInt64, spentBelow: l.d}
}

// IsPlain reports whether TakePlain may stand in for Apply: the bucket is a rate whose limit and ledger stay as they are.
func (b *cell) IsPlain(l *Limit, version uint64, w Writer) bool {
	// Copying the whole rule would take longer than deciding.
	return b.rule.Value().Limit == *l && l.params == noParams && version <= b.rule.Value().version && b.rule.Value().writer == w &&
		(b.more == nil || b.more.ledger == "" && b.more.rare == nil)
}

// TakePlain is the fast path for a take, a charge or a peek, which needs neither a request nor the kind interface. It reports
// whether the level has changed.
func (b *cell) TakePlain(cost int64, charge bool, mono int64, d *Decision) (changed bool) {
	l := b.rule.Value().Limit
	b.level.flow(l, mono)
	if charge {
		allowed := b.level.charge(l, cost)
		b.level.answer(l, 1, allowed, d)
		return true
	}
	allowed := b.level.take(l, cost)
	b.level.answer(l, cost, allowed, d)
	return allowed && cost != 0
}

func (*rateKind) apply(b *cell, req request, now moment) (o response, c change) {
	used := b.deficit()
	// While reservations wait, a refund would give the start time of the last one to a second caller.
	void := b.overtaken(&req, now) || req.Op == OpRefund && b.level.reserved(b.rule.Value().Limit) > 0
	b.record(req.Op, now, func() {
		switch l := b.rule.Value().Limit; {
		case req.translated:
			b.decideByTime(&req, now, &o.Decision)
		case void:
			b.level.answer(l, req.waitsFor(), true, &o.Decision)
		default:
			b.level.decide(l, &req, &o.Decision)
		}
	})
	c.Scope = b.tokenScope(&req, used)
	if b.hasHistory() && (b.deficit() != used || req.Op.Restores() && !void) {
		b.followExcess(&req, b.deficit()-used, now)
		c.Scope = allChanged
	}
	return o, c
}

func (*rateKind) answerFull(req request, now moment) (o response) {
	v := level{units: req.Limit.capacity(), at: now.mono}
	v.decide(req.Limit, &req, &o.Decision)
	return o
}

// decide applies an operation to the level of a rate, and fills in the decision.
func (v *level) decide(l Limit, req *request, d *Decision) {
	allowed := true
	switch {
	case req.Charge:
		allowed = v.charge(l, req.Cost)
	case req.Op == OpTake:
		allowed, d.Wait = v.reserve(l, req.Cost, req.MaxWait)
	case req.DryCost > 0:
		allowed, d.Wait = new(*v).reserve(l, req.DryCost, req.MaxWait)
	case req.Applied > 0: // the first response was lost, and no reservation waits longer than the last
		d.Wait = min(v.reserved(l), req.MaxWait)
	default:
		v.give(l, -req.Cost)
	}
	v.answer(l, req.waitsFor(), allowed, d)
}

// preview declines a new rate of unknown age: it has to start refilling, or a client that peeks before it takes would
// wait for ever. A peek never changes the plan, though.
func (*rateKind) preview(b *cell, req request, now moment) (o response, ok bool) {
	if !req.dated(now) && !req.Planned {
		return o, false
	}
	edited := b.afterEdit(&req, now)
	edited.level.decide(req.Limit, &req, &o.Decision)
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
func (b *cell) decideByTime(req *request, now moment, d *Decision) {
	r, own := b.rule.Value(), req.Limit
	b.level.flow(r.Limit, now.mono)
	before := r.capacity() - b.level.units
	left := level{own.capacity() - before, b.level.at}
	left.decide(own, req, d)
	lacks := own.capacity() - left.units
	if lacks > before && own != r.Limit && (before == 0 || own.capacity() > r.capacity()) {
		r.Limit, r.version = own, req.Version
		b.rule = unique.Make(r)
	}
	b.level.units = r.capacity() - lacks
}

func (k *rateKind) completeLedger(b cell, g ledger, now moment) ledger {
	if g.keep != 0 && g.keep <= now.clock.steady() {
		g.expire()
	}
	return k.tokenBased.completeLedger(b, g, now)
}

func (*rateKind) export(l Limit, v level, _ leases, now moment) (deficit int64, _ Leases) {
	v.flow(l, now.mono)
	return l.capacity() - v.units, ""
}

func (*rateKind) install(b cell, _ Leases, now moment) cell {
	if b.sharesRefill() { // a journal adds later takes to the deficit alone
		b.setLedger(b.ledger(now))
	}
	return b
}

func (*rateKind) followLevel(b *cell, deficit int64, now moment) {
	l := b.rule.Value().Limit
	b.level.flow(l, now.mono)
	b.record(OpTake, now, func() { b.level.units = l.unitsAt(deficit) })
}
