package client_test

import (
	"context"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tokenring/tokenring/node/protocol"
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

// Callers ask for five times the rate, each with another cost. Every 10 s, a patient one calls through each of two clients.
func TestCancelledWaitsOfDifferentCosts(t *testing.T) {
	const file = `limits:
  - {name: tokens, rate: 10000/s, burst: 1000, max_wait: 1m}
  - {name: requests, rate: 100/s, max_wait: 1m, colocate_with: tokens}`
	cancelAfter := func(ctx context.Context, d time.Duration) (context.Context, func()) {
		ctx, cancel := context.WithTimeout(ctx, time.Hour)
		time.AfterFunc(d, cancel)
		return ctx, cancel
	}
	for name, bound := range map[string]func(context.Context) (context.Context, func()){
		"deadline":  func(ctx context.Context) (context.Context, func()) { return context.WithTimeout(ctx, time.Second) },
		"cancelled": func(ctx context.Context) (context.Context, func()) { return cancelAfter(ctx, time.Second) },
		"at random": func(ctx context.Context) (context.Context, func()) { return cancelAfter(ctx, rand.N(2*time.Second)) },
	} {
		synctest.Test(t, func(t *testing.T) {
			n, port := nodeWithOwners(t, file, soleOwner{})
			n.SetProtocol(protocol.Pauses)
			clients := []*client.Client{client.NewLocal(port, client.Config{}), client.NewLocal(port, client.Config{})}
			var used atomic.Int64
			var callers sync.WaitGroup
			for i := range 4000 {
				callers.Go(func() {
					ctx, cancel := bound(t.Context())
					defer cancel()
					cost := 1 + rand.Int64N(1000)
					if _, err := clients[0].WaitCheck(ctx, call(cost)); err == nil {
						used.Add(cost)
					}
				})
				if i%500 == 499 {
					callers.Go(func() {
						begin := time.Now()
						if _, err := clients[i/500%2].WaitCheck(t.Context(), call(1000)); err != nil || time.Since(begin) > 10*time.Second {
							t.Errorf("%s: a patient caller has waited for %v: %v", name, time.Since(begin), err)
						}
						used.Add(1000)
					})
				}
				time.Sleep(10 * time.Millisecond)
			}
			percent := used.Load() / 4000
			least := int64(45) // a call that takes over a larger reservation leaves its surplus unused
			if name == "deadline" {
				least = 95
			}
			if t.Logf("%s: %d %% of the rate", name, percent); percent < least || percent > 100 {
				t.Errorf("expected %d to 100 %%", least)
			}
			callers.Wait()
		})
	}
}

// A batch job keeps the queue 2 s long. A service gives each call 3 s, and one of its callers leaves early.
func TestCancelledWaitsSayNothingAboutLaterOnes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, port := nodeWith(t, "limits: [{name: api, rate: 10/s, burst: 1, max_wait: 1m}]")
		batch, service := client.NewLocal(port, client.Config{}), client.NewLocal(port, client.Config{})
		life, end := context.WithCancel(t.Context())
		var workers, callers sync.WaitGroup
		for range 16 {
			workers.Go(func() {
				for batch.Wait(life, "api", "k") == nil {
				}
			})
		}
		for i := range 40 {
			time.Sleep(500 * time.Millisecond)
			ctx, cancel := context.WithCancel(life)
			leaves := i < 3
			time.AfterFunc(map[bool]time.Duration{true: time.Second, false: 3 * time.Second}[leaves], cancel)
			callers.Go(func() {
				if err := service.Wait(ctx, "api", "k"); err != nil && !leaves {
					t.Errorf("call %d: %v", i, err)
				}
			})
		}
		callers.Wait()
		end()
		workers.Wait()
	})
}
