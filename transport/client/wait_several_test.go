package client_test

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"

	"github.com/tokenring/tokenring/node"
	"github.com/tokenring/tokenring/node/ownership"
	"github.com/tokenring/tokenring/node/protocol"
	"github.com/tokenring/tokenring/test/support/golden"
	"github.com/tokenring/tokenring/test/support/memnet"
	"github.com/tokenring/tokenring/transport/client"
	"github.com/tokenring/tokenring/transport/grpcapi"
)

// A token takes 10 ms, and a request 100 ms.
const vendorLimits = `limits:
  - {name: tokens, rate: 100/s, burst: 500, max_wait: 1m, max_pause: 10m, plans: {pro: {rate: 200/s, burst: 500}}}
  - {name: requests, rate: 10/s, burst: 2, max_wait: 1m, colocate_with: tokens}
  - {name: brief, rate: 10/s, burst: 2, max_wait: 1s, colocate_with: tokens}
  - {name: apart, rate: 10/s, burst: 2, max_wait: 1m}
  - {name: trial, rate: 10/s, burst: 2, max_wait: 1m, max_pause: 1m, shadow: true}
`

// soleOwner makes the node of nodeWithOwners the owner of every partition.
type soleOwner struct{}

func (soleOwner) Route(partition int) ownership.Route {
	return ownership.Route{Partition: partition, To: 1}
}
func (soleOwner) Missed(int, ownership.Epoch) {}
func (soleOwner) Changed() <-chan struct{}    { return nil }

func vendorNode(t *testing.T) (*node.Node, *grpcapi.Server) {
	t.Helper()
	n, port := nodeWithOwners(t, vendorLimits, soleOwner{})
	n.SetProtocol(protocol.Pauses)
	return n, port
}

// withVendor runs a test in fake time, with a client of a node that has vendorLimits.
func withVendor(t *testing.T, test func(t *testing.T, c *client.Client, w *wire)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		_, port := vendorNode(t)
		w := &wire{Decider: port}
		test(t, client.NewLocal(w, client.Config{}), w)
	})
}

// withOutage is withVendor across a network. Calling stop ends the node's port.
func withOutage(t *testing.T, policy client.Policy, test func(t *testing.T, c *client.Client, stop func())) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		_, port := vendorNode(t)
		network := new(memnet.Network)
		ln := network.Listen(1)
		port.Start(ln)
		c, err := client.New(client.Config{
			Addrs: []string{ln.Addr().String()}, Dial: []grpc.DialOption{network.Dialer()}, OnFailure: policy,
			Timeout: time.Millisecond, Logger: slog.New(slog.DiscardHandler),
		})
		must(t, err)
		c.Start()
		defer c.Close(context.Background())
		synctest.Wait()
		test(t, c, func() {
			must(t, port.Close(t.Context()))
			synctest.Wait()
		})
	})
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// call is the check of one request that uses so many tokens.
func call(tokens int64) client.Check {
	return client.Check{Limits: []string{"requests", "tokens"}, Costs: []int64{1, tokens}, Key: "k"}
}

// timesOf waits for each check in turn, and returns when each has started.
func timesOf(t *testing.T, c *client.Client, checks ...client.Check) (ms []int64) {
	t.Helper()
	begin := time.Now()
	for _, check := range checks {
		if a, err := c.WaitCheck(t.Context(), check); err != nil || !a.Allowed {
			t.Fatalf("%+v: %+v, %v", check, a, err)
		}
		ms = append(ms, time.Since(begin).Milliseconds())
	}
	return ms
}

func isRefusal(err error, code, text string) bool {
	e, ok := errors.AsType[*client.Error](err)
	return ok && e.Code == code && strings.Contains(e.Message, text)
}

// First the tokens bind, and then the requests, whose burst is not there twice after the long wait.
var (
	mixedCalls  = []client.Check{call(500), call(200), call(1), call(1), call(1)}
	mixedStarts = []int64{0, 2000, 2010, 2100, 2200}
)

