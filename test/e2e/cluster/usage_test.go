package cluster

import (
	"bytes"
	"encoding/json"
	"maps"
	"net/http"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tokenring/tokenring/bucket"
	export "github.com/tokenring/tokenring/node/usage"
	"github.com/tokenring/tokenring/ring"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/long"
	"github.com/tokenring/tokenring/test/support/redistest"
	"github.com/tokenring/tokenring/test/support/wait"
	"github.com/tokenring/tokenring/transport/admin"
)

const (
	plainQuota   = "limits:\n  - {name: api, quota: 5/876000h}\n"
	exportLimits = plainQuota + `  - {name: trial, quota: 5/876000h, shadow: true, secret: true}
  - {name: short, quota: 1000000/1s, keep_usage: 1s}
`
)

// chargeKeys charges keys of the limit api, some beyond their quota, and returns their usage. Long keys fill many pages.
func chargeKeys(t *testing.T, n *harness.Node, count, keyBytes int) map[string]int64 {
	t.Helper()
	used, checks := map[string]int64{}, harness.Keys("api", strings.Repeat("k", keyBytes), 0, count, 1)
	for i := range checks {
		cost := int64(1 + i%9)
		checks[i].Cost, checks[i].Charge, used[checks[i].Key] = &cost, true, cost
	}
	for some := range slices.Chunk(checks, 200) {
		answers, err := harness.Checks(inTime(t), n.HTTP, some)
		if err != nil || slices.ContainsFunc(answers, func(a harness.Answer) bool { return a.Degraded || a.Error != nil }) {
			t.Fatalf("not all keys were charged: %v", err)
		}
	}
	return used
}

// exportUsage runs the command, and checks that its exit code and its errors agree with its JSON.
func exportUsage(t *testing.T, n *harness.Node, args ...string) (all admin.UsagePage) {
	t.Helper()
	var errs bytes.Buffer
	cmd := exec.Command(harness.Binary(t), append([]string{"usage", "-o", "json", "--admin", n.Admin}, args...)...)
	cmd.Stderr = &errs
	out, err := cmd.Output()
	if json.Unmarshal(out, &all) != nil || all.Complete != (err == nil) || all.Complete != (errs.Len() == 0) {
		t.Fatalf("the command ended with %v, said %q and printed %.200s", err, &errs, out)
	}
	return all
}

func usedByKey(t *testing.T, rows []admin.KeyUsage) map[string]int64 {
	t.Helper()
	used := map[string]int64{}
	for _, row := range rows {
		used[row.Key] = row.Used
	}
	if len(used) != len(rows) {
		t.Errorf("%d keys are repeated", len(rows)-len(used))
	}
	return used
}

func expectUsage(t *testing.T, all admin.UsagePage, used map[string]int64) {
	t.Helper()
	if !all.Complete || !maps.Equal(usedByKey(t, all.Usage), used) {
		t.Errorf("the export has %d rows that differ from the %d expected ones, or gaps: %+v", len(all.Usage), len(used), all.Incomplete)
	}
}

// expectGap checks that an export has a gap, and lacks some keys, but has the right numbers for the others.
func expectGap(t *testing.T, all admin.UsagePage, used map[string]int64, reason export.Reason, node string) {
	t.Helper()
	if len(all.Usage) >= len(used) || !slices.ContainsFunc(all.Incomplete, func(g export.Gap) bool { return g.Reason == reason && g.Node == node }) {
		t.Errorf("%d of %d keys have the gaps %+v, expected %s of %q", len(all.Usage), len(used), all.Incomplete, reason, node)
	}
	for key, n := range usedByKey(t, all.Usage) {
		if used[key] != n {
			t.Fatalf("%s has used %d, expected %d", key, n, used[key])
		}
	}
}

