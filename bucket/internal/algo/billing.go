package algo

import (
	"fmt"
	"math"
	"time"
	"unique"

	"github.com/tokenring/tokenring/bucket/internal/calendar"
	"github.com/tokenring/tokenring/bucket/internal/ledger"
)

// A quota with Billing keeps its previous period in the same bucket, as its History. A second bucket for each period would
// double the memory and the replication of every take. Instead, an ended period stays in the level until an operation
// closes it, and until then the bucket is exported and read as if it had been closed.
//
// The billing day, on which a monthly period begins, can differ in each take. A period with usage keeps the day that it began
// with. The next period ends on the new day, but lasts at least a month, or each change would bring an early refill. A longer
// period gets proportionally more tokens. These prorated tokens are not stored, but added for each decision.

// Billing has the options of a quota whose usage is invoiced. It is not part of [Limit.Kind], so older releases read
// such a bucket as a plain quota.
type Billing struct {
	AnchorDay int           // day on which monthly periods begin (in a shorter month, its last day); 0 for calendar months
	Keep      time.Duration // how long a period's usage stays readable after the period has ended
}

// MaxAnchorDay is the highest billing day.
const MaxAnchorDay = 31

// Billing returns the options of a quota. Other limits have none.
func (l Limit) Billing() Billing {
	if !l.IsQuota() {
		return Billing{}
	}
	p := l.params.Value()
	return Billing{p.period.Day(), p.duration}
}

// Monthly reports whether the limit is a quota that can have a billing day.
func (l Limit) Monthly() bool { return l.IsQuota() && l.period().Monthly() }

// WithBilling returns the limit with these options. An error wraps ErrLimit.
func (l Limit) WithBilling(b Billing) (Limit, error) {
	switch {
	case b == l.Billing():
		return l, nil
	case !l.IsQuota() || b.Keep < 0 || b.Keep > calendar.MaxPeriod:
		return Limit{}, fmt.Errorf("%w: only a quota keeps its usage, for up to 100 years", calendar.ErrLimit)
	case b.AnchorDay != 0 && (!l.Monthly() || b.AnchorDay < 0 || b.AnchorDay > MaxAnchorDay):
		return Limit{}, fmt.Errorf("%w: only a monthly quota has a billing day, from 1 to %d", calendar.ErrLimit, MaxAnchorDay)
	}
	p := l.params.Value()
	p.period, p.duration = p.period.OnDay(b.AnchorDay), b.Keep
	l.params = unique.Make(p)
	return l, nil
}

// billed reports whether buckets of the limit keep their previous period.
func (l Limit) billed() bool { return l.Billing() != Billing{} }

// Preserves reports whether a bucket keeps all its billed usage when its limit changes from billed to l.
func (l Limit) Preserves(billed Limit) bool {
	return l.params == billed.params || l.IsQuota() && l.sameParams(billed) && l.Billing().Keep >= billed.Billing().Keep
}

// writerIn returns the id under which the owner w counts usage in the period s. A monthly quota with Billing uses a
// separate id for each period, so that a merge can tell which period a counter belongs to: see billing_join.go.
func (l Limit) writerIn(s calendar.Span, w ledger.Writer) ledger.Writer {
	if l.billed() && l.Monthly() {
		return w.Since(s.Begin)
	}
	return w
}

// writerAlias returns the id under which the owner w counts usage in a bucket that has just been refilled: see writerIn. If all
// usage in the period is w's, the bucket keeps its id, since a second id would force it to store a list of counters.
func (b *Cell) writerAlias(w ledger.Writer) ledger.Writer {
	switch r := b.Rule.Value(); {
	case !r.IsQuota():
		return w
	case b.Deficit() > 0 && !b.hasLedger() && r.Writer.IsNameOf(w):
		return r.Writer
	default:
		return r.writerIn(b.span(), w)
	}
}

// onDayOf returns l with the billing day of other, so that a period begun under other keeps its dates. Both limits must
// have the same kind of period.
func (l Limit) onDayOf(other Limit) Limit {
	b := l.Billing()
	if day := other.Billing().AnchorDay; day != 0 || b.AnchorDay != 0 {
		b.AnchorDay = max(day, 1)
	}
	l, _ = l.WithBilling(b) // cannot fail, since one of the two has a valid day
	return l
}