func TestWaitForSeveralLimits(t *testing.T) {
	withVendor(t, func(t *testing.T, c *client.Client, w *wire) {
		if got := timesOf(t, c, mixedCalls...); !slices.Equal(got, mixedStarts) || w.checks.Load() != 6 { // the long sleep has a peek
			t.Errorf("starts at %v ms with %d checks, expected %v with 6", got, w.checks.Load(), mixedStarts)
		}
	})
}

// The client has seen each limit only in a check of its own.
func TestEveryLimitPacesWhileFailingOpen(t *testing.T) {
	withOutage(t, client.Allow, func(t *testing.T, c *client.Client, stop func()) {
		timesOf(t, c, client.Check{Limit: "tokens", Key: "k"}, client.Check{Limit: "requests", Key: "k"})
		stop()
		time.Sleep(time.Minute)
		if _, err := c.WaitCheck(t.Context(), call(501)); !errors.Is(err, client.ErrNever) || !strings.Contains(err.Error(), `"tokens"`) {
			t.Errorf("%v above the burst", err)
		}
		if got := timesOf(t, c, mixedCalls...); !slices.Equal(got, mixedStarts) {
			t.Errorf("starts at %v ms, expected %v", got, mixedStarts)
		}
	})
}

// The calls fail at once, although a denied caller has the turn of one of their limits.
func TestHopelessWaitsForSeveralLimits(t *testing.T) {
	withVendor(t, func(t *testing.T, c *client.Client, _ *wire) {
		timesOf(t, c, client.Check{Limit: "apart", Key: "k"}, call(500))
		var denied sync.WaitGroup
		defer denied.Wait()
		denied.Go(func() {
			timesOf(t, c, client.Check{Limits: []string{"brief", "tokens"}, Costs: []int64{1, 500}, Key: "k"})
		})
		synctest.Wait()
		begin, hasty := time.Now(), call(200)
		hasty.MaxWait = time.Second
		for name, test := range map[string]struct {
			check client.Check
			cause error // nil if the node refuses the check
			part  string
		}{
			"too many tokens":   {call(501), client.ErrNever, `"tokens"`},
			"too many requests": {client.Check{Limits: []string{"tokens", "requests"}, Costs: []int64{1, 3}, Key: "k"}, client.ErrNever, `"requests"`},
			"hasty":             {hasty, client.ErrWaitTooLong, `"tokens"`},
			"limits apart":      {client.Check{Limits: []string{"tokens", "apart"}, Key: "k"}, nil, "colocated"},
			"keys apart":        {client.Check{Limits: []string{"tokens", "requests"}, Keys: []string{"k", "other"}}, nil, "colocated"},
		} {
			_, err := c.WaitCheck(t.Context(), test.check)
			if err == nil || !strings.Contains(err.Error(), test.part) || time.Since(begin) > 0 {
				t.Errorf("%s: %v after %v, expected %s at once", name, err, time.Since(begin), test.part)
			}
			if test.cause != nil && !errors.Is(err, test.cause) {
				t.Errorf("%s: %v, expected %v", name, err, test.cause)
			}
			golden.Error(t, name, err)
		}
	})
}

func TestNodesThatCannotWaitOrPause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, redisMode := nodeWith(t, vendorLimits)
		n, mixed := vendorNode(t)
		n.SetProtocol(protocol.Pauses - 1)
		begin := time.Now()
		for text, port := range map[string]client.Decider{"Redis mode": redisMode, "upgrade all nodes": mixed} {
			c := client.NewLocal(port, client.Config{})
			_, waitErr := c.WaitCheck(t.Context(), call(1))
			_, pauseErr := c.Pause(t.Context(), "tokens", "k", time.Second)
			if !isRefusal(waitErr, "invalid_argument", text) || !isRefusal(pauseErr, "invalid_argument", text) || time.Since(begin) > 0 {
				t.Errorf("%v and %v after %v, expected %q at once", waitErr, pauseErr, time.Since(begin), text)
			}
		}
	})
}

