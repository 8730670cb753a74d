package cluster

import (
	"fmt"
	"testing"

	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/redistest"
	"github.com/tokenring/tokenring/test/support/wait"
)

var eachKind = []string{"rate", "quota", "billed", "window", "slots"}

// limitsOfEachKind returns a file with the limits in eachKind. None refills during a test.
func limitsOfEachKind(size int) string {
	return fmt.Sprintf(`limits:
- {name: rate, rate: 1/d, burst: %[1]d}
- {name: quota, quota: %[1]d/876000h}
- {name: billed, quota: %[1]d/876000h, keep_usage: 7d}
- {name: window, window: %[1]d/1h}
- {name: slots, concurrent: %[1]d, hold: 1h}
- {name: paced, rate: 1/d, burst: %[1]d, max_wait: 1s}
- {name: login, window: %[1]d/1h, lockout: 1h}`, size)
}

// expectAllowedOf sends a check so many times, to the nodes in turn. It returns how many responses were degraded.
func expectAllowedOf(t *testing.T, expected, times int, c harness.Check, nodes ...*harness.Node) (degraded int) {
	t.Helper()
	allowed := 0
	for i := range times {
		a, err := nodes[i%len(nodes)].Check(t.Context(), c)
		if err != nil || a.Error != nil {
			t.Fatal(err, a.Error)
		}
		if a.Allowed {
			allowed++
		}
		if a.Degraded {
			degraded++
		}
	}
	if allowed != expected {
		t.Errorf("%s%v, key %s: %d of %d checks were allowed, expected %d", c.Limit, c.Limits, c.Key, allowed, times, expected)
	}
	return degraded
}

// During a rolling restart, nodes allow what the larger file does, and no more.
func TestNodesWithDifferentFilesShareRedis(t *testing.T) {
	flags := fixture.RedisMode(redistest.Start(t).URL())
	small := harness.Start(t, harness.Config{Nodes: 1, Flags: flags, Limits: limitsOfEachKind(5)}).Nodes()[0]
	large := harness.Start(t, harness.Config{Nodes: 1, Flags: flags, Limits: limitsOfEachKind(20)}).Nodes()[0]
	for _, limit := range eachKind {
		expectAllowedOf(t, 20, 100, harness.Check{Limit: limit, Key: "acme"}, small, large)
	}
}

// The debts of a flood would otherwise fill Redis again whenever it has room.
func TestRefusedUsageOfARateExpires(t *testing.T) {
	server := redistest.Start(t, "--maxmemory", "1")
	n := harness.Start(t, harness.Config{Nodes: 1, Flags: fixture.RedisMode(server.URL())}).Nodes()[0]
	if answers, err := harness.Checks(t.Context(), n.HTTP, harness.Keys("default", "invented", 0, 500, 1)); err != nil || !answers[0].Degraded {
		t.Fatalf("expected degraded responses: %v", err)
	}
	wait.For(t, harness.Slow, "refill to pay the debts", func() bool { return n.Metric("tokenring_owed_operations") == 0 })
}

func TestMinNodesIsRefusedInRedisMode(t *testing.T) {
	flags := []string{"--backend", "redis", "--redis-url", "redis://" + harness.FreeAddr(t), "--min-nodes", "2"}
	n := harness.New(t, harness.Config{Nodes: 1, Flags: flags}).Nodes()[0]
	n.Start()
	const want = "--min-nodes: .*--backend redis"
	if err := n.Wait(); err == nil || n.CountLogged(want) == 0 {
		t.Errorf("the node ended with %v and logged %q, want an error and %q", err, n.Log(), want)
	}
}
