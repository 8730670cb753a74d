package ledger

import "time"

// A Writer names one unbroken line of owners of a partition. A handover passes it on, and a claim starts a new one.
// So at most one node writes under it at any time, and that node has all that was written under it.
//
// The high bits are the Unix time of the claim in nanoseconds, and the low 24 are a tag. Zero stands for a release
// that records no writers.
type Writer uint64

const (
	TagMask    Writer = 1<<24 - 1 // a full tag stands for all writers up to that time: see WritersUntil
	Upgraded   Writer = 1 << 22   // the line continues that of an older release
	RandomBits        = Upgraded - 1
)

// WritersUntil returns a writer that stands for all that began until t. It labels usage of unknown origin, which
// [Ledger.Join] compares with theirs instead of adding it.
func WritersUntil(t time.Time) Writer { return Writer(t.UnixNano()) | TagMask }

func (w Writer) collective() bool { return w&TagMask == TagMask }

// began returns the Unix time of the claim in nanoseconds, rounded down by up to 17 ms.
func (w Writer) began() int64 { return int64(w &^ TagMask) }

// Supersedes reports whether a bucket of another writer has to be ignored. An owner of an older release has had
// that bucket since, and has left no record of its refunds, resets and releases.
func (w Writer) Supersedes(other Writer) bool {
	return w&Upgraded != 0 && other != 0 && (other.collective() || other.began() < w.began())
}