// A PeriodUsage is a period with its usage in tokens. The History of a quota begins with one.
type PeriodUsage struct {
	calendar.Span
	Used int64
}

// endedByWrongClock reports whether a closed period ends well after the time t, so that a wrong clock must have closed
// it.
func (p PeriodUsage) endedByWrongClock(t int64) bool { return p.End-t > int64(maxClockSkew) }

// decodePeriod decodes the History of a quota into the closed period and that period's encoded ledger.
func decodePeriod(h History) (p PeriodUsage, rest ledger.Text, ok bool) {
	if h == "" {
		return PeriodUsage{}, "", false
	}
	r := ledger.Reader{Rest: ledger.Text(h)}
	p = PeriodUsage{calendar.Span{Begin: r.Time(), End: r.Time()}, r.Within(0, ledger.MaxDeficit)}
	return p, r.Rest, !r.Bad
}

// closedPeriod returns the period that is stored in the bucket's history, or the zero value.
func (b *Cell) closedPeriod() PeriodUsage {
	p, _, _ := decodePeriod(b.history())
	return p
}

// historyOf encodes a closed period and its ledger.
func historyOf(s calendar.Span, g ledger.Ledger) History {
	g.Bound()
	return History(ledger.AppendNumbers(nil, s.Begin, s.End, max(g.Sum(), 0))) + History(g.Encode())
}

// span returns the quota period that the bucket's token count belongs to. The period may have ended.
func (b *Cell) span() calendar.Span {
	p := b.Rule.Value().period()
	if p.Day() == 0 {
		return p.At(b.Level.at - 1)
	}
	return p.Joined(b.closedPeriod().Span, p.Around(b.Level.at-1))
}

// prorated returns the extra tokens of a period that a change of the billing day has made longer than any month. Grant is the
// part of the quota that was granted to the key as a bonus, and is not prorated.
func (l Limit) prorated(s calendar.Span, grant int64) int64 {
	const day, year = int64(24 * time.Hour), 365
	days := (s.End - s.Begin + day/2) / day
	if days <= MaxAnchorDay || l.period().Day() == 0 {
		return 0
	}
	monthly, share := max(l.burst-grant, 0), 12*days-year // in 365ths
	return min(monthly/year*share+(monthly%year*share+year-1)/year, maxCapacity-l.burst)
}

// QuotaIn returns the tokens that a quota has in a period. Grant is the part of its burst that a grant has added.
func (l Limit) QuotaIn(s calendar.Span, grant int64) int64 { return l.burst + l.prorated(s, grant) }

// inPeriod returns a quota's limit, token count and period. If a change of the billing day has lengthened the period,
// the limit and the count include its extra (prorated) tokens.
func (b *Cell) inPeriod(req *Request) (l Limit, v Level, s calendar.Span) {
	l = b.Rule.Value().Limit
	v = b.Level
	s = b.span()
	extra := l.prorated(s, req.Tier.Grant)
	l.burst, v.units = l.burst+extra, v.units+extra
	return l, v, s
}

// levelUsage returns the period that the bucket's token count belongs to, with its usage. The period may have ended.
func (b *Cell) levelUsage() PeriodUsage {
	return PeriodUsage{calendar.Span{Begin: b.span().Begin, End: b.Level.at}, b.Deficit()}
}

// closePeriod ends the bucket's current period: it stores h as the history, and refills the quota.
func (b *Cell) closePeriod(h History) {
	b.setHistory(h)
	b.clearLedger()
	b.Level.units = b.Rule.Value().capacity()
}

// closedHistory returns the history that the bucket will have once its current period is closed.
func (b *Cell) closedHistory(now calendar.Moment) History {
	if b.Deficit() <= 0 && !b.hasLedger() {
		return b.history()
	}
	s := b.levelUsage().Span
	if b.closedPeriod().End != s.End {
		return historyOf(s, b.ledger(now))
	}
	return joinPeriods(b.history(), historyOf(s, b.ledger(now)))
}

// maxClockSkew is how far another node's clock can be ahead without counting as wrong. Usage in a period that such a
// node has begun early stays there. If it were moved to the period before, a merge would count it in both.
const maxClockSkew = 30 * time.Second

