package bucket

import (
	"fmt"
	"math"
	"time"
	"unique"
)

// quotaKind is a fixed window: all tokens come back when a period ends. A token is one unit. The time in its level is
// the end of the period, in Unix nanoseconds.
type quotaKind struct{ tokenBased }

var quotaInfo = kindInfo{kind: &quotaKind{}, name: "quota", counts: tokenUnit, credits: true}

// NewQuota returns a limit of so many tokens in each period.
func NewQuota(tokens int64, p Period) (Limit, error) {
	if tokens < 1 || tokens > maxCapacity {
		return Limit{}, fmt.Errorf("%w: a quota has from 1 to %d tokens", ErrLimit, int64(maxCapacity))
	}
	return Limit{burst: tokens, d: 1, params: unique.Make(params{kind: &quotaInfo, period: p})}, nil
}

// IsQuota reports whether all tokens come back at the end of a period.
func (l Limit) IsQuota() bool { return l.kind() == &quotaInfo }

func (l Limit) period() Period { return l.params.Value().period }

// Period returns the begin and the end of the period of a quota in which a time lies.
func (l Limit) Period(t time.Time) (begin, end time.Time) {
	s := l.period().at(t.UnixNano())
	return time.Unix(0, s.begin), time.Unix(0, s.end)
}

// PeriodAt returns the id of the period of a quota in which a time lies.
func (l Limit) PeriodAt(t time.Time) PeriodID { return l.period().at(t.UnixNano()).id() }

// present returns the current period of a quota.
func (l Limit) present(now moment) span {
	p := l.period()
	return p.at(now.clock.in(p))
}

func (*quotaKind) parse(text string, _ int64, _ time.Duration, burst int64) (Limit, error) {
	p, err := parsePeriod(text)
	if err != nil {
		return Limit{}, err
	}
	return NewQuota(burst, p)
}

func (*quotaKind) format(l Limit) string { return quotaInfo.name + " " + l.period().String() }

func (*quotaKind) fillTime(l Limit, c *Clock) time.Duration {
	present := l.period().at(c.now())
	return time.Duration(present.end - present.begin)
}

// deficitBounds lets a quota keep all its usage.
func (*quotaKind) deficitBounds(Limit) (deepest, carried int64) { return maxDeficit, math.MaxInt64 }

func (*quotaKind) newLevel(l Limit, deficit int64, now moment) level {
	v := level{units: l.unitsAt(deficit)}
	v.open(l, now)
	return v
}

func (*quotaKind) refill(l Limit, v level, now moment) (_ level, ended bool) {
	end := v.at
	v.turn(l, now)
	return v, v.at > end
}

func (*quotaKind) refresh(b *cell, now moment) (turned bool) {
	end, l := b.level.at, b.rule.Value().Limit
	if l.billed() {
		b.turnBilled(now)
	} else if b.level.turn(l, now); b.level.at > end {
		b.clearLedger()
	}
	return b.level.at != end
}

// turn fills the bucket of a quota if its period is over. The period ends at v.at, in Unix nanoseconds.
func (v *level) turn(l Limit, now moment) {
	p := l.period()
	switch left := v.at - now.clock.in(p); {
	case left <= 0:
		v.units = l.capacity()
		v.open(l, now)
	case left > int64(p.length()):
		// The period began by a clock that was wrong. What was used counts in the present one.
		v.open(l, now)
	}
}

// open begins the present period of a quota.
func (v *level) open(l Limit, now moment) {
	present := l.present(now)
	v.at = present.end
	now.clock.Heard(present.begin)
}

func (*quotaKind) fullAt(l Limit, v level, now moment) int64 {
	if v.units < l.capacity() {
		return now.mono + v.at - now.clock.in(l.period())
	}
	return now.mono
}

func (*quotaKind) gauge(l Limit, now moment) gauge {
	return gauge{limit: l, expired: now.clock.in(l.period()), spentBelow: l.d, reports: l.Billing().Keep > 0}
}

func (k *quotaKind) apply(b *cell, req request, now moment) (o response, c change) {
	op, used := req.Op, b.deficit()
	k.record(b, op, now, func() {
		l, allowed := b.rule.Value().Limit, true
		switch {
		case b.misses(&req, now):
		case req.Charge:
			allowed = k.charge(l, &b.level, req.Cost)
		default:
			allowed = b.level.serve(l, &req)
		}
		k.answer(l, b.level, b.span(), req.waitsFor(), allowed, now, &o)
	})
	if op == OpRefund {
		b.credit(&req, used, now)
	}
	if op.Restores() && b.deficit() <= 0 {
		b.refill(now) // only usage holds a key in a period that an edit has laid over the previous one
	}
	c.Scope = b.tokenScope(&req, used)
	if op == OpCharge && b.redeem(&req, now) {
		c.Scope = allChanged
	}
	return o, c
}

func (k *quotaKind) answerFull(req request, now moment) (o response) {
	v := k.newLevel(req.Limit, 0, now)
	allowed := v.serve(req.Limit, &req)
	k.answer(req.Limit, v, req.Limit.period().at(v.at-1), req.waitsFor(), allowed, now, &o)
	return o
}

