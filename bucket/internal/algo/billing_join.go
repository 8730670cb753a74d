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
// All copies of one usage counter must land in the same period, or the usage would count twice. So a counter belongs to
// the period in which its owner id (writer) began, and an owner takes a new id each month: see writerAlias.

func (*quotaKind) joinHistory(a, b History, _ calendar.Moment) History { return joinPeriods(a, b) }

// joinPeriods merges two histories. If they describe the same period, possibly with different billing days, it adds up
// their usage. Of two successive periods it keeps the later one.
func joinPeriods(a, b History) History {
	earlier, earlierLedger, _ := decodePeriod(a)
	later, laterLedger, _ := decodePeriod(b)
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
	g, _ := laterLedger.Decode() // cannot fail: historyOf has encoded both ledgers
	other, _ := earlierLedger.Decode()
	g.Join(other)
	return historyOf(earlier.Span, g)
}

// agreeOnPeriod prepares the merge of two refilled versions of a bucket whose time zones or billing days differ. Of
// their periods with usage, both get the one that ends first. Choosing the later end would not last: a stale copy
// elsewhere would still close its period at the earlier end, and bring that into a later merge.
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
	ended, _, _ := decodePeriod(joinPeriods(b.history(), other.history()))
	b.splitAt(ended.Span, now)
	other.splitAt(ended.Span, now)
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

// splitAt aligns one refilled version of a bucket with ended, the previous period of the merged bucket. If one of its periods
// overlaps ended, the usage up to ended.End goes to the history, and the rest to the current period.
func (b *Cell) splitAt(ended calendar.Span, now calendar.Moment) {
	if !b.Rule.Value().billed() {
		return
	}
	past, text, _ := decodePeriod(b.history())
	var earlier, later ledger.Ledger
	written := b.written()
	switch {
	case ended.Overlaps(b.span()):
		earlier = b.ledger(now)
		later = earlier.Extract(ended.End, math.MaxInt64)
		b.closePeriod(joinPeriods(b.history(), historyOf(ended, earlier)))
	case ended.Overlaps(past.Span):
		earlier, _ = text.Decode() // cannot fail: historyOf has encoded it
		// Usage counters that began after past.End have only late charges for the closed period, so they stay in the history.
		later = earlier.Extract(ended.End, past.End)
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
