package bucket

import (
	"fmt"
	"math"
	"slices"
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

func (*quotaKind) fillTime(l Limit) time.Duration {
	present := l.period().at(time.Now().UnixNano())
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

func (*quotaKind) refresh(s *shard, i int, now moment) (turned bool) {
	b := &s.entries[i]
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

// over also tells the clock of a period that has ended, so that it does not begin again once its bucket is dropped.
func (k *quotaKind) over(l Limit, v level, now moment) bool {
	if k.fullAt(l, v, now) > now.mono {
		return false
	}
	if v.units < l.capacity() {
		now.clock.Heard(v.at)
	}
	return true
}

func (*quotaKind) terms(l Limit, now moment) terms {
	return terms{Limit: l, expired: now.clock.in(l.period()), spentBelow: l.d, reports: l.Billing().Keep > 0}
}

func (k *quotaKind) apply(s *shard, i int, t Take, p prepared, now moment) (o Outcome) {
	b, op := &s.entries[i], t.Op()
	used := b.deficit()
	k.record(b, op, now, func() {
		l, allowed := b.rule.Value().Limit, true
		switch {
		case b.misses(&t, now):
		case t.Charge:
			allowed = k.charge(l, &b.level, t.Cost)
		default:
			allowed = b.level.serve(l, &t)
		}
		k.answer(l, b.level, b.span(), t.waitsFor(), allowed, now, &o)
	})
	if op == OpRefund {
		b.credit(&t, used, now)
	}
	if op.Restores() && b.deficit() <= 0 {
		b.refill(now) // only usage holds a key in a period that an edit has laid over the previous one
	}
	redeemed := op == OpCharge && b.redeem(&t, now)
	s.noteTokens(i, &t, used, p.put || redeemed, now)
	return o
}

func (k *quotaKind) answerFull(t Take, now moment) (o Outcome) {
	v := k.newLevel(t.Limit, 0, now)
	allowed := v.serve(t.Limit, &t)
	k.answer(t.Limit, v, t.Limit.period().at(v.at-1), t.waitsFor(), allowed, now, &o)
	return o
}

func (k *quotaKind) preview(s *shard, i int, t Take, now moment) (o Outcome, ok bool) {
	b := s.entries[i].afterEdit(&t, now)
	k.answer(t.Limit, b.level, b.span(), t.DryCost, b.level.serve(t.Limit, &t), now, &o)
	return o, true
}

// record is entry.record, and also keeps the time of the last take.
func (*quotaKind) record(b *entry, op Op, now moment, change func()) {
	if b.record(op, now, change); b.rule.Value().writer != 0 && op.Consumes() {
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
func (*quotaKind) answer(l Limit, v level, period span, cost int64, allowed bool, now moment, o *Outcome) {
	left := time.Duration(v.at - now.clock.in(l.period()))
	o.Usage = Usage{Used: l.burst - v.units, Period: period.id()}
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
func (t *Take) Misses(l Limit, now time.Time) bool {
	return t.Period != 0 && l.IsQuota() && t.missesSpan(l.period().at(now.UnixNano()))
}

func (t *Take) missesSpan(present span) bool {
	if t.Op() != OpRefund {
		return false
	}
	if t.Period != present.id() && t.Since > int64(t.Period) && present.has(t.Since) {
		return t.Period.endedBy(t.Since) // otherwise the edit has carried its usage into this period
	}
	return !present.has(int64(t.Period))
}

// misses reports whether an operation changes nothing in a bucket: by Misses, or because it was owed before a reset.
func (b *entry) misses(t *Take, now moment) bool {
	return b.overtaken(t, now) || t.Period != 0 && t.missesSpan(b.span())
}

// credit records the part of a refund that exceeds the usage that the bucket had before it.
func (b *entry) credit(t *Take, used int64, now moment) {
	if r := b.rule.Value(); r.writer != 0 && -t.Cost > used && !b.misses(t, now) {
		g := b.ledger(now)
		g.addCredit(r.writer, -t.Cost-used, now.clock.now())
		b.setLedger(g)
	}
}

// redeem refunds a charge that has just been applied, as far as a refund has overtaken it and has become a credit. It
// reports whether the bucket has changed.
func (b *entry) redeem(t *Take, now moment) bool {
	r := b.rule.Value()
	if t.Age <= 0 || !b.hasLedger() || b.misses(t, now) {
		return false
	}
	g := b.ledger(now)
	s := g.of(r.writer)
	units := min(t.Cost+t.Applied, s.credit.units-g.redeemed(s), b.deficit())
	if units <= 0 || s.credit.refunded <= max(t.owedSince(now), g.reset) {
		return false
	}
	s.credit.tally = tally{s.credit.refunded + 1, s.credit.units - units}
	g.write(r.writer, -units, now.clock.now())
	b.level.units += units
	b.setLedger(g)
	return true
}

// continues is true if a quota got another period before the period of the bucket had ended.
func (*quotaKind) continues(t Take, from Limit, v level, now moment) bool {
	return from.IsQuota() && !t.Limit.sameParams(from) && t.dated(now) && t.Since < v.at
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
		begin := to.present(now).begin
		g.shares = slices.DeleteFunc(g.shares, func(s share) bool { return s.last < begin })
	case to.Refills():
		g.shares = nil
	}
	return g
}

func (*quotaKind) remembers(b entry, now moment) bool {
	return now.clock.in(b.rule.Value().period()) < b.level.at
}

func (*quotaKind) export(l Limit, v level, _ leases, now moment) (deficit int64, _ Leases) {
	if now.clock.in(l.period()) >= v.at {
		return 0, ""
	}
	return l.capacity() - v.units, ""
}

func (*quotaKind) exportTime(v level) (end int64)       { return v.at }
func (*quotaKind) importTime(end int64, _ moment) int64 { return end }

func (k *quotaKind) follow(s *shard, i int, step Step, _ lease, now moment) bool {
	if step.Kind() == Leased {
		return false
	}
	b := &s.entries[i]
	k.record(b, OpTake, now, func() { b.level.units = b.rule.Value().unitsAt(step.Deficit) })
	return true
}

func (k *quotaKind) merge(s *shard, i int, id bucketID, g ledger, written int64, now moment) {
	k.tokenBased.merge(s, i, id, g, written, now)
	s.entries[i].annex().written = written
}