// pagesOf reads the pages of the limit api from the nodes in turn, and calls a function after each but the last.
func pagesOf(t *testing.T, nodes []*harness.Node, between func(pages int)) (all admin.UsagePage, pages int) {
	t.Helper()
	for {
		var page admin.UsagePage
		if err := json.Unmarshal([]byte(nodes[pages%len(nodes)].Operate(http.MethodGet, "/v1/usage/api?cursor="+all.NextCursor, "")), &page); err != nil {
			t.Fatal(err)
		}
		all.Usage, all.UsageStatus = append(all.Usage, page.Usage...), page.UsageStatus
		if pages++; page.NextCursor == "" {
			return all, pages
		}
		between(pages)
	}
}

// One cursor is continued while a node joins, after another is killed, and while a third leaves.
func TestUsageWhileNodesChange(t *testing.T) {
	long.Only(t)
	c := harness.Start(t, harness.Config{Nodes: 4, Limits: exportLimits})
	nodes := c.Nodes()
	used := chargeKeys(t, nodes[0], 2000, 900)
	all, pages := pagesOf(t, nodes[:2], func(pages int) {
		switch pages {
		case 1:
			added := c.Add()
			added.Start()
			wait.For(t, harness.Slow, "the first handover", func() bool {
				return nodes[0].Metric(`tokenring_handoff_buckets_total{direction="out"}`) > 0
			})
		case 4:
			c.WaitSettled(true)
			nodes[2].Kill()
		case 6:
			nodes[3].BeginLeaving()
		}
	})
	if expectUsage(t, all, used); pages < 8 {
		t.Errorf("the export has only %d pages", pages)
	}
}

func TestUsageInMemory(t *testing.T) {
	nodes := harness.Start(t, harness.Config{Nodes: 2, Limits: exportLimits}).Nodes()
	used := chargeKeys(t, nodes[0], 600, 900)
	expectUsage(t, exportUsage(t, nodes[1], "api"), used)
	expectShadowUsage(t, nodes[0])
	expectPreviousUsage(t, nodes[0], nodes[1])
}

func expectShadowUsage(t *testing.T, n *harness.Node) {
	t.Helper()
	for range 7 {
		if a, err := n.Check(inTime(t), harness.Check{Limit: "trial", Key: "credential"}); err != nil || !a.Allowed || a.Degraded {
			t.Fatalf("a check in shadow mode got %+v, %v", a, err)
		}
	}
	expectUsage(t, exportUsage(t, n, "trial"), map[string]int64{bucket.Digest("credential"): 7})
}

// expectPreviousUsage uses a quota until a period has ended, and compares its export with the responses of that period.
func expectPreviousUsage(t *testing.T, checked, asked *harness.Node) {
	t.Helper()
	periods := map[string]map[string]int64{}
	var all admin.UsagePage
	wait.For(t, harness.Slow, "an export within one period", func() bool {
		answers, err := harness.Checks(inTime(t), checked.HTTP, harness.Keys("short", "k", 0, 50, 1))
		if err != nil {
			t.Fatal(err)
		}
		for _, a := range answers {
			if periods[a.Period] == nil {
				periods[a.Period] = map[string]int64{}
			}
			periods[a.Period][a.Key]++
		}
		all = exportUsage(t, asked, "short", "--period", "previous")
		return all.Complete && len(all.Usage) > 0
	})
	begin, _ := time.Parse(time.RFC3339, all.Usage[0].PeriodStart)
	end, _ := time.Parse(time.RFC3339, all.Usage[0].PeriodEnd)
	expectUsage(t, all, periods[bucket.PeriodOf(begin, end).String()])
}

// The first node stops waiting for the others, and takes their partitions over without their buckets.
func TestUsageAfterASlowRestart(t *testing.T) {
	onlyFull(t)
	c := harness.Start(t, harness.Config{Nodes: 3, Data: true, Flags: []string{"--snapshot", "1s"}, Limits: exportLimits})
	first := c.Nodes()[0]
	used := chargeKeys(t, first, 2000, 1)
	awaitSnapshots(t, c.Nodes())
	for _, n := range c.Nodes() {
		n.Stop()
	}
	for _, n := range c.Nodes() {
		n.Kill()
	}
	first.Restart()
	c.WaitSettled(false)
	all := exportUsage(t, first, "api")
	for _, n := range c.Nodes()[1:] {
		expectGap(t, all, used, export.Lost, n.ID)
		n.Restart()
	}
	c.WaitSettled(false)
	expectUsage(t, exportUsage(t, first, "api"), used)
}