// beganByWrongClock reports whether the bucket's period starts well after the time t, so that a wrong clock must have
// begun it.
func (b *Cell) beganByWrongClock(t int64) bool {
	length := b.Rule.Value().period().Length()
	return b.Level.at-t > int64(length+min(length, maxClockSkew))
}

// rollOverBilled is Level.rollOver for a quota with Billing, which keeps the ended period as its history. It reads the
// clock only once, or a period could end between two readings without being closed.
func (b *Cell) rollOverBilled(now calendar.Moment) {
	p := b.Rule.Value().period()
	t := now.Clock.In(p)
	if b.Level.at <= t {
		b.closePeriod(b.closedHistory(now))
	}
	if b.Deficit() <= 0 || b.beganByWrongClock(t) {
		s := p.Following(b.closedPeriod().Span, t)
		b.Level.at = s.End
		now.Clock.Observe(min(s.Begin, t))
	}
}

// applyToEndedPeriod applies a charge or refund that is delivered late to the ended period in which it was made. It returns
// false if it was made in the current period, or if the quota keeps no usage.
func (b *Cell) applyToEndedPeriod(req *Request, now calendar.Moment) bool {
	l := b.Rule.Value().Limit
	made := req.issuedAt(now)
	begin := b.span().Begin
	changesUsage := req.Op == OpCharge || req.Op == OpRefund
	if !l.KeepsUsage() || made >= begin || !changesUsage {
		return false
	}
	p, text, _ := decodePeriod(b.history())
	if made >= p.End {
		p.Span, text = l.period().At(begin-1), ""
	}
	g, _ := text.Decode() // cannot fail: historyOf has encoded it
	// An operation from before the previous period is dropped, since no report shows its period.
	counts := p.Has(made) && made >= g.ResetAt
	refundsOtherPeriod := req.Period != 0 && req.missesSpan(p.Span)
	if req.Cost != 0 && counts && !refundsOtherPeriod {
		g.Write(l.writerIn(p.Span, req.Writer), req.Cost, made)
		b.setHistory(historyOf(p.Span, g))
	}
	return true
}

// lastPeriod returns the latest period that has usage and has ended by the time t.
func (b *Cell) lastPeriod(t int64) PeriodUsage {
	if b.Level.at <= t && (b.Deficit() > 0 || b.hasLedger()) {
		return b.levelUsage()
	}
	return b.closedPeriod()
}

// previous returns the period before the one that contains t. Ok is false if it was unused, or ended at least keep ago.
func (b *Cell) previous(t int64, keep time.Duration) (_ PeriodUsage, ok bool) {
	last, p := b.lastPeriod(t), b.Rule.Value().period()
	if last.Used <= 0 || t-last.End >= int64(keep) {
		return PeriodUsage{}, false
	}
	return last, p.Following(last.Span, t).Follows(last.Span)
}

// Usage returns the current or the previous period with its usage, if it has any. The previous period is available for
// the time keep after its end.
//
// A period that lies in the future, because a wrong clock began it, is neither current nor previous. The next take moves
// its usage to the current period. Reports and the sweep do not, since it may be the present clock that is wrong.
func (b *Cell) Usage(previous bool, keep time.Duration, now calendar.Moment) (_ PeriodUsage, ok bool) {
	l := b.Rule.Value().Limit
	if !l.IsQuota() {
		return PeriodUsage{}, false
	}
	t := now.Clock.In(l.period())
	if previous {
		p, ok := b.previous(t, keep)
		return p, ok && !p.endedByWrongClock(t)
	}
	// A period that starts in the future usually comes from a wrong clock, and is not reported. It is valid, though, if
	// it directly follows the previous period, as after an edit of the time zone.
	isMisdated := b.beganByWrongClock(t) && l.period().Following(b.closedPeriod().Span, t).End < b.Level.at
	if b.Level.at > t && b.Deficit() > 0 && !isMisdated {
		return b.levelUsage(), true
	}
	if p := b.closedPeriod(); p.Used > 0 && p.Has(t) && p.endedByWrongClock(t) {
		return p, true
	}
	return PeriodUsage{}, false
}

// UsedPeriods yields the periods for which a quota has usage.
func (b *Cell) UsedPeriods(yield func(calendar.Span) bool) {
	if !b.Rule.Value().IsQuota() {
		return
	}
	if b.Deficit() > 0 && !yield(b.levelUsage().Span) {
		return
	}
	if p := b.closedPeriod(); p.Used > 0 {
		yield(p.Span)
	}
}

