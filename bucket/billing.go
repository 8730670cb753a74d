package bucket

import (
	"fmt"
	"math"
	"time"
	"unique"
)

// A quota with Billing keeps its previous period in the same bucket, as its History. A second bucket for each period would
// double the memory and the replication of every take. Instead, an ended period stays in the level until an operation
// closes it, and until then the bucket is exported and read as if it had been closed.
//
// A billing day can differ in each take. A period with usage keeps the day that it began with. The next period ends on the
// new day, but not before a month has passed since the previous one ended, or each change would bring an early refill.

// Billing has the options of a quota that is sold. It is not part of [Limit.Kind], so older releases read such a bucket as
// a plain quota.
type Billing struct {
	AnchorDay int           // on which monthly periods begin, or the last day of a shorter month; 0 for calendar months
	Keep      time.Duration // after the end of a period, for which its usage can be read
}

// MaxAnchorDay is the highest billing day.
const MaxAnchorDay = 31

// Billing returns the options of a quota. Other limits have none.
func (l Limit) Billing() Billing {
	if !l.IsQuota() {
		return Billing{}
	}
	p := l.params.Value()
	return Billing{int(p.period.day), p.duration}
}

// Monthly reports whether the limit is a quota that can have a billing day.
func (l Limit) Monthly() bool { return l.IsQuota() && l.period().unit == "month" }

// WithBilling returns the limit with these options. An error wraps ErrLimit.
func (l Limit) WithBilling(b Billing) (Limit, error) {
	switch {
	case b == l.Billing():
		return l, nil
	case !l.IsQuota() || b.Keep < 0 || b.Keep > maxPeriod:
		return Limit{}, fmt.Errorf("%w: only a quota keeps its usage, for up to 100 years", ErrLimit)
	case b.AnchorDay != 0 && (!l.Monthly() || b.AnchorDay < 0 || b.AnchorDay > MaxAnchorDay):
		return Limit{}, fmt.Errorf("%w: only a monthly quota has a billing day, from 1 to %d", ErrLimit, MaxAnchorDay)
	}
	p := l.params.Value()
	p.period.day, p.duration = uint8(b.AnchorDay), b.Keep
	l.params = unique.Make(p)
	return l, nil
}

// billed reports whether buckets of the limit keep their previous period.
func (l Limit) billed() bool { return l.Billing() != Billing{} }

// onDayOf returns l for a bucket whose period has begun under another limit with the same periods.
func (l Limit) onDayOf(other Limit) Limit {
	b := l.Billing()
	if day := other.Billing().AnchorDay; day != 0 || b.AnchorDay != 0 {
		b.AnchorDay = max(day, 1)
	}
	l, _ = l.WithBilling(b) // cannot fail, since one of the two has a valid day
	return l
}

// A past is a period with its usage in tokens. The History of a quota begins with one.
type past struct {
	span
	used int64
}

func readPast(h History) (p past, rest Ledger, ok bool) {
	if h == "" {
		return past{}, "", false
	}
	r := ledgerReader{rest: Ledger(h)}
	p = past{span{r.time(), r.time()}, r.within(0, maxDeficit)}
	return p, r.rest, !r.bad
}

func (b *cell) past() past {
	p, _, _ := readPast(b.history())
	return p
}

func historyOf(s span, g ledger) History {
	g.bound()
	return History(appendNumbers(nil, s.begin, s.end, max(g.sum(), 0))) + History(g.encode())
}

// Months differ in length, and an edit of the time zone shifts them by less than zoneShift.
const (
	shortestMonth = int64(27 * 24 * time.Hour)
	longestMonth  = int64(32 * 24 * time.Hour)
	zoneShift     = int64(22 * time.Hour)
)

// overlaps reports whether s is a billing period that ends within a month of another billing day.
func (s span) overlaps(month span) bool {
	return s.end-s.begin >= shortestMonth && s.end-month.begin > zoneShift && s.end < month.end
}

// following returns the period in which a time lies, for a bucket whose previous period is known.
func (p Period) following(previous span, t int64) span {
	s := p.at(t)
	if p.day != 0 && previous.overlaps(s) {
		s = p.find(s.end)
	}
	return p.joined(previous, s)
}

