package algo

import (
	"fmt"
	"math"
	"time"
	"unique"

	"github.com/tokenring/tokenring/bucket/internal/calendar"
	"github.com/tokenring/tokenring/bucket/internal/ledger"
)

// quotaKind is a fixed window: all tokens refill when a period ends. A token is one unit. The time in its level is
// the end of the period, in Unix nanoseconds.
type quotaKind struct{ tokenBased }

var quotaInfo = kindInfo{kind: &quotaKind{}, name: "quota", counts: tokenUnit, credits: true}

// NewQuota returns a quota: a limit that allows this number of tokens in each period.
func NewQuota(tokens int64, p calendar.Period) (Limit, error) {
	if tokens < 1 || tokens > maxCapacity {
		return Limit{}, fmt.Errorf("%w: a quota has from 1 to %d tokens", calendar.ErrLimit, int64(maxCapacity))
	}
	return Limit{burst: tokens, d: 1, params: unique.Make(params{kind: &quotaInfo, period: p})}, nil
}

// IsQuota reports whether all tokens refill at the end of a period.
func (l Limit) IsQuota() bool { return l.kind() == &quotaInfo }

// Plus returns the quota with this number of additional tokens, up to the largest capacity. Other limits are returned
// unchanged.
func (l Limit) Plus(tokens int64) Limit {
	if tokens > 0 && l.IsQuota() {
		l.burst += min(tokens, maxCapacity-l.burst)
	}
	return l
}

// Closed returns the quota without any tokens.
func (l Limit) Closed() Limit {
	l.burst = 0
	return l
}

func (l Limit) period() calendar.Period { return l.params.Value().period }

// Period returns the start and the end of the quota's period that contains t.
func (l Limit) Period(t time.Time) (begin, end time.Time) {
	s := l.period().At(t.UnixNano())
	return time.Unix(0, s.Begin), time.Unix(0, s.End)
}

// PeriodAt returns the id of the quota's period that contains t.
func (l Limit) PeriodAt(t time.Time) calendar.PeriodID { return l.period().At(t.UnixNano()).ID() }

// currentPeriod returns the current period of a quota.
func (l Limit) currentPeriod(now calendar.Moment) calendar.Span {
	p := l.period()
	return p.At(now.Clock.In(p))
}

func (*quotaKind) parse(text string, _ int64, _ time.Duration, burst int64) (Limit, error) {
	p, err := calendar.Parse(text)
	if err != nil {
		return Limit{}, err
	}
	return NewQuota(burst, p)
}

func (*quotaKind) format(l Limit) string { return quotaInfo.name + " " + l.period().String() }

func (*quotaKind) fillTime(l Limit, c *calendar.Clock) time.Duration {
	return l.period().CurrentLength(c)
}

// deficitBounds sets no practical bound, so a quota counts all usage, however far beyond the limit.
func (*quotaKind) deficitBounds(Limit) (deepest, carried int64) {
	return ledger.MaxDeficit, math.MaxInt64
}

func (*quotaKind) newLevel(l Limit, deficit int64, now calendar.Moment) Level {
	v := Level{units: l.unitsAt(deficit)}
	v.openPeriod(l, now)
	return v
}

func (*quotaKind) refill(l Limit, v Level, now calendar.Moment) (_ Level, ended bool) {
	end := v.at
	v.rollOver(l, now)
	return v, v.at > end
}

func (*quotaKind) refresh(b *Cell, now calendar.Moment) (newPeriod bool) {
	end, l := b.Level.at, b.Rule.Value().Limit
	if l.billed() {
		b.rollOverBilled(now)
	} else {
		b.Level.rollOver(l, now)
		if b.Level.at > end {
			b.clearLedger()
		}
	}
	return b.Level.at != end
}

// rollOver fills the bucket of a quota if its period is over. The period ends at v.at, in Unix nanoseconds.
func (v *Level) rollOver(l Limit, now calendar.Moment) {
	p := l.period()
	switch left := v.at - now.Clock.In(p); {
	case left <= 0:
		v.units = l.capacity()
		v.openPeriod(l, now)
	case left > int64(p.Length()):
		// The period lies in the future, so a wrong clock has begun it. Its usage moves to the current period.
		v.openPeriod(l, now)
	}
}

// openPeriod begins the current period of a quota.
func (v *Level) openPeriod(l Limit, now calendar.Moment) {
	current := l.currentPeriod(now)
	v.at = current.End
	now.Clock.Observe(current.Begin)
}