// acceptsOlderVersion reports whether the bucket switches to the request's quota although that has a lower version. A
// bucket that only stores its previous period does so, as a new bucket would. This matches the Redis store, whose
// buckets outlive a full cluster restart, after which version numbers start again.
func (b *Cell) acceptsOlderVersion(req *Request, now calendar.Moment) bool {
	if req.Version >= b.Rule.Value().Version {
		return false
	}
	l := b.Rule.Value().Limit
	if !l.billed() || !req.Limit.IsQuota() || b.Locked(now) {
		return false
	}
	unused := b.Deficit() <= 0
	return unused || b.Level.at <= now.Clock.In(l.period()) // no usage, or only in a period that has ended
}

// endInZoneOf returns when the bucket's used period ends under a limit with another time zone. The key stays in the
// same period, such as March, even if that zone is already in the next one, or still in the previous one.
func (b *Cell) endInZoneOf(l Limit, now calendar.Moment) (end int64, ok bool) {
	from := b.Rule.Value().Limit
	periodsDiffer := l.billed() && from.billed() && !l.sameParams(from)
	if !periodsDiffer || b.Deficit() <= 0 {
		return 0, false
	}
	sameDay := max(l.period().Day(), 1) == max(from.period().Day(), 1)
	if !sameDay {
		return 0, false
	}
	s, ok := l.period().Counterpart(b.levelUsage().Span)
	if !ok || s.End <= b.closedPeriod().End {
		return s.End, false
	}
	current := l.period().Following(b.closedPeriod().Span, now.Clock.In(l.period()))
	return s.End, s.End <= current.End
}

// moveToZoneOf moves the bucket's period to the time zone of l, if this copy of the bucket has missed an edit of the zone.
func (b *Cell) moveToZoneOf(l Limit, now calendar.Moment) {
	if end, ok := b.endInZoneOf(l, now); ok {
		r := b.Rule.Value()
		r.params = l.params
		b.Rule, b.Level.at = unique.Make(r), end
		b.refill(now)
	}
}

// inherit carries the previous period over an edit of a quota, and closes the current one if it has ended.
func (*quotaKind) inherit(b Cell, c conversion, req Request, now calendar.Moment) conversion {
	from := b.Rule.Value().Limit
	end, rezoned := b.endInZoneOf(c.limit, now)
	c.history = b.history()
	switch {
	case !c.limit.billed() && !from.billed():
	case c.ended:
		c.history = b.closedHistory(now)
		c.after.openPeriod(c.limit, now)
	case b.Deficit() <= 0:
		c.after.openPeriod(c.limit, now) // an unused period does not keep its billing day
	case rezoned:
		c.after, c.fresh = Level{c.limit.unitsAt(b.Deficit()), end}, false
	case c.fresh: // the period into which an edit has carried the usage is over
		// Keep that period only if it contains the edit or is the previous one. Reports show no period in between, and the
		// Redis store could not determine its dates.
		s := c.limit.period().At(max(req.Since, b.written()))
		if c.limit.billed() && (s.Has(req.Since) || s.End >= c.limit.currentPeriod(now).Begin) {
			c.history = historyOf(s, b.ledger(now))
		}
	case c.limit.sameParams(from):
		c.limit = c.limit.onDayOf(from)
		// When a quota gets a billing day, its current month could be extended back to the end of the stored previous period. But
		// reports identify a used month by its start. So drop that previous period, which no report shows any more.
		getsBillingDay := from.period().Day() == 0 && c.limit.period().Day() != 0
		if getsBillingDay && c.limit.period().Joined(b.closedPeriod().Span, b.span()) != b.span() {
			c.history = ""
		}
	}
	return c
}

// retains reports whether a full bucket must be kept for its previous period: reports can still read that period, a
// merge could undo its refund or reset, or it determines when the next period ends.
func (*quotaKind) retains(b Cell, now calendar.Moment) (needed bool, reported int64) {
	l := b.Rule.Value().Limit
	if !l.billed() {
		return false, 0
	}
	t, billing := now.Clock.In(l.period()), l.Billing()
	if previous, ok := b.previous(t, billing.Keep); ok {
		return true, previous.Used
	}
	last := b.lastPeriod(t)
	// Keep a period whose usage was refunded or reset, or a merge with an older copy would bring the usage back.
	kept := t-last.End < int64(min(billing.Keep, l.period().Length())) && last.Used <= 0
	datesNextPeriod := billing.AnchorDay != 0 && t-last.End < calendar.LongestMonth
	return kept || datesNextPeriod, 0
}

