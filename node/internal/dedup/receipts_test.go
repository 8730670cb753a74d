package dedup

import (
	"testing"
	"time"

	"github.com/tokenring/tokenring/bucket"
)

// decided stands for the verdict on an id that was not known.
const decided Verdict = 0

type receiver struct {
	*Receipts
	t *testing.T
}

func newReceiver(t *testing.T) receiver {
	return receiver{NewReceipts(func(error) bool { return false }), t}
}

func (r receiver) expect(when string, seq uint64, want Verdict) {
	r.t.Helper()
	takes := []bucket.Take{{Cost: 1, ID: bucket.OpID{Stream: 1, Seq: seq}}}
	_, got := r.Once(takes, make([]bucket.Outcome, 1), func(_ []bucket.Take, outs []bucket.Outcome) { outs[0].Allowed = true })
	if got != want {
		r.t.Errorf("%s: id %d has the verdict %d, want %d", when, seq, got, want)
	}
}

func (r receiver) idle(d time.Duration) {
	for range d / time.Minute {
		r.Age(time.Minute)
	}
}

func TestAnIdleStreamKeepsOnlyItsLastReceipts(t *testing.T) {
	const last = 100 * pageIDs
	const oldestKept = last - (lastPages-1)*pageIDs
	r := newReceiver(t)
	for _, seq := range []uint64{1, oldestKept - 1, oldestKept, last} {
		r.expect("at first", seq, decided)
	}
	for range 2 { // each use starts the time again
		r.idle(trimAfter)
		r.expect("before the trim", 1, Applied)
	}
	r.idle(trimAfter + time.Minute)
	for seq, want := range map[uint64]Verdict{
		1: Forgotten, 2: Forgotten, oldestKept - 1: Forgotten, oldestKept: Applied, last: Applied, last - 1: decided, last + 1: decided,
	} {
		r.expect("after the trim", seq, want)
	}
	if r.books[1].pages[0] != nil {
		t.Error("a trimmed page still takes memory")
	}
}

func TestReceiptsOutlastTheRepeatsOfABilledOperation(t *testing.T) {
	r := newReceiver(t)
	r.expect("at first", 1, decided)
	r.idle(BilledDoubtFor + time.Minute)
	r.expect("at the last repeat", 1, Applied)
	if r.idle(forgetAfter + time.Minute); len(r.books) > 0 {
		t.Error("the stream is never dropped")
	}
}
