package algo

import (
	"math"
	"unique"

	"github.com/tokenring/tokenring/bucket/internal/calendar"
	"github.com/tokenring/tokenring/bucket/internal/ledger"
)

// This file merges versions of a quota's bucket that have different billing days, as after a network partition.
//
// The period that ends first wins, so a merge can move usage into another period, and a later merge can move it again.
// Each counter of a ledger must then go where all its older versions go. So a counter belongs to the period in which
// its writer began, and a writer takes a new id in each month: see writerAlias.

func (*quotaKind) joinHistory(a, b History, _ calendar.Moment) History { return joinPeriods(a, b) }

// joinPeriods merges two histories. If they describe the same period, possibly with different billing days, it adds up
// their usage. Of two successive periods it keeps the later one.
func joinPeriods(a, b History) History {
	earlier, earlierLedger, _ := readPast(a)
	later, laterLedger, _ := readPast(b)
	swapped := later.End < earlier.End || (later.End == earlier.End && later.Begin > earlier.Begin)
	if swapped {
		a, b = b, a
		earlier, later = later, earlier
		earlierLedger, laterLedger = laterLedger, earlierLedger
	}
	if a == b || a == "" {
		return b
	}
	samePeriod := earlier.End == later.End || earlier.Overlaps(later.Span) || earlier.Matches(later.Span)
	if !samePeriod {
		return b
	}
	g, _ := laterLedger.Decode() // historyOf has written both
	other, _ := earlierLedger.Decode()
	g.Join(other)
	return historyOf(earlier.Span, g)
}

// agreeOnPeriod gives two refilled versions of a bucket with different billing days the same period: the earlier one
// that has usage. An older version can contradict any other choice, since it closes the earlier period by itself.
func (b *Cell) agreeOnPeriod(other *Cell, now calendar.Moment) {
	if b.hasNewerLimit(other) {
		other.moveToZoneOf(b.Rule.Value().Limit, now)
	} else {
		b.moveToZoneOf(other.Rule.Value().Limit, now)
	}
	l, o := b.Rule.Value().Limit, other.Rule.Value().Limit
	if l.Billing().AnchorDay+o.Billing().AnchorDay == 0 || !l.sameParams(o) {
		return
	}
	ended, _, _ := readPast(joinPeriods(b.history(), other.history()))
	b.cutAt(ended.Span, now)
	other.cutAt(ended.Span, now)
	if b.Level.at == other.Level.at {
		return
	}
	from, to := b, other
	if other.Deficit() > 0 && (b.Deficit() <= 0 || other.Level.at < b.Level.at) {
		from, to = other, b
	}
	r := to.Rule.Value()
	r.Limit = r.onDayOf(from.Rule.Value().Limit)
	to.Rule, to.Level.at = unique.Make(r), from.Level.at
}

// cutAt makes ended, the previous period of the merged bucket, the previous period of this refilled version too. If one
// of its own periods overlaps ended, its usage is split at the end of ended.
func (b *Cell) cutAt(ended calendar.Span, now calendar.Moment) {
	if !b.Rule.Value().billed() {
		return
	}
	past, text, _ := readPast(b.history())
	var earlier, later ledger.Ledger
	written := b.written()
	switch {
	case ended.Overlaps(b.span()):
		earlier = b.ledger(now)
		later = earlier.Extract(ended.End, math.MaxInt64)
		b.closePeriod(joinPeriods(b.history(), historyOf(ended, earlier)))
	case ended.Overlaps(past.Span):
		earlier, _ = text.Decode()                   // historyOf has written it
		later = earlier.Extract(ended.End, past.End) // even newer writers have only added late charges
		later.Join(b.ledger(now))
		b.closePeriod(historyOf(ended, earlier))
	default:
		return
	}
	b.rollOverBilled(now)
	if !later.IsEmpty() {
		b.kind().merge(b, later, written, now)
		b.setLedger(later)
	}
}
