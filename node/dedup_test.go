package node

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/node/ownership"
)

// The owner of a quota of 20 dies with 100 takes in flight. None of them may be sent again, and each finds 20 tokens at
// the next owner. The policies deny and local must not let them all pass.
func TestTakesOfAQuotaInFlightAtAFailover(t *testing.T) {
	for policy, want := range map[string]int64{"deny": 0, "local": 10} {
		synctest.Test(t, func(t *testing.T) {
			p := newPeers()
			n := cluster(t, Config{Peers: peersWithIDs{p}}, "b")
			defer n.Close(context.Background())
			set, err := limits.Parse([]byte("limits: [{name: paid, quota: 20/month, on_failure: "+policy+"}]"), limits.Allow)
			if err != nil {
				t.Fatal(err)
			}
			n.SetLimits(set)
			key := keyOf(t, n, "paid", "b")
			p.set("b", func(_ context.Context, takes []bucket.Take, outs []bucket.Outcome) {
				time.Sleep(10 * time.Millisecond)
				n.owners.(*holders).move(takes[0].Partition, ownership.Epoch{Counter: 2, Boot: n.config.Boot})
				setErr(outs, ErrLost)
			})
			var allowed atomic.Int64
			var asking sync.WaitGroup
			for range 100 {
				asking.Go(func() {
					if a := n.one(t.Context(), Check{Limit: "paid", Key: key, Cost: 1}); !a.Degraded {
						t.Errorf("%+v, want it degraded", a)
					} else if a.Allowed {
						allowed.Add(1)
					}
				})
			}
			if asking.Wait(); allowed.Load() != want {
				t.Errorf("%s allowed %d, want %d", policy, allowed.Load(), want)
			}
		})
	}
}
