package client_test

import (
	"context"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tokenring/tokenring/transport/client"
)

// Ten callers per second wait for a rate of five. Each is cancelled after a second, so no deadline has warned the node.
func TestCancelledWaitsDoNotStarveOthers(t *testing.T) {
	for _, processes := range []int{1, 3} {
		synctest.Test(t, func(t *testing.T) {
			_, port := nodeWith(t, "limits: [{name: api, rate: 5/s, burst: 1, max_wait: 4s}]")
			var clients []*client.Client
			for range processes {
				clients = append(clients, client.NewLocal(port, client.Config{}))
			}
			starts := make([]time.Time, 600)
			var callers sync.WaitGroup
			for i := range starts {
				ctx, cancel := context.WithCancel(t.Context())
				time.AfterFunc(time.Second, cancel)
				callers.Go(func() {
					if clients[i%processes].Wait(ctx, "api", "k") == nil {
						starts[i] = time.Now()
					}
				})
				time.Sleep(100 * time.Millisecond)
			}
			callers.Wait()
			starts = slices.DeleteFunc(starts, time.Time.IsZero)
			slices.SortFunc(starts, time.Time.Compare)
			for i := 1; i < len(starts); i++ {
				if gap := starts[i].Sub(starts[i-1]); gap < 200*time.Millisecond {
					t.Fatalf("start %d follows the one before after %v", i, gap)
				}
			}
			if t.Logf("%d processes: %d served in a minute", processes, len(starts)); len(starts) < 240 {
				t.Error("expected at least 240")
			}
		})
	}
}
