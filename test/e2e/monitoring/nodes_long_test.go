//go:build linux && long

package monitoring

import (
	"bytes"
	"cmp"
	"context"
	"encoding/base64"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/support/certs"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/redistest"
	"github.com/tokenring/tokenring/test/support/repo"
	"github.com/tokenring/tokenring/test/support/testneed"
	"github.com/tokenring/tokenring/test/support/wait"
)

// appearing are metrics that healthy nodes under load do not have.
var appearing = map[string]string{
	"tokenring_degraded_total": "appears when a check gets no decision in time for the first time",
	"tokenring_broken_links":   "exists while a link is broken, as in TestBrokenLinks",
	"tokenring_slow_members":   "exists while a member is slow, as in TestPartialFaults",
}

// expiring is the one alert for which the nodes give a reason: certificates of tests are valid for a day.
const expiring = "TokenringCertificateExpires firing"

// startNodes starts three nodes with all that has metrics: certificates, a directory, Envoy's rules and Redis. It returns
// the addresses of their metrics. They answer checks until the test ends.
func startNodes(t *testing.T) (targets []string) {
	t.Helper()
	dir := t.TempDir()
	cert, key, ca := certs.New(t).Issue(t, dir, "node")
	gossip := filepath.Join(dir, "gossip.keys")
	if err := os.WriteFile(gossip, []byte(base64.StdEncoding.EncodeToString(make([]byte, 32))), 0o600); err != nil {
		t.Fatal(err)
	}
	const withPlans = "limits: [{name: default, rate: 1/s, burst: 10, plans: {pro: {rate: 5/s}}}]"
	c := harness.New(t, harness.Config{Nodes: 3, Data: true, Limits: withPlans, Flags: []string{
		"--gossip-keys", gossip, "--peer-cert", cert, "--peer-key", key, "--peer-ca", ca,
		"--envoy-config", repo.Path("transport/envoy/rules/testdata/shop.yaml"),
		"--redis-url", redistest.Start(t).URL(),
		"--forward-timeout", "20s", // on a busy machine, too, all checks get a decision
	}})
	for _, n := range c.Nodes() {
		addr := harness.FreeAddr(t)
		targets = append(targets, addr)
		n.Start("--metrics", addr)
	}
	c.WaitReady()
	if _, err := c.Nodes()[0].Check(t.Context(), harness.Check{Key: "once", Plan: "unknown"}); err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithCancel(context.Background())
	var asking sync.WaitGroup
	for _, n := range c.Nodes() {
		asking.Go(func() { ask(ctx, t, n) })
	}
	t.Cleanup(func() {
		stop()
		asking.Wait()
	})
	return targets
}

// ask sends a check every few milliseconds. One client in three comes so often that it is denied.
func ask(ctx context.Context, t *testing.T, n *harness.Node) {
	tick := time.NewTicker(5 * time.Millisecond)
	defer tick.Stop()
	for i := 0; ; i++ {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		key := "often"
		if i%3 > 0 {
			key = fmt.Sprint(i % 1000)
		}
		if _, err := n.Check(ctx, harness.Check{Key: key}); err != nil && ctx.Err() == nil {
			t.Errorf("%s: %v", n.ID, err)
			return
		}
	}
}

// Real nodes have all that the alerts and the dashboard ask for, and no alert fires without a reason.
func TestMonitoringNodes(t *testing.T) {
	testneed.Program(t, "promtool")
	testneed.Program(t, "prometheus")
	targets := startNodes(t)
	p := startPrometheus(t, targets, time.Second)
	t.Run("promtool", func(t *testing.T) { checkMetrics(t, targets) })
	t.Run("alerts", func(t *testing.T) {
		for _, r := range rules(t) {
			p.checkSelectors(t, r.Alert, r.Expr)
		}
	})
	t.Run("dashboard", func(t *testing.T) { p.checkDashboard(t) })
	t.Run("firing", func(t *testing.T) {
		var troubled string
		var last error
		if wait.Until(harness.Slow, func() bool {
			troubled, last = p.troubled()
			return last == nil && troubled == expiring
		}) != nil {
			t.Errorf("alerts: %s (%v), want %s alone", troubled, last, expiring)
		}
	})
}

// checkMetrics lets promtool look for faults in the metrics.
func checkMetrics(t *testing.T, targets []string) {
	for _, addr := range targets {
		reply, err := harness.Do(t.Context(), "GET", "http://"+addr+"/metrics", nil, nil)
		if err != nil {
			t.Fatal(err)
		}
		cmd := exec.CommandContext(t.Context(), "promtool", "check", "metrics")
		cmd.Stdin = bytes.NewReader(reply.Body)
		if out, err := cmd.CombinedOutput(); err != nil || len(out) > 0 {
			t.Errorf("promtool check metrics: %v\n%s", err, out)
		}
	}
}

// checkSelectors reports selectors for which the nodes have no series.
func (p *prometheus) checkSelectors(t *testing.T, of, expr string) {
	t.Helper()
	found := selectors.FindAllStringSubmatch(expr, -1)
	if len(found) == 0 {
		t.Errorf("%s asks for no metric: %s", of, expr)
	}
	for _, s := range found {
		if appearing[s[1]] == "" && p.await(s[0]) == nil {
			t.Errorf("%s asks for %s, which no node has", of, s[0])
		}
	}
}

var (
	legendLabels = regexp.MustCompile(`{{(\w+)}}`)
	labelValues  = regexp.MustCompile(`^label_values\((.*), (\w+)\)$`)
)

// checkDashboard reports queries without an answer, and labels in a legend or a variable that the answer
// lacks.
func (p *prometheus) checkDashboard(t *testing.T) {
	d := readDashboard(t)
	// These nodes are not in Kubernetes, so Grafana finds no namespace and leaves that variable empty.
	fill := strings.NewReplacer("$job", p.job, "$namespace", "", "$instance", ".*")
	check := func(of, expr string, labels ...string) {
		samples := p.await(expr)
		if samples == nil {
			t.Errorf("%s shows nothing: %s", of, expr)
			return
		}
		for _, l := range labels {
			if samples[0].Metric[l] == "" {
				t.Errorf("%s has no label %s: %s", of, l, expr)
			}
		}
	}
	for _, v := range d.Templating.List {
		if query := labelValues.FindStringSubmatch(fill.Replace(v.Query)); query != nil && v.Name == "namespace" {
			check("the variable "+v.Name, query[1])
		} else if query != nil {
			check("the variable "+v.Name, query[1], query[2])
		} else if v.Type == "query" {
			t.Errorf("the variable %s asks for %s, which this test cannot read", v.Name, v.Query)
		}
	}
	for _, panel := range d.Panels {
		for _, target := range panel.Targets {
			// Grafana's window is at least four times the query's minimum step, or else the 15 s that it assumes for scrapes.
			step, err := time.ParseDuration(cmp.Or(target.Interval, "15s"))
			if err != nil {
				t.Fatal(err)
			}
			expr := strings.ReplaceAll(fill.Replace(target.Expr), "$__rate_interval", fmt.Sprint(4*step))
			if strings.Contains(target.Expr, "$__rate_interval") && 4*step < 2*time.Minute {
				t.Errorf("%s can be empty if Prometheus scrapes once a minute: %s", panel.Title, expr)
			}
			p.checkSelectors(t, panel.Title, expr)
			var labels []string
			for _, l := range legendLabels.FindAllStringSubmatch(target.LegendFormat, -1) {
				labels = append(labels, l[1])
			}
			check(panel.Title, expr, labels...)
		}
	}
}
