//go:build long

package cluster

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/redis/go-redis/v9"

	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/wait"
)

func useThrottle(t *testing.T, n *harness.Node, limit, prefix string, keys int, cost int64) (allowed int) {
	t.Helper()
	burst := 5
	if strings.HasPrefix(limit, "flood-") {
		burst = 50
	}
	client := redis.NewClient(&redis.Options{Addr: n.RESP, ReadTimeout: harness.Slow, MaxRetries: -1})
	defer client.Close()
	for batch := range slices.Chunk(harness.Keys("", prefix, 0, keys, cost), 500) {
		pipe := client.Pipeline()
		for _, c := range batch {
			pipe.Do(t.Context(), "CL.THROTTLE", limit+c.Key, burst-1, 1, 360_000, cost)
		}
		replies, err := pipe.Exec(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		for _, r := range replies {
			if fields, _ := r.(*redis.Cmd).Int64Slice(); fields[0] == 0 {
				allowed++
			}
		}
	}
	return allowed
}

// I11 through each front end: one flood of each kind after another, before a failover and after it.
func TestFloodsResetNoOtherLimit(t *testing.T) {
	const most, victims = 500, 200 // five kinds fill two thirds of three nodes
	c := harness.Start(t, harness.Config{Nodes: 3, Limits: capacityLimits, RESP: true,
		Flags: []string{"--max-keys", strconv.Itoa(most), "--envoy-config", fixture.LimitsFile(t, capacityRules)}})
	c.WaitSettled(true)
	n := c.Nodes()[0]
	kinds := []struct {
		limit string
		all   int64
		use   func(t *testing.T, n *harness.Node, limit, prefix string, keys int, cost int64) int
	}{{"login", 5, fixture.Use}, {"plan", 5, fixture.Use}, {"jobs", 1, fixture.Use}, {"user", 5, useEnvoy}, {"throttle", 5, useThrottle}}
	for _, k := range kinds {
		if allowed := k.use(t, n, k.limit, "v", victims, k.all); allowed != victims {
			t.Fatalf("%s: %d of %d first checks were allowed", k.limit, allowed, victims)
		}
	}
	for round := range 2 {
		for _, flood := range kinds {
			flood.use(t, n, "flood-"+flood.limit, fmt.Sprint("f", round, "-"), 10*most*(3-round), 1)
			for _, k := range kinds {
				if allowed := k.use(t, n, k.limit, "v", victims, 1); allowed > 0 {
					t.Fatalf("round %d: a flood of %s has reset %d of %d buckets of %s", round, flood.limit, allowed, victims, k.limit)
				}
			}
		}
		if round == 0 {
			fixture.WaitForLog(t, n, "limit=flood-plan", "limit=envoy:shop.flood-user", "limit=CL.THROTTLE")
			c.Nodes()[2].Kill()
			c.WaitSettled(true)
		}
	}
}

// With the fullest node at 90 % of --max-keys, a full cluster restart, a rolling restart with new keys and a failover
// lose nothing, and operators are told that there is no headroom.
func TestRestartsNearTheCap(t *testing.T) {
	const keys, newKeys = 15_000, 100
	c := harness.Start(t, harness.Config{Nodes: 3, Limits: capacityLimits, Data: true})
	c.WaitSettled(true)
	nodes := c.Nodes()
	fixture.Use(t, nodes[0], "flood-plan", "v", keys, 6000)
	fullest := slices.MaxFunc(nodes, func(a, b *harness.Node) int { return int(a.Metric("tokenring_keys") - b.Metric("tokenring_keys")) })
	flags := []string{"--max-keys", fmt.Sprint(int(fullest.Metric("tokenring_keys") / 0.9))}
	if log := fullest.Log(); strings.Contains(log, "headroom") || strings.Contains(log, "without --data") {
		t.Errorf("a node with --data and much room warns: %s", log)
	}
	intact := func(after string) {
		t.Helper()
		c.WaitSettled(true)
		lossy := fixture.SumOf(c, `tokenring_evictions_total{kind="lossy"}`)
		if reset := fixture.Use(t, nodes[0], "flood-plan", "v", keys, 6000); reset > 0 || lossy > 0 {
			t.Fatalf("after %s, %d of %d quotas are reset, and %v buckets were evicted", after, reset, keys, lossy)
		}
		wait.For(t, harness.Slow, "a replica of each bucket", func() bool { return fixture.SumOf(c, "tokenring_keys") == fixture.SumOf(c, "tokenring_copies") })
	}
	for _, n := range nodes {
		n.BeginLeaving()
	}
	wait.For(t, harness.Slow, "all nodes to stop", func() bool { return len(fixture.Running(c)) == 0 })
	for _, n := range nodes {
		n.Restart(flags...)
	}
	intact("a full cluster restart")
	const noHeadroom = "could not lose a node without evicting"
	fixture.WaitForLog(t, fullest, noHeadroom)
	waitForAdvice(t, nodes[0], noHeadroom)
	for i, n := range nodes {
		n.Leave()
		fixture.Use(t, nodes[(i+1)%3], "flood-plan", fmt.Sprint("new", i, "-"), newKeys, 1)
		n.Restart(flags...)
		intact("a restart of " + n.ID)
	}
	nodes[2].Kill()
	intact("a failover")
}

// Replicas that do not fit into --max-memory do not count, and are completed once they fit.
func TestReplicasAgainstMaxMemory(t *testing.T) {
	c := harness.New(t, harness.Config{Nodes: 2, Limits: capacityLimits})
	large, small := c.Nodes()[0], c.Nodes()[1]
	large.Start()
	small.Start("--max-memory", "64MiB")
	c.WaitSettled(true)
	fixture.Use(t, large, "flood-plan", strings.Repeat("k", 1000), 11_000, 1)
	fixture.WaitForLog(t, small, "replicas on this node have lost buckets")
	waitForAdvice(t, large, "have lost buckets to eviction")
	wait.For(t, harness.Slow, "incomplete replicas not to count", func() bool {
		incomplete := small.Metric("tokenring_incomplete_replicas")
		return incomplete > 0 && fixture.SumOf(c, "tokenring_partitions_replicated") == 4093-incomplete
	})
	if bytes := small.Metric("tokenring_bucket_bytes"); bytes > 8<<20 {
		t.Errorf("the buckets take %v bytes, want at most 8 MiB", bytes)
	}
	c.Add().Start()
	c.Add().Start()
	c.WaitSettled(true)
	wait.For(t, harness.Slow, "a replica of each bucket", func() bool { return fixture.SumOf(c, "tokenring_keys") == fixture.SumOf(c, "tokenring_copies") })
}
