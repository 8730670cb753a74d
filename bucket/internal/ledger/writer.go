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

// began returns the start time that the id encodes, in Unix nanoseconds, rounded down by up to 17 ms.
func (w Writer) began() int64 { return int64(w &^ TagMask) }

// Since returns the id under which w counts usage in a quota period that begins at t. If w began earlier, that is a
// second id (an alias) that begins with the period. So a counter's id shows whether its usage is from before or after t.
func (w Writer) Since(t int64) Writer {
	if w == 0 || w.began() >= t {
		return w
	}
	return w.alias(Writer(t) + TagMask)
}

// alias derives a second id for the owner w, which no other owner uses. It takes its start time from the argument.
func (w Writer) alias(with Writer) Writer {
	const golden = 0x9e3779b97f4a7c15 // hashes all of w, since the ids of one node have the same low bits
	return with&^TagMask | w*golden>>42&RandomBits
}

// IsNameOf reports whether w is the writer other itself, or an alias that other.Since returns for some period.
func (w Writer) IsNameOf(other Writer) bool { return w == other.Since(w.began()) }
