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

func (w Writer) collective() bool { return w&TagMask == TagMask }

// began returns the Unix time of the claim in nanoseconds, rounded down by up to 17 ms.
func (w Writer) began() int64 { return int64(w &^ TagMask) }