// postponesEdit is true if a billed period has ended but has not been moved to the history yet. A peek must not move it:
// an edit of the limit that the bucket has yet to see could then no longer carry that usage over.
func (k *quotaKind) postponesEdit(b *Cell, _ bool, now calendar.Moment) bool {
	l := b.Rule.Value().Limit
	return l.billed() && k.ended(l, b.Level, now)
}

func (k *quotaKind) exportHistory(b Cell, deficit int64, now calendar.Moment) History {
	if l := b.Rule.Value().Limit; deficit == 0 && l.billed() && k.ended(l, b.Level, now) {
		return b.closedHistory(now)
	}
	return b.history()
}

func (*quotaKind) validHistory(h History) bool {
	p, rest, ok := decodePeriod(h)
	return ok && 0 <= p.Begin && p.Begin < p.End && p.End < math.MaxInt64 && rest.Valid()
}

// PreferBilled prepares the merge of two versions of a bucket, so that one from a node with other limits does not erase the
// billed usage of the other. current returns the limit that a version would get with its next check.
func (b *Cell) PreferBilled(other *Cell, current func(*Cell) Limit, now calendar.Moment) {
	newer, older := b, other
	if other.hasNewerLimit(b) {
		newer, older = other, b
	}
	n, o := newer.Rule.Value(), older.Rule.Value()
	if n.params == o.params || (!n.KeepsUsage() && !o.KeepsUsage()) {
		return
	}
	switch inForce := current(newer); {
	case !inForce.KeepsUsage() || n.Preserves(inForce):
	case o.KeepsUsage() && (inForce.Preserves(o.Limit) || o.Preserves(inForce)): // keep_usage may have been raised or shortened since
		newer.adoptBilledQuota(older, now)
		return
	}
	if n.KeepsUsage() && !o.IsQuota() && current(older).KeepsUsage() {
		older.adoptBilledQuota(newer, now) // what a rate has yet to refill is no usage to bill
	}
	if n.KeepsUsage() && o.IsQuota() && !n.samePeriodLength(o.Limit) {
		older.setHistory("") // a period of the old length may end later than the billed one, and would win the merge
	}
}

// dropIfOtherQuota returns h, or "" if its period does not have the length of the billed quota l while that of other does. Such
// a history is left over from an earlier limit, and must not replace the billed period in a merge.
func (l Limit) dropIfOtherQuota(h, other History) History {
	if l.KeepsUsage() && !l.hasPeriodOf(h) && l.hasPeriodOf(other) {
		return ""
	}
	return h
}

// hasPeriodOf reports whether the period of a history is about as long as those of the quota.
func (l Limit) hasPeriodOf(h History) bool {
	past, _, _ := decodePeriod(h)
	length, usual := past.End-past.Begin, int64(l.period().OnDay(0).Length())
	slack := usual / 6 // for February and daylight saving time
	longest := usual + slack
	if l.Monthly() { // after a change of the billing day, one period can last up to two months
		longest += usual
	}
	return usual-slack <= length && length <= longest
}

// samePeriodLength reports whether two quotas have periods of the same length, in any time zone.
func (l Limit) samePeriodLength(other Limit) bool {
	return l.period().OnDay(0).Length() == other.period().OnDay(0).Length()
}

// adoptBilledQuota switches b to the limit of to, another version of the same bucket. It discards b's usage unless both limits
// are quotas with the same period length.
func (b *Cell) adoptBilledQuota(to *Cell, now calendar.Moment) {
	r, billed := b.Rule.Value(), to.Rule.Value()
	if r.IsQuota() && r.samePeriodLength(billed.Limit) {
		b.adopt(&Request{Limit: billed.Limit, Version: r.Version}, now)
		return
	}
	b.setLists(nil, nil)
	b.clearLedger()
	b.setHistory("")
	billed.Version = r.Version
	b.Rule = unique.Make(billed)
	b.Fill(now)
}