func (*quotaKind) fullAt(l Limit, v Level, now calendar.Moment) int64 {
	if v.units < l.capacity() {
		return now.Mono + v.at - now.Clock.In(l.period())
	}
	return now.Mono
}

func (*quotaKind) gauge(l Limit, now calendar.Moment) Gauge {
	return Gauge{limit: l, expired: now.Clock.In(l.period()), exhaustedBelow: l.d, reports: l.Billing().Keep > 0}
}

func (k *quotaKind) apply(b *Cell, req Request, now calendar.Moment) (o Response, c Change) {
	if req.Age > 0 && b.applyToEndedPeriod(&req, now) {
		l, v, span := b.inPeriod(&req)
		k.respond(l, v, span, 1, !req.Charge || v.units >= 0, now.Clock.In(l.period()), &o)
		return o, Change{Scope: AllChanged}
	}
	op := req.Op
	used := b.Deficit()
	wall := now.Clock.UnixNano()
	k.record(b, op, now, wall, func() {
		l, v, span := b.inPeriod(&req)
		allowed, before := true, v.units
		switch {
		case b.ignores(&req, now):
		case req.Charge:
			allowed = k.charge(l, &v, req.Cost)
		default:
			allowed = v.takeOrDryRun(l, &req)
		}
		b.Level.units += v.units - before
		k.respond(l, v, span, req.retryCost(), allowed, now.Clock.InAt(l.period(), wall), &o)
	})
	if op == OpRefund {
		b.credit(&req, used, now)
	}
	if op.Restores() && b.Deficit() <= 0 {
		b.refill(now) // after an edit, the key may be in an old period; without usage it moves to the current one
	}
	c.Scope = b.tokenScope(&req, used)
	if op == OpCharge && b.redeem(&req, now) {
		c.Scope, o.Redeemed = AllChanged, true
	}
	return o, c
}

func (k *quotaKind) decideFull(req Request, now calendar.Moment) (o Response) {
	v := k.newLevel(req.Limit, 0, now)
	allowed := v.takeOrDryRun(req.Limit, &req)
	k.respond(req.Limit, v, req.Limit.period().At(v.at-1), req.retryCost(), allowed, now.Clock.In(req.Limit.period()), &o)
	return o
}

func (k *quotaKind) preview(b *Cell, req Request, now calendar.Moment) (o Response, ok bool) {
	edited := b.afterEdit(&req, now)
	l, v, span := edited.inPeriod(&req)
	k.respond(l, v, span, req.DryCost, v.takeOrDryRun(l, &req), now.Clock.In(l.period()), &o)
	return o, true
}

// record is Cell.record, and also keeps the time of the last take. Wall is the time of this operation, in Unix nanoseconds.
func (*quotaKind) record(b *Cell, op Op, now calendar.Moment, wall int64, apply func()) {
	b.record(op, now, apply)
	if b.Rule.Value().Writer != 0 && op.Consumes() {
		b.ensureExt().written = max(b.written(), wall)
	}
}

// charge takes tokens that were already spent, or refunds a negative number. It reports whether the usage is within the quota.
func (*quotaKind) charge(l Limit, v *Level, tokens int64) bool {
	if tokens < 0 {
		v.refund(l, -tokens)
	} else {
		v.units = l.unitsAt(ledger.Add(l.capacity()-v.units, min(tokens, ledger.MaxDeficit)))
	}
	return v.units >= 0
}

// respond fills in the response for a check that was allowed or denied. At is the current time, as Clock.In returns it.
func (*quotaKind) respond(l Limit, v Level, period calendar.Span, cost int64, allowed bool, at int64, o *Response) {
	left := time.Duration(v.at - at)
	o.Used = l.burst - v.units
	o.Period = period.ID()
	o.End = v.at
	o.Decision = Decision{Allowed: allowed, Burst: l.burst, Remaining: max(v.units, 0), ResetAfter: max(left, 0)}
	switch {
	case allowed:
	case cost > l.burst:
		o.RetryAfter = Never
	default:
		o.RetryAfter = o.ResetAfter
	}
}

// Misses reports whether the request is a refund of tokens that do not count in the period of quota l at time now,
// usually because they were taken in an earlier period. Such a refund changes nothing.
func (req *Request) Misses(l Limit, now time.Time) bool {
	return req.Period != 0 && l.IsQuota() && req.missesSpan(l.period().At(now.UnixNano()))
}

