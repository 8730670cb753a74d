package cluster

import (
	"encoding/json"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/redis/go-redis/v9"

	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/long"
	"github.com/tokenring/tokenring/test/support/wait"
)

const (
	capacityLimits = `limits:
  - {name: login, rate: 5/100h}
  - {name: plan, quota: 5/876000h}
  - {name: jobs, concurrent: 1, hold: 1h}
  - {name: flood-login, rate: 50/100h}
  - {name: flood-plan, quota: 10000/876000h}
  - {name: flood-jobs, concurrent: 10, hold: 1h}`
	capacityRules = `domain: shop
descriptors:
  - {key: user, rate_limit: {unit: year, requests_per_unit: 5}}
  - {key: flood-user, rate_limit: {unit: year, requests_per_unit: 5}}`
)

// use takes tokens of some keys, and returns how many of the checks were allowed.
func use(t *testing.T, n *harness.Node, limit, prefix string, keys int, cost int64) (allowed int) {
	t.Helper()
	answers, err := harness.Checks(t.Context(), n.HTTP, harness.Keys(limit, prefix, 0, keys, cost))
	if err != nil {
		t.Fatal(err)
	}
	for _, a := range answers {
		if a.Degraded || a.Error != nil {
			t.Fatalf("%s: %+v", limit, a)
		} else if a.Allowed {
			allowed++
		}
	}
	return allowed
}

func useEnvoy(t *testing.T, n *harness.Node, rule, prefix string, keys int, cost int64) (allowed int) {
	t.Helper()
	for batch := range slices.Chunk(harness.Keys("", prefix, 0, keys, cost), 500) {
		var all []string
		for _, c := range batch {
			all = append(all, fmt.Sprintf(`{"entries":[{"key":%q,"value":%q}],"hitsAddend":%d}`, rule, c.Key, cost))
		}
		reply, err := harness.Do(inTime(t), "POST", "http://"+n.HTTP+"/json", []byte(`{"domain":"shop","descriptors":[`+strings.Join(all, ",")+`]}`), nil)
		var got struct{ Statuses []struct{ Code string } }
		if err != nil || json.Unmarshal(reply.Body, &got) != nil || len(got.Statuses) != len(batch) {
			t.Fatalf("%s: %.200s, %v", rule, reply.Body, err)
		}
		for _, s := range got.Statuses {
			if s.Code == "OK" {
				allowed++
			}
		}
	}
	return allowed
}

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
	long.Only(t)
	const most, victims = 500, 200 // five kinds fill two thirds of three nodes
	c := harness.Start(t, harness.Config{Nodes: 3, Limits: capacityLimits, RESP: true,
		Flags: []string{"--max-keys", strconv.Itoa(most), "--envoy-config", limitsFile(t, capacityRules)}})
	c.WaitSettled(true)
	n := c.Nodes()[0]
	kinds := []struct {
		limit string
		all   int64
		use   func(t *testing.T, n *harness.Node, limit, prefix string, keys int, cost int64) int
	}{{"login", 5, use}, {"plan", 5, use}, {"jobs", 1, use}, {"user", 5, useEnvoy}, {"throttle", 5, useThrottle}}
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
			waitForLog(t, n, "limit=flood-plan", "limit=envoy:shop.flood-user", "limit=CL.THROTTLE")
			c.Nodes()[2].Kill()
			c.WaitSettled(true)
		}
	}
}

func waitForLog(t *testing.T, n *harness.Node, texts ...string) {
	t.Helper()
	for _, text := range texts {
		wait.For(t, harness.Slow, fmt.Sprintf("%q in the log of %s", text, n.ID), func() bool { return strings.Contains(n.Log(), text) })
	}
}

func waitForAdvice(t *testing.T, n *harness.Node, text string) {
	t.Helper()
	wait.For(t, harness.Slow, fmt.Sprintf("%q on the admin page", text), func() bool {
		var overview struct{ Advice json.RawMessage }
		return json.Unmarshal([]byte(n.Operate(http.MethodGet, "/v1/overview", "")), &overview) == nil && strings.Contains(string(overview.Advice), text)
	})
}

func sumOf(c *harness.Cluster, metric string) (sum float64) {
	for _, n := range running(c) {
		sum += n.Metric(metric)
	}
	return sum
}

