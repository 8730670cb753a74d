package node

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tokenring/tokenring/bucket"
)

// These tests assert times that the manual promises. They use its numbers, and not the constants of the code.

func TestStoreIsUsedAgainWithinASecond(t *testing.T) {
	for _, outage := range []time.Duration{time.Second, 7 * time.Second, 5 * time.Minute} {
		synctest.Test(t, func(t *testing.T) {
			back := time.Now().Add(outage)
			guarded := Guard(store(func(ctx context.Context, takes []bucket.Take, outs []bucket.Outcome) {
				if clear(outs); time.Now().Before(back) {
					silent(ctx, takes, outs)
				}
			}), 100*time.Millisecond)
			n := cluster(t, Config{Peers: newPeers(), Store: guarded})
			for n.one(t.Context(), Check{Limit: "api", Key: "k", Cost: 1}).Degraded {
				if time.Since(back) > time.Second {
					t.Fatalf("checks are degraded a second after an outage of %v", outage)
				}
				time.Sleep(20 * time.Millisecond)
			}
			if time.Now().Before(back) {
				t.Error("a silent store has decided")
			}
		})
	}
}

// Workers that wait for their reservations use the whole rate, and none waits for more than one turn of the others.
func TestWorkersUseTheWholeRate(t *testing.T) {
	const workers, seconds = 4, 100
	waiting(t, func(t *testing.T, n *Node, _ *fakePeers) {
		check := Check{Limit: "vendor", Key: keyOf(t, n, "vendor", "b"), Cost: 1, MaxWait: 5 * time.Second}
		end := time.Now().Add(seconds * time.Second)
		var starts atomic.Int64
		var working sync.WaitGroup
		for range workers {
			working.Go(func() {
				for {
					a := n.one(t.Context(), check)
					if !a.Allowed || a.Degraded || a.Wait > workers*time.Second {
						t.Errorf("a worker got %+v, want a wait of at most %d s", a, workers)
						return
					}
					if time.Sleep(a.Wait); !time.Now().Before(end) {
						return
					}
					starts.Add(1)
				}
			})
		}
		if working.Wait(); starts.Load() != seconds {
			t.Errorf("%d starts in %d s at one a second", starts.Load(), seconds)
		}
	})
}