// joined lets a period begin where the previous one has ended, if only a change of the billing day lies between them.
func (p Period) joined(previous, s span) span {
	if p.day != 0 && previous.end < s.begin && previous.end > s.begin-longestMonth && previous.overlaps(p.find(s.begin-1)) {
		s.begin = previous.end
	}
	return s
}

// span returns the period of a quota's level.
func (b *cell) span() span {
	p := b.rule.Value().period()
	if p.day == 0 {
		return p.at(b.level.at - 1)
	}
	return p.joined(b.past().span, p.around(b.level.at-1))
}

// own returns the period of a quota's level with its usage. The period may have ended.
func (b *cell) own() past { return past{span{b.span().begin, b.level.at}, b.deficit()} }

// close ends the period of a quota's level, and gives the bucket this history.
func (b *cell) close(h History) {
	b.setHistory(h)
	b.clearLedger()
	b.level.units = b.rule.Value().capacity()
}

// closed returns the history that the bucket has once the period of its level is over.
func (b *cell) closed(now moment) History {
	if b.deficit() <= 0 && !b.hasLedger() {
		return b.history()
	}
	s := b.own().span
	if b.past().end != s.end {
		return historyOf(s, b.ledger(now))
	}
	return joinPeriods(b.history(), historyOf(s, b.ledger(now)))
}

// turnBilled is level.turn for a quota with Billing. It reads the clock once, or a period could end without being closed.
func (b *cell) turnBilled(now moment) {
	p := b.rule.Value().period()
	t := now.clock.in(p)
	if b.level.at <= t {
		b.close(b.closed(now))
	}
	if b.deficit() <= 0 || b.level.at-t > int64(p.length()) {
		s := p.following(b.past().span, t)
		b.level.at = s.end
		now.clock.Heard(min(s.begin, t))
	}
}

// lastPeriod returns the last period with usage that has ended by a time.
func (b *cell) lastPeriod(t int64) past {
	if b.level.at <= t && (b.deficit() > 0 || b.hasLedger()) {
		return b.own()
	}
	return b.past()
}

// previous returns the period before the current one at a time, unless it was not used or has ended longer ago than keep.
func (b *cell) previous(t int64, keep time.Duration) (_ past, ok bool) {
	last, p := b.lastPeriod(t), b.rule.Value().period()
	if last.used <= 0 || t-last.end >= int64(keep) {
		return past{}, false
	}
	return last, p.following(last.span, t).begin <= last.end
}

// usage returns the period with its usage, if it has any. It is the current period, or the previous one for as long as keep.
func (b *cell) usage(previous bool, keep time.Duration, now moment) (_ past, ok bool) {
	l := b.rule.Value().Limit
	if !l.IsQuota() {
		return past{}, false
	}
	t := now.clock.in(l.period())
	if previous {
		return b.previous(t, keep)
	}
	if b.level.at <= t || b.deficit() <= 0 {
		return past{}, false
	}
	return b.own(), true
}

// UsedPeriods yields the ends of the periods for which a quota has usage, in Unix nanoseconds.
func (b *cell) UsedPeriods(yield func(end int64) bool) {
	if !b.rule.Value().IsQuota() || b.deficit() > 0 && !yield(b.level.at) {
		return
	}
	if p := b.past(); p.used > 0 {
		yield(p.end)
	}
}

// yields reports whether a bucket that is kept only for its previous period takes over an older version of its quota, as a
// new bucket would. Redis cannot do otherwise, since its buckets outlive a full cluster restart, after which versions start again.
func (b *cell) yields(req *request, now moment) bool {
	r := b.rule.Value()
	if req.Version >= r.version || !r.billed() || !req.Limit.IsQuota() || b.locked(now) {
		return false
	}
	return b.deficit() <= 0 || b.level.at <= now.clock.in(r.period())
}

