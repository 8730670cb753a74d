package bucket

// A History is what a bucket keeps beside its level and ledger: the previous period of a quota (billing.go), or the usage
// of a rate under a larger plan (plan.go). Most buckets have none. It is stored on disk, so a later release may only append
// to its formats:
//
//	quota  begin, end, used, and a [Ledger] for the rest
//	rate   n, d and burst of the larger plan, its deficit, and the time of that
//
// All numbers are signed varints, and all times are Unix nanoseconds.
type History string

// Valid reports whether the text can have come from a bucket with this limit.
func (h History) Valid(l Limit) bool {
	k, ok := l.kind().kind.(historyKind)
	return h == "" || ok && k.validHistory(h)
}

func (b *cell) hasHistory() bool { return b.history() != "" }
func (b *cell) history() History { return b.rare().history }

func (b *cell) setHistory(h History) {
	r := b.rare()
	r.history = h
	b.setRare(r)
}

// retains is historyKind.retains for a bucket of any kind.
func (b *cell) retains(now moment) (needed bool, reported int64) {
	if k, ok := b.kind().kind.(historyKind); ok && (b.hasHistory() || b.rule.Value().billed()) {
		return k.retains(*b, now)
	}
	return false, 0
}

// reported returns the usage of the previous period that a report can still read.
func (b *cell) reported(now moment) int64 {
	_, reported := b.retains(now)
	return reported
}
