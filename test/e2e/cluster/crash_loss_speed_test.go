//go:build speed

package cluster

import (
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/internal/speed"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/wait"
)

// TestLossOfACrash kills an owner under load, and measures the age of the oldest allowed check that its replica lacks.
func TestLossOfACrash(t *testing.T) {
	c := harness.Start(t, harness.Config{Nodes: 3, Limits: "limits: [{name: counted, quota: 1000000000/year}]"})
	for _, callers := range []int{1, 64} {
		var ages []time.Duration
		for round := range 20 {
			c.WaitSettled(true)
			victim, survivor := c.Nodes()[round%3], c.Nodes()[(round+1)%3]
			ages = append(ages, oldestLost(t, victim, survivor, keysOwned(t, victim, fmt.Sprint(callers, "-", round), callers)))
			victim.Restart()
		}
		slices.Sort(ages)
		t.Logf("%d callers, %d crashes: the usage of the last %v (p50) and %v (max) was lost", callers, len(ages), fixture.Quantile(ages, 0.5), fixture.Quantile(ages, 1))
		speed.Within(t, "the median loss", fixture.Quantile(ages, 0.5), 50*time.Millisecond)
	}
}

func keysOwned(t *testing.T, owner *harness.Node, prefix string, count int) (keys []string) {
	for i := 0; len(keys) < count; i++ {
		if a := fixture.Peek(t, owner, "counted", fmt.Sprint(prefix, "-", i)); a.Node == owner.ID {
			keys = append(keys, a.Key)
		}
	}
	return keys
}

// oldestLost has one caller for each key send checks to the victim until that is killed.
func oldestLost(t *testing.T, victim, survivor *harness.Node, keys []string) (age time.Duration) {
	allowed, ctx := make([][]time.Time, len(keys)), fixture.InTime(t) // by key, when each check was sent
	var callers sync.WaitGroup
	var checks atomic.Int64
	for i, key := range keys {
		callers.Go(func() {
			for sent := time.Now(); ; sent = time.Now() {
				if _, err := victim.Check(ctx, harness.Check{Limit: "counted", Key: key}); err != nil {
					return
				}
				allowed[i] = append(allowed[i], sent)
				checks.Add(1)
			}
		})
	}
	wait.For(t, harness.Slow, "the load", func() bool { return checks.Load() > 10_000 })
	killed := time.Now()
	victim.Kill()
	callers.Wait()
	for i, key := range keys {
		switch kept := int(fixture.Peek(t, survivor, "counted", key).Used); {
		case kept > len(allowed[i])+1: // one was in flight
			t.Errorf("%s has a usage of %d after %d checks", key, kept, len(allowed[i]))
		case kept < len(allowed[i]):
			age = max(age, killed.Sub(allowed[i][kept]))
		}
	}
	return age.Round(100 * time.Microsecond)
}
