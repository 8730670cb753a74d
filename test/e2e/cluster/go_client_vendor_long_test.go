//go:build long

package cluster

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/wait"
	"github.com/tokenring/tokenring/transport/client"
)

func goClientOf(t *testing.T, nodes ...*harness.Node) *client.Client {
	t.Helper()
	config := client.Config{Timeout: harness.Slow}
	for _, n := range nodes {
		config.Addrs = append(config.Addrs, n.GRPC)
	}
	c, err := client.New(config)
	if err != nil {
		t.Fatal(err)
	}
	c.Start()
	t.Cleanup(func() { _ = c.Close(context.Background()) })
	return c
}

// The Go client sends a wait for colocated limits to their owner, and the pause of one client holds for another.
func TestGoClientsShareAVendor(t *testing.T) {
	t.Parallel()
	cluster := harness.Start(t, harness.Config{Nodes: 3, Limits: `limits:
  - {name: tokens, rate: 200k/m, max_wait: 1m, max_pause: 10m}
  - {name: requests, rate: 500/m, max_wait: 1m, colocate_with: tokens}`})
	cluster.WaitSettled(false)
	nodes := cluster.Nodes()
	var c *client.Client
	check := client.Check{Limits: []string{"requests", "tokens"}, Costs: []int64{1, 100}}
	const keys = 200
	forwards := func() (sum float64) {
		for _, from := range nodes {
			for _, to := range nodes {
				count, _ := from.LookupMetric(fmt.Sprintf(`tokenring_forwards_total{peer=%q,result="answered"}`, to.ID))
				sum += count
			}
		}
		return sum
	}
	round := func() (forwarded float64) {
		before := forwards()
		for i := range keys {
			check.Key = fmt.Sprint("account-", i)
			if a, err := c.WaitCheck(t.Context(), check); err != nil || a.Degraded {
				t.Fatalf("%+v, %v", a, err)
			}
		}
		return forwards() - before
	}
	// A client avoids an owner that has been slow, as any can be on a busy machine. So each attempt has a new client.
	wait.For(t, harness.Slow, "a client whose second round needs few forwards", func() bool {
		c = goClientOf(t, nodes...)
		first, second := round(), round()
		t.Logf("%v of %d checks were forwarded at first, and then %v", first, keys, second)
		if first < keys/3 {
			t.Fatal("expected about two thirds at first")
		}
		return second <= keys/10
	})

	if a, err := goClientOf(t, nodes[0]).Pause(t.Context(), "tokens", check.Key, time.Hour); err != nil || a.PausedFor == 0 {
		t.Fatalf("%+v, %v", a, err)
	}
	check.MaxWait = time.Minute
	if a, err := c.WaitCheck(t.Context(), check); !errors.Is(err, client.ErrWaitTooLong) || a.PausedFor < time.Minute {
		t.Errorf("a wait during the pause: %+v, %v", a, err)
	}
}

// A released node neither pauses nor waits for several limits. The client says so, and nothing is taken.
func TestGoClientCallsAVendorThroughAReleasedNode(t *testing.T) {
	t.Parallel()
	cluster := harness.New(t, harness.Config{
		Nodes: 1, Limits: "limits: [{name: tokens, rate: 5/h, max_wait: 1m}, {name: requests, rate: 5/h, max_wait: 1m}]",
	})
	n := cluster.Nodes()[0]
	n.Program = harness.Released(t, "72a1f5d")
	n.Start()
	cluster.WaitReady()
	c, both := goClientOf(t, n), []string{"requests", "tokens"}
	_, one := c.Pause(t.Context(), "tokens", "k", time.Minute)
	_, several := c.Check(t.Context(), client.Check{Limits: both, Key: "k", Pause: time.Minute})
	_, wait := c.WaitCheck(t.Context(), client.Check{Limits: both, Key: "k", Costs: []int64{1, 2}})
	for err, code := range map[error]string{one: "unimplemented", several: "unimplemented", wait: "invalid_argument"} {
		if e, ok := errors.AsType[*client.Error](err); !ok || e.Code != code {
			t.Errorf("%v, expected %s", err, code)
		}
	}
	if a, err := c.Check(t.Context(), client.Check{Limits: both, Key: "k", Look: true}); err != nil || a.Remaining != 5 {
		t.Errorf("%+v, %v, expected full buckets", a, err)
	}
}
