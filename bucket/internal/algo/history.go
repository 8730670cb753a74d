package algo

import "github.com/tokenring/tokenring/bucket/internal/calendar"

// A History is what a bucket keeps beside its level and ledger: the previous period of a quota (billing.go), or the usage
// of a rate under a larger plan (plan.go). Most buckets have none. It is stored on disk, so a later release may only append
// to its formats:
//
//	quota  begin, end, used, and a [ledger.Text] for the rest
//	rate   n, d and burst of the larger plan, its deficit, and the time of that
//
// All numbers are signed varints, and all times are Unix nanoseconds.
type History string

// Valid reports whether h is a well-formed history for the kind of l.
func (h History) Valid(l Limit) bool {
	k, ok := l.kind().kind.(historyKind)
	return h == "" || ok && k.validHistory(h)
}

func (b *Cell) hasHistory() bool { return b.history() != "" }
func (b *Cell) history() History { return b.rare().history }

func (b *Cell) setHistory(h History) {
	r := b.rare()
	r.history = h
	b.setRare(r)
}

// retains reports whether a full bucket must be kept for its history, and how many tokens usage reports would lose
// without it.
func (b *Cell) retains(now calendar.Moment) (needed bool, reported int64) {
	if k, ok := b.kind().kind.(historyKind); ok && (b.hasHistory() || b.Rule.Value().billed()) {
		return k.retains(*b, now)
	}
	return false, 0
}

// Reported returns the usage of the previous period that a report can still read.
func (b *Cell) Reported(now calendar.Moment) int64 {
	_, reported := b.retains(now)
	return reported
}