func (*quotaKind) inherit(b cell, c conversion, req request, now moment) conversion {
	from := b.rule.Value().Limit
	switch c.history = b.history(); {
	case !c.limit.billed() && !from.billed():
	case c.ended:
		c.history = b.closed(now)
		c.after.open(c.limit, now)
	case b.deficit() <= 0:
		c.after.open(c.limit, now) // an unused period does not keep its billing day
	case c.fresh: // the period into which an edit has carried the usage is over
		// No report shows a period between that of the edit and the previous one, and Redis cannot date it.
		s := c.limit.period().at(max(req.Since, b.written()))
		if c.limit.billed() && (s.has(req.Since) || s.end >= c.limit.present(now).begin) {
			c.history = historyOf(s, b.ledger(now))
		}
	case c.limit.sameParams(from):
		c.limit = c.limit.onDayOf(from)
		// A used calendar month keeps its begin, by which reports identify it. With a billing day, it would be joined to an
		// earlier period, which no report shows any more.
		if from.period().day == 0 && c.limit.period().day != 0 && c.limit.period().joined(b.past().span, b.span()) != b.span() {
			c.history = ""
		}
	}
	return c
}

func (*quotaKind) retains(b cell, now moment) (needed bool, reported int64) {
	l := b.rule.Value().Limit
	if !l.billed() {
		return false, 0
	}
	t, billing := now.clock.in(l.period()), l.Billing()
	if previous, ok := b.previous(t, billing.Keep); ok {
		return true, previous.used
	}
	last := b.lastPeriod(t)
	// A period that was refunded or reset is kept as a tombstone.
	kept := t-last.end < int64(min(billing.Keep, l.period().length())) && last.used <= 0
	return kept || billing.AnchorDay != 0 && t-last.end < longestMonth, 0
}

// postponesEdit is true for a period that has yet to be closed, since an edit carries no usage out of a closed one.
func (k *quotaKind) postponesEdit(b *cell, _ bool, now moment) bool {
	l := b.rule.Value().Limit
	return l.billed() && k.ended(l, b.level, now)
}

func (k *quotaKind) exportHistory(b cell, deficit int64, now moment) History {
	if l := b.rule.Value().Limit; deficit == 0 && l.billed() && k.ended(l, b.level, now) {
		return b.closed(now)
	}
	return b.history()
}

func (*quotaKind) validHistory(h History) bool {
	p, rest, ok := readPast(h)
	return ok && 0 <= p.begin && p.begin < p.end && p.end < math.MaxInt64 && rest.Valid()
}

func (*quotaKind) joinHistory(a, b History, _ moment) History { return joinPeriods(a, b) }

// joinPeriods adds up the usage of one period, which two copies may have given different billing days. Of two
// successive periods it keeps the later one.
func joinPeriods(a, b History) History {
	earlier, earlierLedger, _ := readPast(a)
	later, laterLedger, _ := readPast(b)
	if later.end < earlier.end || later.end == earlier.end && later.begin > earlier.begin {
		a, b, earlier, later, earlierLedger, laterLedger = b, a, later, earlier, laterLedger, earlierLedger
	}
	if a == b || a == "" || earlier.end != later.end && !earlier.overlaps(later.span) {
		return b
	}
	g, _ := laterLedger.decode() // historyOf has written both
	other, _ := earlierLedger.decode()
	g.join(other)
	return historyOf(earlier.span, g)
}

// agreeOnPeriod gives two refilled copies with different billing days the same period: the earlier one that has usage. That is
// the only choice which an older copy cannot contradict, since it closes the earlier period by itself.
func (b *cell) agreeOnPeriod(other *cell, now moment) {
	l, o := b.rule.Value().Limit, other.rule.Value().Limit
	if l.Billing().AnchorDay+o.Billing().AnchorDay == 0 || !l.sameParams(o) {
		return
	}
	h := joinPeriods(b.history(), other.history())
	b.closeWith(h, now)
	other.closeWith(h, now)
	if b.level.at == other.level.at {
		return
	}
	from, to := b, other
	if other.deficit() > 0 && (b.deficit() <= 0 || other.level.at < b.level.at) {
		from, to = other, b
	}
	r := to.rule.Value()
	r.Limit = r.onDayOf(from.rule.Value().Limit)
	to.rule, to.level.at = unique.Make(r), from.level.at
}

// closeWith ends the period of a refilled copy if it overlaps the previous period of the merged bucket.
func (b *cell) closeWith(h History, now moment) {
	if ended, _, _ := readPast(h); b.rule.Value().billed() && ended.overlaps(b.span()) {
		b.close(joinPeriods(h, b.closed(now)))
		b.turnBilled(now)
	}
}
