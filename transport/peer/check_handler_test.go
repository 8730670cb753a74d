package peer

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tokenring/tokenring/bucket"
)

// One message has the checks of callers with different timeouts. A thaw decides only those whose callers still wait.
func TestFrozenChecksWaitNoLongerThanTheirCallers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d, asker := &frozenDecider{thaw: make(chan struct{})}, &replies{}
		a := checkHandler{decider: d, client: asker}
		var questions []checkRequest
		for seq, left := range []time.Duration{time.Second, 20 * time.Millisecond, 100 * time.Millisecond, 400 * time.Microsecond} {
			questions = append(questions, checkRequest{seq: uint64(seq), timeout: left, take: bucket.Take{Key: "frozen", Limit: limit(t, 1, 1, 1), Cost: 1}})
		}
		if err := a.handle(t.Context(), checksToWire(questions)); err != nil {
			t.Fatal(err)
		}
		time.Sleep(50 * time.Millisecond)
		close(d.thaw)
		a.waiting.Wait()

		var decided, undecided []uint64
		for _, m := range asker.sent {
			decided = append(decided, m.GetSeqs()...)
			for _, u := range m.GetUndecided() {
				undecided = append(undecided, u.GetSeq())
			}
		}
		if slices.Sort(decided); !slices.Equal(decided, []uint64{0, 2}) || !slices.Equal(undecided, []uint64{3, 1}) {
			t.Errorf("decided %v and not %v, want 0 and 2, and not 3 and 1", decided, undecided)
		}
	})
}
