package ledger

// A Writer names one unbroken line of owners of a partition. A handover passes it on, and a claim starts a new one.
// So at most one node writes under it at any time, and that node has all that was written under it.
//
// The high bits are the Unix time of the claim in nanoseconds, and the low 24 are a tag. Zero stands for a release
// that records no writers.
type Writer uint64

// The bits of a tag.
const (
	TagMask    Writer = 1<<24 - 1 // a full tag stands for all writers up to that time: see WritersUntil
	RandomBits        = Upgraded - 1
)

func (w Writer) isAggregate() bool { return w&TagMask == TagMask }

// began returns the Unix time of the claim in nanoseconds, rounded down by up to 17 ms.
func (w Writer) began() int64 { return int64(w &^ TagMask) }

// Since returns the name of w in a period that begins at a time. If w is older, that is a writer of its own, which begins with
// the period. So any copy can tell on which side of that time its usage lies.
func (w Writer) Since(t int64) Writer {
	if w == 0 || w.began() >= t {
		return w
	}
	return w.alias(Writer(t) + TagMask)
}

// alias returns a writer that only w writes under, and that begins at the same time as another one.
func (w Writer) alias(with Writer) Writer {
	const golden = 0x9e3779b97f4a7c15 // a multiplicative hash, since the writers of one node have the same tag
	return with&^TagMask | w*golden>>42&RandomBits
}

// IsNameOf reports whether w is another writer, or the result of its Since.
func (w Writer) IsNameOf(other Writer) bool { return w == other.Since(w.began()) }
