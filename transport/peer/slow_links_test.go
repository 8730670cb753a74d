package peer

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestAckWatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var reports atomic.Int64
		w := &ackWatch{overdue: func() { reports.Add(1) }}
		want := func(when string, after time.Duration, want int64) {
			t.Helper()
			time.Sleep(after)
			synctest.Wait()
			if got := reports.Swap(0); got != want {
				t.Errorf("%s: %d reports, want %d", when, got, want)
			}
		}
		w.send()
		w.send()
		want("before the deadline", ackOverdue-time.Millisecond, 0)
		w.acknowledge(1)
		want("after some progress", ackOverdue-time.Millisecond, 0)
		want("without more", 2*ackOverdue, 2)
		w.acknowledge(2)
		want("when all is acknowledged", time.Minute, 0)

		w.send()
		w.timer.Stop() // as in a pause of the process
		time.Sleep(2 * ackOverdue)
		w.onTimeout()
		want("after a pause of this process", 0, 0)
		want("a whole wait after it", ackOverdue, 1)
		w.stop()
		want("after the end of the stream", time.Minute, 0)
	})
}