func (k *quotaKind) preview(b *cell, req request, now moment) (o response, ok bool) {
	edited := b.afterEdit(&req, now)
	k.answer(req.Limit, edited.level, edited.span(), req.DryCost, edited.level.serve(req.Limit, &req), now, &o)
	return o, true
}

// record is cell.record, and also keeps the time of the last take.
func (*quotaKind) record(b *cell, op Op, now moment, apply func()) {
	if b.record(op, now, apply); b.rule.Value().writer != 0 && op.Consumes() {
		b.annex().written = max(b.written(), now.clock.now())
	}
}

// charge takes tokens that were already spent, or gives them back if they are below zero. It reports whether the bucket
// owes nothing.
func (*quotaKind) charge(l Limit, v *level, tokens int64) bool {
	if tokens < 0 {
		v.give(l, -tokens)
	} else {
		v.units = l.unitsAt(add(l.capacity()-v.units, min(tokens, maxDeficit)))
	}
	return v.units >= 0
}

// answer fills in the outcome of a check that was allowed or denied.
func (*quotaKind) answer(l Limit, v level, period span, cost int64, allowed bool, now moment, o *response) {
	left := time.Duration(v.at - now.clock.in(l.period()))
	o.Used, o.Period = l.burst-v.units, period.id()
	o.Decision = Decision{Allowed: allowed, Burst: l.burst, Remaining: max(v.units, 0), ResetAfter: max(left, 0)}
	switch {
	case allowed:
	case cost > l.burst:
		o.RetryAfter = Never
	default:
		o.RetryAfter = o.ResetAfter
	}
}

// Misses reports whether the take is a refund of tokens that no longer count in the period of the quota l at now. It then
// changes nothing.
func (req *request) Misses(l Limit, now time.Time) bool {
	return req.Period != 0 && l.IsQuota() && req.missesSpan(l.period().at(now.UnixNano()))
}

func (req *request) missesSpan(present span) bool {
	if req.Op != OpRefund {
		return false
	}
	if req.Period != present.id() && req.Since > int64(req.Period) && present.has(req.Since) {
		return req.Period.endedBy(req.Since) // otherwise the edit has carried its usage into this period
	}
	return !present.has(int64(req.Period))
}

// misses reports whether an operation changes nothing in a bucket: by Misses, or because it was owed before a reset.
func (b *cell) misses(req *request, now moment) bool {
	return b.overtaken(req, now) || req.Period != 0 && req.missesSpan(b.span())
}

// credit records the part of a refund that exceeds the usage that the bucket had before it.
func (b *cell) credit(req *request, used int64, now moment) {
	if r := b.rule.Value(); r.writer != 0 && -req.Cost > used && !b.misses(req, now) {
		g := b.ledger(now)
		g.addCredit(r.writer, -req.Cost-used, now.clock.now())
		b.setLedger(g)
	}
}

// redeem refunds a charge that has just been applied, as far as a refund has overtaken it and has become a credit. It
// reports whether the bucket has changed.
func (b *cell) redeem(req *request, now moment) bool {
	r := b.rule.Value()
	if req.Age <= 0 || !b.hasLedger() || b.misses(req, now) {
		return false
	}
	g := b.ledger(now)
	units := g.Redeem(r.writer, min(req.Cost+req.Applied, b.deficit()), req.owedSince(now), now.clock.now())
	if units == 0 {
		return false
	}
	b.level.units += units
	b.setLedger(g)
	return true
}

// continues is true if a quota got another period before the period of the bucket had ended.
func (*quotaKind) continues(req request, from Limit, v level, now moment) bool {
	return from.IsQuota() && !req.Limit.sameParams(from) && req.dated(now) && req.Since < v.at
}

// outlived is true if the bucket gets another period, and the period of that edit is over.
func (*quotaKind) outlived(l, from Limit, edit int64, now moment) bool {
	return !l.sameParams(from) && edit != 0 && edit < l.present(now).begin
}

func (*quotaKind) prolongs(l, from Limit) bool {
	now, was := l.Billing(), from.Billing()
	return !l.sameParams(from) || now.Keep > was.Keep || now.AnchorDay != 0 && was.AnchorDay == 0
}

func (*quotaKind) outdate(g ledger, l, to Limit, now moment) ledger {
	switch {
	case l.sameParams(to):
	case to.IsQuota():
		g.DropBefore(to.present(now).begin)
	case to.Refills():
		g.DropBefore(math.MaxInt64)
	}
	return g
}

func (*quotaKind) ended(l Limit, v level, now moment) bool { return v.at <= now.clock.in(l.period()) }

func (k *quotaKind) export(l Limit, v level, _ leases, now moment) (deficit int64, _ Leases) {
	if k.ended(l, v, now) {
		return 0, ""
	}
	return l.capacity() - v.units, ""
}

func (k *quotaKind) followLevel(b *cell, deficit int64, now moment) {
	k.record(b, OpTake, now, func() { b.level.units = b.rule.Value().unitsAt(deficit) })
}

func (k *quotaKind) merge(b *cell, g ledger, written int64, now moment) {
	k.tokenBased.merge(b, g, written, now)
	b.annex().written = written
}
