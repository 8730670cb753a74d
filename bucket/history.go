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

// historyKind is the part of a kind that interprets a History.
type historyKind interface {
	validHistory(h History) bool
	// inherit completes the conversion of a bucket to another limit of the same kind.
	inherit(b entry, c conversion, t Take, now moment) conversion
	// outranks reports whether a merged bucket gets the limit l rather than another one of the same version.
	outranks(l, other Limit) bool
	// absorb returns the level of a merged bucket, one of whose copies had another limit.
	absorb(b entry, other Limit, now moment) level
	// joinHistory merges the histories of two copies. It is idempotent and commutative.
	joinHistory(a, b History, now moment) History
	// exportHistory returns the history of a bucket that is sent with this deficit.
	exportHistory(b entry, deficit int64, now moment) History
	// retains reports whether the history of a full bucket is still needed, and how many tokens a report would miss.
	retains(b entry, now moment) (needed bool, reported int64)
}

func (*kindDefaults) inherit(_ entry, c conversion, _ Take, _ moment) conversion { return c }
func (*kindDefaults) outranks(_, _ Limit) bool                                   { return false }
func (*kindDefaults) absorb(b entry, _ Limit, _ moment) level                    { return b.level }
func (*kindDefaults) validHistory(History) bool                                  { return false }
func (*kindDefaults) joinHistory(_, _ History, _ moment) History                 { return "" }
func (*kindDefaults) exportHistory(b entry, _ int64, _ moment) History           { return b.history() }
func (*kindDefaults) retains(entry, moment) (needed bool, reported int64)        { return false, 0 }

// Valid reports whether the text can have come from a bucket with this limit.
func (h History) Valid(l Limit) bool { return h == "" || l.kind().validHistory(h) }

func (b *entry) hasHistory() bool { return b.history() != "" }
func (b *entry) history() History { return b.rare().history }

func (b *entry) setHistory(h History) {
	r := b.rare()
	r.history = h
	b.setRare(r)
}

// retains is historyKind.retains. It spares plain buckets the call.
func (b *entry) retains(now moment) (needed bool, reported int64) {
	if !b.hasHistory() && !b.rule.Value().billed() {
		return false, 0
	}
	return b.kind().retains(*b, now)
}

// reported returns the usage of the previous period that a report can still read.
func (b *entry) reported(now moment) int64 {
	_, reported := b.retains(now)
	return reported
}