// With the fullest node at 90 % of --max-keys, a full cluster restart, a rolling restart with new keys and a failover
// lose nothing, and operators are told that there is no headroom.
func TestRestartsNearTheCap(t *testing.T) {
	long.Only(t)
	const keys, newKeys = 15_000, 100
	c := harness.Start(t, harness.Config{Nodes: 3, Limits: capacityLimits, Data: true})
	c.WaitSettled(true)
	nodes := c.Nodes()
	use(t, nodes[0], "flood-plan", "v", keys, 6000)
	fullest := slices.MaxFunc(nodes, func(a, b *harness.Node) int { return int(a.Metric("tokenring_keys") - b.Metric("tokenring_keys")) })
	flags := []string{"--max-keys", fmt.Sprint(int(fullest.Metric("tokenring_keys") / 0.9))}
	if log := fullest.Log(); strings.Contains(log, "headroom") || strings.Contains(log, "without --data") {
		t.Errorf("a node with --data and much room warns: %s", log)
	}
	intact := func(after string) {
		t.Helper()
		c.WaitSettled(true)
		lossy := sumOf(c, `tokenring_evictions_total{kind="lossy"}`)
		if reset := use(t, nodes[0], "flood-plan", "v", keys, 6000); reset > 0 || lossy > 0 {
			t.Fatalf("after %s, %d of %d quotas are reset, and %v buckets were evicted", after, reset, keys, lossy)
		}
		wait.For(t, harness.Slow, "a replica of each bucket", func() bool { return sumOf(c, "tokenring_keys") == sumOf(c, "tokenring_copies") })
	}
	for _, n := range nodes {
		n.BeginLeaving()
	}
	wait.For(t, harness.Slow, "all nodes to stop", func() bool { return len(running(c)) == 0 })
	for _, n := range nodes {
		n.Restart(flags...)
	}
	intact("a full cluster restart")
	waitForLog(t, fullest, "could not lose a node without evicting")
	waitForAdvice(t, nodes[0], "could not lose a node without evicting")
	for i, n := range nodes {
		n.Leave()
		use(t, nodes[(i+1)%3], "flood-plan", fmt.Sprint("new", i, "-"), newKeys, 1)
		n.Restart(flags...)
		intact("a restart of " + n.ID)
	}
	nodes[2].Kill()
	intact("a failover")
}

// Replicas that do not fit into --max-memory do not count, and are completed once they fit.
func TestReplicasAgainstMaxMemory(t *testing.T) {
	long.Only(t)
	c := harness.New(t, harness.Config{Nodes: 2, Limits: capacityLimits})
	large, small := c.Nodes()[0], c.Nodes()[1]
	large.Start()
	small.Start("--max-memory", "64MiB")
	c.WaitSettled(true)
	use(t, large, "flood-plan", strings.Repeat("k", 1000), 11_000, 1)
	waitForLog(t, small, "replicas on this node have lost buckets")
	waitForAdvice(t, large, "have lost buckets to eviction")
	wait.For(t, harness.Slow, "incomplete replicas not to count", func() bool {
		incomplete := small.Metric("tokenring_incomplete_replicas")
		return incomplete > 0 && sumOf(c, "tokenring_partitions_replicated") == 4093-incomplete
	})
	if bytes := small.Metric("tokenring_bucket_bytes"); bytes > 8<<20 {
		t.Errorf("the buckets take %v bytes, want at most 8 MiB", bytes)
	}
	c.Add().Start()
	c.Add().Start()
	c.WaitSettled(true)
	wait.For(t, harness.Slow, "a replica of each bucket", func() bool { return sumOf(c, "tokenring_keys") == sumOf(c, "tokenring_copies") })
}

func TestEnvoyRulesWithTheSameNumbers(t *testing.T) {
	const victims = 400
	n := alone(t, "--max-keys", "500", "--envoy-config", limitsFile(t, capacityRules))
	useEnvoy(t, n, "user", "v", victims, 3)
	useEnvoy(t, n, "flood-user", "f", 5000, 5)
	if reset := useEnvoy(t, n, "user", "v", victims, 3); reset > 0 {
		t.Errorf("a flood of another rule has reset %d of %d buckets", reset, victims)
	}
}

func TestWarningsOfLostUsage(t *testing.T) {
	t.Parallel()
	c := harness.Start(t, harness.Config{Nodes: 2, Limits: capacityLimits,
		Flags: []string{"--max-keys", "100", "--envoy-config", limitsFile(t, capacityRules)}})
	first, last := c.Nodes()[0], c.Nodes()[1]
	last.Command("limits", "set", "daily", "--quota", "10/day")
	last.Command("limits", "set", "hourly", "--quota", "10/hour")
	waitForLog(t, last, "without --data, so its usage is lost", "limits=flood-plan,plan", "limits=daily", "envoy:shop.user")
	use(t, last, "flood-plan", "f", 1000, 1)
	waitForLog(t, last, "buckets with usage were evicted", "limit=flood-plan")
	waitForAdvice(t, last, "limits: flood-plan")
	first.Leave()
	last.Leave()
	const lastNode = "this is the last node"
	if strings.Contains(first.Log(), lastNode) || !strings.Contains(last.Log(), lastNode) || regexp.MustCompile("WARN.*hourly").MatchString(last.Log()) {
		t.Error("want a warning of the last node alone, and none of an hourly quota")
	}
}
