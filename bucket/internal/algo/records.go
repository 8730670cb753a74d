package algo

import (
	"time"

	"github.com/tokenring/tokenring/bucket/internal/calendar"
	"github.com/tokenring/tokenring/bucket/internal/ledger"
)

// This file decides which buckets are saved to disk as they change, and bounds their size.

// KeepsUsage reports whether the limit is a billed quota: one with Billing.Keep.
func (l Limit) KeepsUsage() bool { return l.IsQuota() && l.params.Value().duration > 0 }

// longLived is the length of the shortest day, on which daylight saving time begins.
const longLived = 23 * time.Hour

// Durable reports whether the bucket is billed, or has usage or a lock that lasts a day or longer.
func (b *Cell) Durable() bool {
	switch l := b.Rule.Value().Limit; {
	case l.params == noParams:
		return false
	case l.KeepsUsage(), b.lock() != Lock{} && l.Options().Lockout >= longLived:
		return true
	case l.IsQuota():
		return l.period().Length() >= longLived
	default:
		return l.IsWindow() && l.hold() >= longLived
	}
}

// historyBytes is how much HeapBytes grows when an ended period is stored as the history, if only one owner has counted its usage.
const historyBytes = 96

// Growth returns by how many bytes a billed bucket will grow when its period ends.
func (b *Cell) Growth() int64 {
	if b.hasHistory() {
		return 0
	}
	return historyBytes
}

// Compact shrinks a quota's bucket by summing the usage counters of the owners before w into one. Spare is how many of the newest
// stay separate. A later merge may lose unmerged usage of the summed owners, so the caller must know that no node has any.
func (b *Cell) Compact(w ledger.Writer, spare int, now calendar.Moment) Change {
	if !b.Rule.Value().IsQuota() || b.ext == nil {
		return Change{}
	}
	changed := false
	p, text, _ := decodePeriod(b.history())
	if text.SharesBefore(w) >= spare+2 {
		g, _ := text.Decode() // cannot fail: historyOf has encoded it
		changed = g.Compact(w, spare, now.Clock.UnixNano())
		if changed {
			b.setHistory(historyOf(p.Span, g))
		}
	}
	if b.ext.ledger.SharesBefore(w) >= spare+2 {
		if g := b.ledger(now); g.Compact(w, spare, now.Clock.UnixNano()) {
			b.SetWriter(w)
			b.setLedger(g)
			changed = true
		}
	}
	return changedIf(changed)
}

// Writers returns how many per-owner usage counters the bucket stores.
func (b *Cell) Writers() int {
	shares, _, _ := b.ledgerHead()
	return int(shares)
}

// IdleSince reports whether a quota is known to have counted nothing from the Unix time t on, in either of its periods.
func (b *Cell) IdleSince(t int64) bool {
	var current ledger.Ledger
	if b.hasLedger() {
		current, _ = b.ext.ledger.Decode() // cannot fail: setLedger has encoded it
	}
	_, text, _ := decodePeriod(b.history())
	previous, _ := text.Decode()
	last := max(b.written(), current.Latest())
	isDated := last != 0 || b.Deficit() <= 0
	return isDated && max(last, previous.Latest()) < t
}