// Twenty workers with small calls keep the queue full, and one has calls that need three seconds of tokens. With the limit
// brief, the queue is longer than max_wait, so that calls are denied.
func TestLargeCallsDoNotStarve(t *testing.T) {
	for name, kinds := range map[string]struct{ small, large client.Check }{
		"reservations": {call(20), call(300)},
		"denials": {
			client.Check{Limits: []string{"brief", "tokens"}, Costs: []int64{1, 20}, Key: "k"},
			client.Check{Limits: []string{"tokens", "brief"}, Costs: []int64{300, 1}, Key: "k"},
		},
		"small calls of one limit": {
			client.Check{Limit: "tokens", Cost: 20, Key: "k"},
			client.Check{Limits: []string{"tokens", "brief"}, Costs: []int64{300, 1}, Key: "k"},
		},
	} {
		withVendor(t, func(t *testing.T, c *client.Client, _ *wire) {
			ctx, cancel := context.WithCancel(t.Context())
			time.AfterFunc(time.Minute, cancel)
			var workers sync.WaitGroup
			var starts [21]int
			for i := range starts {
				check := kinds.small
				if i == 20 {
					check = kinds.large
					time.Sleep(time.Second)
				}
				workers.Go(func() {
					for ctx.Err() == nil {
						if _, err := c.WaitCheck(ctx, check); err == nil {
							starts[i]++
						} else if ctx.Err() == nil {
							t.Error(err)
							return
						}
					}
				})
			}
			workers.Wait()
			used := 300 * starts[20]
			for _, n := range starts[:20] {
				used += 20 * n
			}
			// A round of all workers takes 7 s, and the limit has 6500 tokens in the minute.
			if t.Logf("%s: %v starts, %d tokens", name, starts, used); slices.Min(starts[:]) < 6 || used < 5850 || used > 6500 {
				t.Errorf("%s: expected 6 starts of each worker, and 90 to 100 %% of the tokens", name)
			}
		})
	}
}

// A large call keeps its turn during a long retry time, but notices within a second that the bucket was reset.
func TestLargeSleeperHoldsUpOthersBriefly(t *testing.T) {
	withVendor(t, func(t *testing.T, c *client.Client, w *wire) {
		large := client.Check{Limits: []string{"tokens", "brief"}, Costs: []int64{499, 1}, Key: "k"}
		var sleeper sync.WaitGroup
		defer sleeper.Wait()
		sleeper.Go(func() { timesOf(t, c, large, large) })
		time.Sleep(1500 * time.Millisecond)
		synctest.Wait()
		if checks := w.checks.Load(); checks != 2 {
			t.Errorf("%d checks, expected none while nobody else waits", checks)
		}
		_, w.Decider = vendorNode(t)
		if got := timesOf(t, c, call(1)); got[0] > 1000 {
			t.Errorf("the next caller starts after %d ms", got[0])
		}
	})
}

// abandon leaves a reservation that starts in a second.
func abandon(t *testing.T, c *client.Client) {
	t.Helper()
	timesOf(t, c, call(500))
	ctx, cancel := context.WithCancel(t.Context())
	go func() { synctest.Wait(); cancel() }()
	if _, err := c.WaitCheck(ctx, call(100)); !errors.Is(err, context.Canceled) {
		t.Fatal(err)
	}
}

func TestAbandonedReservationOfSeveralLimits(t *testing.T) {
	for name, test := range map[string]struct {
		check client.Check
		start int64
	}{
		"the same costs":        {call(100), 1000},
		"in another order":      {client.Check{Limits: []string{"tokens", "requests"}, Costs: []int64{100, 1}, Key: "k"}, 1000},
		"denied for its wait":   {client.Check{Limits: []string{"requests", "tokens"}, Costs: []int64{1, 100}, Key: "k", MaxWait: time.Second}, 1000},
		"a smaller second cost": {call(50), 1000},
		"a larger second cost":  {call(200), 3000},
		"another limit":         {client.Check{Limits: []string{"brief", "tokens"}, Costs: []int64{0, 100}, Key: "k"}, 2000},
	} {
		withVendor(t, func(t *testing.T, c *client.Client, _ *wire) {
			abandon(t, c)
			if got := timesOf(t, c, test.check)[0]; got != test.start {
				t.Errorf("%s: starts after %d ms, expected %d", name, got, test.start)
			}
		})
	}
}