// missesSpan reports whether the request refunds tokens that do not count in the period current.
func (req *Request) missesSpan(current calendar.Span) bool {
	if req.Op != OpRefund {
		return false
	}
	if req.Period != current.ID() && req.Since > int64(req.Period) && current.Has(req.Since) {
		// The limit was edited since the refunded period began. Unless that period was over by then, its usage moved to this one.
		return req.Period.EndedBy(req.Since)
	}
	return !current.Has(int64(req.Period))
}

// ignores reports whether an operation must change nothing: it refunds tokens of another period, or was delivered late
// and predates a reset.
func (b *Cell) ignores(req *Request, now calendar.Moment) bool {
	return b.predatesReset(req, now) || req.Period != 0 && req.missesSpan(b.span())
}

// credit records the part of a refund that exceeds the bucket's usage, to offset usage that arrives later. Used is the
// usage before the refund.
func (b *Cell) credit(req *Request, used int64, now calendar.Moment) {
	if r := b.Rule.Value(); r.Writer != 0 && -req.Cost > used && !b.ignores(req, now) {
		g := b.ledger(now)
		g.AddCredit(r.Writer, -req.Cost-used, now.Clock.UnixNano())
		b.setLedger(g)
	}
}

// HasCredit reports whether refunds have exceeded the bucket's usage, and later charges have not yet used up the
// difference.
func (b *Cell) HasCredit() bool { return b.hasLedger() && b.ext.ledger.HasCredit() }

// redeem cancels a late charge that has just been applied, if its refund has arrived first and was kept as a credit. It
// reports whether the bucket has changed.
func (b *Cell) redeem(req *Request, now calendar.Moment) bool {
	r := b.Rule.Value()
	if req.Age <= 0 || !b.hasLedger() || b.ignores(req, now) {
		return false
	}
	g := b.ledger(now)
	units := g.Redeem(r.Writer, min(req.Cost+req.Applied, b.Deficit()), req.issuedAt(now)-int64(req.ageSlack()), now.Clock.UnixNano())
	if units == 0 {
		return false
	}
	b.Level.units += units
	b.setLedger(g)
	return true
}

// continues is true if an edit changed the quota's period before the bucket's own period had ended.
func (*quotaKind) continues(req Request, from Limit, v Level, now calendar.Moment) bool {
	return from.IsQuota() && !req.Limit.sameParams(from) && req.hasEditTime(now) && req.Since < v.at
}

// usageExpired is true if an edit changed the quota's period, and the new period that contains the edit has ended.
func (*quotaKind) usageExpired(l, from Limit, edit int64, now calendar.Moment) bool {
	return !l.sameParams(from) && edit != 0 && edit < l.currentPeriod(now).Begin
}

func (*quotaKind) prolongs(l, from Limit) bool {
	now, was := l.Billing(), from.Billing()
	getsBillingDay := now.AnchorDay != 0 && was.AnchorDay == 0
	return !l.sameParams(from) || now.Keep > was.Keep || getsBillingDay
}

func (*quotaKind) dropOutdated(g ledger.Ledger, l, to Limit, now calendar.Moment) ledger.Ledger {
	switch {
	case l.sameParams(to):
	case to.IsQuota():
		g.DropBefore(to.currentPeriod(now).Begin)
	case to.Refills():
		g.DropBefore(math.MaxInt64)
	}
	return g
}

func (*quotaKind) align(l Limit, end int64) int64 { return l.period().Align(end) }

func (*quotaKind) ended(l Limit, v Level, now calendar.Moment) bool {
	return v.at <= now.Clock.In(l.period())
}

func (k *quotaKind) export(l Limit, v Level, _ ledger.Leases, now calendar.Moment) (deficit int64, _ ledger.LeaseText) {
	if k.ended(l, v, now) {
		now.Clock.Observe(v.at) // record that the period has ended, or a later owner whose clock is behind would begin it again
		return 0, ""
	}
	return l.capacity() - v.units, ""
}

func (k *quotaKind) followLevel(b *Cell, deficit int64, now calendar.Moment) {
	k.record(b, OpTake, now, now.Clock.UnixNano(), func() { b.Level.units = b.Rule.Value().unitsAt(deficit) })
}

func (k *quotaKind) merge(b *Cell, g ledger.Ledger, written int64, now calendar.Moment) {
	k.tokenBased.merge(b, g, written, now)
	b.ensureExt().written = written
}
