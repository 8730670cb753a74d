package cluster

import (
	"encoding/json"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tokenring/tokenring/bucket"
	export "github.com/tokenring/tokenring/node/usage"
	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/support/harness"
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

// expectGap checks that an export has a gap, and lacks some keys, but has the right numbers for the others.
func expectGap(t *testing.T, all admin.UsagePage, used map[string]int64, reason export.Reason, node string) {
	t.Helper()
	if len(all.Usage) >= len(used) || !slices.ContainsFunc(all.Incomplete, func(g export.Gap) bool { return g.Reason == reason && g.Node == node }) {
		t.Errorf("%d of %d keys have the gaps %+v, expected %s of %q", len(all.Usage), len(used), all.Incomplete, reason, node)
	}
	for key, n := range fixture.UsedByKey(t, all.Usage) {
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

func TestUsageInMemory(t *testing.T) {
	nodes := harness.Start(t, harness.Config{Nodes: 2, Limits: exportLimits}).Nodes()
	used := fixture.ChargeKeys(t, nodes[0], 600, 900)
	fixture.ExpectUsage(t, fixture.ExportUsage(t, nodes[1], "api"), used)
	expectShadowUsage(t, nodes[0])
	expectPreviousUsage(t, nodes[0], nodes[1])
}

func expectShadowUsage(t *testing.T, n *harness.Node) {
	t.Helper()
	for range 7 {
		if a, err := n.Check(fixture.InTime(t), harness.Check{Limit: "trial", Key: "credential"}); err != nil || !a.Allowed || a.Degraded {
			t.Fatalf("a check in shadow mode got %+v, %v", a, err)
		}
	}
	fixture.ExpectUsage(t, fixture.ExportUsage(t, n, "trial"), map[string]int64{bucket.Digest("credential"): 7})
}

// expectPreviousUsage uses a quota until a period has ended, and compares its export with the responses of that period.
func expectPreviousUsage(t *testing.T, checked, asked *harness.Node) {
	t.Helper()
	periods := map[string]map[string]int64{}
	var all admin.UsagePage
	wait.For(t, harness.Slow, "an export within one period", func() bool {
		answers, err := harness.Checks(fixture.InTime(t), checked.HTTP, harness.Keys("short", "k", 0, 50, 1))
		if err != nil {
			t.Fatal(err)
		}
		for _, a := range answers {
			if periods[a.Period] == nil {
				periods[a.Period] = map[string]int64{}
			}
			periods[a.Period][a.Key]++
		}
		all = fixture.ExportUsage(t, asked, "short", "--period", "previous")
		return all.Complete && len(all.Usage) > 0
	})
	begin, _ := time.Parse(time.RFC3339, all.Usage[0].PeriodStart)
	end, _ := time.Parse(time.RFC3339, all.Usage[0].PeriodEnd)
	fixture.ExpectUsage(t, all, periods[bucket.PeriodOf(begin, end).String()])
}

func TestUsageAfterEvictions(t *testing.T) {
	n := harness.Start(t, harness.Config{Nodes: 1, Flags: []string{"--max-keys", "1000"}, Limits: exportLimits}).Nodes()[0]
	used := fixture.ChargeKeys(t, n, 2000, 1)
	expectGap(t, fixture.ExportUsage(t, n, "api"), used, export.Evicted, n.ID)
	fixture.ExpectUsage(t, fixture.ExportUsage(t, n, "trial"), nil)
}

func TestUsageInRedis(t *testing.T) {
	server := redistest.Start(t)
	flags := fixture.RedisMode(server.URL())
	nodes := harness.Start(t, harness.Config{Nodes: 2, Flags: flags, Limits: exportLimits}).Nodes()
	used := fixture.ChargeKeys(t, nodes[0], 3000, 1)
	all, pages := pagesOf(t, nodes, func(int) {})
	if fixture.ExpectUsage(t, all, used); pages < 2 || all.Usage[0].PeriodEnd != "2069-12-07T00:00:00Z" {
		t.Errorf("%d pages begin with %+v", pages, all.Usage[0])
	}
	expectShadowUsage(t, nodes[0])
	expectPreviousUsage(t, nodes[0], nodes[1])
	server.Kill()
	expectGap(t, fixture.ExportUsage(t, nodes[0], "api"), used, export.Unreachable, "")
}

// A quota that moves starts full. Its report lists each key once, and has a gap that an operator can accept.
func TestUsageOfAQuotaThatHasMoved(t *testing.T) {
	t.Parallel()
	c := harness.Start(t, harness.Config{Nodes: 1, Limits: fixture.TokensAndRequests("", "")})
	n := c.Nodes()[0]
	report := func() (r admin.UsagePage) {
		if err := json.Unmarshal([]byte(n.Operate("GET", "/v1/usage/requests", "")), &r); err != nil {
			t.Fatal(err)
		}
		return r
	}
	n.Operate("PUT", "/v1/limits/new", `{"quota":"3/day","colocate_with":"tokens"}`)
	fixture.MustCheck(t, n, harness.Check{Limit: "requests", Key: "moved"}, 3)
	fixture.MustCheck(t, n, harness.Check{Limit: "requests", Key: "left"}, 3)
	if r := report(); !r.Complete || len(r.Usage) != 2 {
		t.Fatalf("before the move: %+v", r)
	}
	n.Operate("PUT", "/v1/limits", fixture.TokensAndRequests("", ", colocate_with: tokens"))
	fixture.MustCheck(t, n, harness.Check{Limit: "requests", Key: "moved"}, 1)
	r := report()
	if r.Complete || len(r.Usage) != 1 || r.Usage[0].Used != 1 || len(r.Gaps) != 1 {
		t.Fatalf("after the move: %+v", r)
	}
	n.Command("gaps", "accept", r.Gaps[0].ID, "--reason", "moved")
	if r := report(); !r.Complete {
		t.Errorf("after the gap was accepted: %+v", r)
	}
	if other := n.Operate("GET", "/v1/usage/new", ""); !strings.Contains(other, `"complete":true`) {
		t.Errorf("a quota that was colocated from its start: %s", other)
	}
}