// Each side of a network partition takes over partitions of which it has no replica. That is no loss once it has healed.
func TestUsageAfterANetworkPartition(t *testing.T) {
	long.Only(t)
	harness.NeedHosts(t)
	c := harness.Start(t, harness.Config{Nodes: 3, Hosts: true, Limits: exportLimits})
	c.WaitSettled(true)
	n := c.Nodes()[0]
	used := chargeKeys(t, n, 200, 1)
	c.Split(n)
	var all admin.UsagePage
	wait.For(t, harness.Slow, "the isolated node to own all partitions", func() bool {
		return n.Metric(`tokenring_partitions{state="holding"}`) == ring.Partitions
	})
	all, _ = pagesOf(t, []*harness.Node{n}, func(int) {})
	expectGap(t, all, used, export.Isolated, n.ID)
	for _, other := range c.Nodes()[1:] {
		expectGap(t, all, used, export.Lost, other.ID)
	}
	c.Heal()
	c.WaitSettled(true)
	wait.For(t, harness.Slow, "the merged usage", func() bool {
		all, _ = pagesOf(t, c.Nodes(), func(int) {})
		return all.Complete && maps.Equal(usedByKey(t, all.Usage), used)
	})
}

func TestUsageBelowMinNodes(t *testing.T) {
	long.Only(t)
	c := harness.Start(t, harness.Config{Nodes: 2, Flags: []string{"--min-nodes", "2"}, Limits: exportLimits})
	n := c.Nodes()[0]
	used := chargeKeys(t, n, 200, 1)
	c.Nodes()[1].Kill()
	awaitBelow(t, c, n)
	expectGap(t, exportUsage(t, n, "api"), used, export.BelowMinNodes, n.ID)
}

func TestUsageAfterEvictions(t *testing.T) {
	n := harness.Start(t, harness.Config{Nodes: 1, Flags: []string{"--max-keys", "1000"}, Limits: exportLimits}).Nodes()[0]
	used := chargeKeys(t, n, 2000, 1)
	expectGap(t, exportUsage(t, n, "api"), used, export.Evicted, n.ID)
	expectUsage(t, exportUsage(t, n, "trial"), nil)
}

func TestUsageBesideAnOldNode(t *testing.T) {
	long.Only(t)
	c := harness.New(t, harness.Config{Nodes: 2, Limits: plainQuota})
	n, old := c.Nodes()[0], c.Nodes()[1]
	old.Program = harness.Released(t, "e8f5857")
	n.Start()
	old.Start()
	c.WaitSettled(false)
	used := chargeKeys(t, n, 200, 1)
	expectGap(t, exportUsage(t, n, "api"), used, export.OldVersion, old.ID)
	if log := old.Log(); strings.Contains(log, "is not served") {
		t.Errorf("the old node got a request that it does not know:\n%s", log)
	}
}

func TestUsageInRedis(t *testing.T) {
	server := redistest.Start(t)
	flags := []string{"--backend", "redis", "--redis-url", server.URL()}
	nodes := harness.Start(t, harness.Config{Nodes: 2, Flags: flags, Limits: exportLimits}).Nodes()
	used := chargeKeys(t, nodes[0], 3000, 1)
	all, pages := pagesOf(t, nodes, func(int) {})
	if expectUsage(t, all, used); pages < 2 || all.Usage[0].PeriodEnd != "2069-12-07T00:00:00Z" {
		t.Errorf("%d pages begin with %+v", pages, all.Usage[0])
	}
	expectShadowUsage(t, nodes[0])
	expectPreviousUsage(t, nodes[0], nodes[1])
	server.Kill()
	expectGap(t, exportUsage(t, nodes[0], "api"), used, export.Unreachable, "")
}
