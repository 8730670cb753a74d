package cluster

import (
	"encoding/json"
	"slices"
	"testing"
	"time"

	export "github.com/tokenring/tokenring/node/usage"
	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/redistest"
	"github.com/tokenring/tokenring/test/support/wait"
	"github.com/tokenring/tokenring/transport/admin"
)

func openGapsOf(t *testing.T, n *harness.Node) []admin.OpenGap {
	t.Helper()
	var list admin.GapList
	if err := json.Unmarshal([]byte(n.Command("gaps", "-o", "json")), &list); err != nil {
		t.Fatal(err)
	}
	return list.Gaps
}

// One of two nodes is cut off from Redis twice. It pays the first time, and is killed the second time.
func TestGapsInRedisMode(t *testing.T) {
	t.Parallel()
	server, down := redistest.Start(t), redistest.Start(t)
	down.Kill()
	proxy := redistest.StartProxy(t, server, 0, nil)
	c := harness.New(t, harness.Config{Limits: `limits:
- {name: api, quota: 500/876000h, keep_usage: 35d}
- {name: other, quota: 500/876000h, keep_usage: 35d}`})
	direct, proxied := fixture.RedisMode(server.URL()), fixture.RedisMode("redis://"+proxy.Addr())
	reporter, debtor := c.Add(), c.Add()
	reporter.Start(direct...)
	debtor.Start(proxied...)
	c.WaitReady()
	wait.For(t, harness.Slow, "the nodes to meet", func() bool { return len(reporter.Active()) == 2 && len(debtor.Active()) == 2 })
	owe := func() {
		t.Helper()
		proxy.Switch(down)
		server.Do("client", "kill", "type", "normal")
		if a, err := debtor.Check(fixture.InTime(t), harness.Check{Limit: "api", Key: "k"}); err != nil || !a.Allowed || !a.Degraded {
			t.Fatalf("a check without Redis got %+v, %v", a, err)
		}
	}

	owe()
	page := fixture.ExportUsage(t, reporter, "api")
	if !slices.ContainsFunc(page.Incomplete, func(g export.Gap) bool { return g.Reason == export.Pending && g.Node == debtor.ID }) {
		t.Fatalf("while another node owes usage, the report has the gaps %+v", page.Incomplete)
	}
	proxy.Switch(server)
	wait.For(t, harness.Slow, "a complete report", func() bool { page = fixture.ExportUsage(t, reporter, "api"); return page.Complete })
	if fixture.ExpectUsage(t, page, map[string]int64{"k": 1}); len(page.Gaps) > 0 {
		t.Errorf("all is paid, and the report has the gaps %+v", page.Gaps)
	}

	paid := time.Now().UnixNano()
	owe()
	wait.For(t, harness.Slow, "the other node to store the debt", func() bool {
		var record struct {
			Runs []struct{ O map[string]int64 }
		}
		_ = json.Unmarshal([]byte(server.Client().HGet(t.Context(), "tokenring{}gaps", "data").Val()), &record) // it is read again
		return slices.ContainsFunc(record.Runs, func(x struct{ O map[string]int64 }) bool { return x.O["api"] > paid })
	})
	debtor.Kill()
	reporter.Leave()
	debtor.Restart(direct...)
	reporter.Restart(direct...)
	c.WaitReady()
	open := openGapsOf(t, reporter)
	if len(open) != 1 || open[0].Reason != export.Lost || open[0].Node != debtor.ID || !slices.Equal(open[0].Limits, []string{"api"}) {
		t.Fatalf("after the restarts, the open gaps are %+v", open)
	}
	if fixture.ExportUsage(t, debtor, "api").Complete || !fixture.ExportUsage(t, debtor, "other").Complete {
		t.Error("expected that only the report of api is incomplete")
	}
	if got := reporter.Metric("tokenring_usage_gaps"); got != 1 {
		t.Errorf("the gauge is %v, expected 1", got)
	}

	debtor.Command("gaps", "accept", open[0].ID, "--reason", "outage")
	for _, n := range c.Nodes() {
		n.Kill()
	}
	for _, n := range c.Nodes() {
		n.Restart(direct...)
	}
	c.WaitReady()
	page = fixture.ExportUsage(t, reporter, "api")
	if !page.Complete || len(page.Gaps) != 1 || page.Gaps[0].AcceptedFor != "outage" {
		t.Errorf("after the acceptance and a crash with a healthy Redis, the report has the gaps %+v", page.Gaps)
	}
}
