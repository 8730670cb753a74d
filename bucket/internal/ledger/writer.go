package ledger

// A Writer identifies an unbroken sequence of owners of a partition. A handover passes the writer on, and a claim after
// a failure starts a new one. So at most one node writes under it at any time, and that node has everything that was
// written under it.
//
// The high bits are the Unix time of the claim in nanoseconds, and the low 24 bits are a tag that tells nodes apart.
// Zero stands for an older release, which records no writers.
type Writer uint64

// Masks for the tag in the low bits of a Writer.
const (
	TagMask    Writer = 1<<24 - 1 // a tag of all ones marks an aggregate of all writers up to that time: see WritersUntil
	RandomBits        = Upgraded - 1
)

func (w Writer) isAggregate() bool { return w&TagMask == TagMask }

// began returns the Unix time of the claim in nanoseconds, rounded down by up to 17 ms.
func (w Writer) began() int64 { return int64(w &^ TagMask) }

// Since returns the writer that w uses in a quota period that begins at t. If w began earlier, that is an alias of w
// that begins with the period. So any copy can tell from a share's writer whether its usage is from before or after t.
func (w Writer) Since(t int64) Writer {
	if w == 0 || w.began() >= t {
		return w
	}
	return w.alias(Writer(t) + TagMask)
}

// alias derives a writer that only w writes under, and that has the same start time as the given one.
func (w Writer) alias(with Writer) Writer {
	const golden = 0x9e3779b97f4a7c15 // a multiplicative hash, since the writers of one node have the same tag
	return with&^TagMask | w*golden>>42&RandomBits
}

// IsNameOf reports whether w is the writer other itself, or an alias that other.Since returns for some period.
func (w Writer) IsNameOf(other Writer) bool { return w == other.Since(w.began()) }
