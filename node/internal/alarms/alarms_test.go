package alarms

import (
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tokenring/tokenring/test/support/testseed"
)

// All alarms share one timer. Each must still ring at its own time, unless it is stopped before.
func TestEachAlarmRingsAtItsOwnTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		clock := New(func(rang *time.Time) { *rang = time.Now() })
		var waits sync.WaitGroup
		for seed := range testseed.Count(t, 20) {
			waits.Go(func() {
				random := rand.New(rand.NewPCG(seed, 1))
				var alarm Alarm[*time.Time]
				for range 50 {
					// Even and odd, so that the two never fall on the same instant.
					after, lasts := time.Duration(2*random.IntN(500)), time.Duration(1+2*random.IntN(500))
					var rang, want time.Time
					due := time.Now().Add(after)
					if after < lasts {
						want = due
					}
					clock.Set(&alarm, due, &rang)
					time.Sleep(lasts)
					clock.Stop(&alarm)
					if !rang.Equal(want) {
						t.Errorf("due after %v and stopped after %v: it rang at %v, want %v", after, lasts, rang, want)
					}
				}
			})
		}
		waits.Wait()
	})
}
