//go:build long

package upgrade

import (
	"os"
	"strings"
	"testing"

	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/redistest"
	"github.com/tokenring/tokenring/test/support/released"
	"github.com/tokenring/tokenring/test/support/wait"
)

const invoicedLimits = "limits: [{name: api, quota: 1000/876000h, keep_usage: 35d}]"

// erasingFiles would each lose the usage of invoicedLimits.
var erasingFiles = map[string]string{
	"rate":     "limits: [{name: api, rate: 1000/s}]",
	"period":   "limits: [{name: api, quota: 1000/s, keep_usage: 35d}]",
	"not kept": "limits: [{name: api, quota: 1000/876000h}]",
	"deleted":  "limits: [{name: other, rate: 1/s}]",
}

const (
	lastWithoutProtection = "1a945fd"
	firstWithProtection   = "3f8ebd6e"
)

// An invoicedCluster runs this version with --protect-usage, or a release, which has it only if the flags say so.
type invoicedCluster struct {
	*harness.Cluster
	t    *testing.T
	file string
	used map[string]int64
}

// startInvoiced returns a cluster of a release that has counted usage.
func startInvoiced(t *testing.T, commit string, nodes int, flags ...string) *invoicedCluster {
	c := &invoicedCluster{t: t, file: fixture.LimitsFile(t, invoicedLimits), used: map[string]int64{}}
	c.Cluster = harness.New(t, harness.Config{Nodes: nodes, Data: true, Flags: append(flags, "--limits", c.file, "--forward-timeout", "10s")})
	c.start(harness.Released(t, commit), c.Nodes()...)
	c.bill(c.Nodes()[0])
	return c
}

// start starts nodes with the binary of a release, or with this version for "".
func (c *invoicedCluster) start(program string, nodes ...*harness.Node) {
	for _, n := range nodes {
		n.Program, n.Env = program, nil
		if program == "" {
			n.Env = []string{"TOKENRING_PROTECT_USAGE=true"}
		}
		n.Start()
	}
	c.WaitReady()
}

func (c *invoicedCluster) writeFile(text string) {
	if err := os.Rename(fixture.LimitsFile(c.t, text), c.file); err != nil {
		c.t.Fatal(err)
	}
}

// bill charges keys through a node, and expects an exact report without any gap from every node.
func (c *invoicedCluster) bill(through *harness.Node) {
	c.t.Helper()
	for key, cost := range fixture.ChargeKeys(c.t, through, 60, 1) {
		c.used[key] += cost
	}
	for _, n := range c.Nodes() {
		report := fixture.ExportUsage(c.t, n, "api")
		fixture.ExpectUsage(c.t, report, c.used)
		if len(report.Gaps) > 0 {
			c.t.Errorf("%s reports the gaps %+v", n.ID, report.Gaps)
		}
	}
}

func (c *invoicedCluster) awaitRefusal(want bool) {
	c.t.Helper()
	for _, n := range c.Nodes() {
		wait.For(c.t, harness.Slow, "the verdict of "+n.ID+" on its limits file", func() bool {
			return (n.Metric(`tokenring_file_refused{flag="limits"}`) == 1) == want
		})
	}
}

// refuseAndRestore expects that all nodes refuse their file and go on billing, and that they accept the right one again.
func (c *invoicedCluster) refuseAndRestore() {
	c.t.Helper()
	c.awaitRefusal(true)
	c.bill(c.Nodes()[0])
	c.writeFile(invoicedLimits)
	c.awaitRefusal(false)
	c.bill(c.Nodes()[0])
}

// wantNoFaults looks at the logs and counters of the running processes. Only a refused file may be an error.
func (c *invoicedCluster) wantNoFaults() {
	c.t.Helper()
	for _, n := range c.Nodes() {
		for line := range strings.Lines(n.Log()) {
			isError := strings.Contains(line, "level=ERROR") && !strings.Contains(line, "has billed usage")
			if isError || strings.Contains(line, "damaged") || strings.Contains(line, "malformed") {
				c.t.Errorf("%s has logged %s", n.ID, line)
			}
		}
		for line := range strings.Lines(n.Operate("GET", "/metrics", "")) {
			for _, metric := range []string{`peer_refused_total{kind="malformed"}`, "data_errors_total"} {
				if strings.HasPrefix(line, "tokenring_"+metric) && !strings.HasSuffix(line, " 0\n") {
					c.t.Errorf("%s has %s", n.ID, line)
				}
			}
		}
	}
}

// The usage in a release's --data directory is protected before this version has decided any check.
func TestReleasedDirectoryIsProtected(t *testing.T) {
	for _, commit := range released.Since(t, firstWithPlans) {
		upgrade := func(t *testing.T, atStart, afterwards string) {
			c := startInvoiced(t, commit, 1)
			n := c.Nodes()[0]
			n.Leave()
			c.writeFile(atStart)
			c.start("", n)
			fixture.ExpectUsage(t, fixture.ExportUsage(t, n, "api"), c.used)
			c.writeFile(afterwards)
			c.refuseAndRestore()
			c.wantNoFaults()
		}
		t.Run(commit+"/reload", func(t *testing.T) { upgrade(t, invoicedLimits, erasingFiles["rate"]) })
		for name, wrong := range erasingFiles {
			t.Run(commit+"/"+name, func(t *testing.T) { upgrade(t, wrong, wrong) })
		}
	}
}

// A cluster gets --protect-usage with a rolling upgrade, loses it with a rollback, and gets it again.
func TestReleasedRollbackOfProtection(t *testing.T) {
	old := harness.Released(t, lastWithoutProtection)
	fixture.InBothBackends(t, func(t *testing.T, flags []string) {
		c := startInvoiced(t, lastWithoutProtection, 3, flags...)
		for _, program := range []string{"", old, ""} {
			for _, n := range c.Nodes() {
				n.Leave()
				c.start(program, n)
				c.bill(n)
				c.wantNoFaults()
			}
			if program == "" {
				c.writeFile(erasingFiles["period"])
				c.refuseAndRestore()
				c.wantNoFaults()
			}
		}
	})
}

// What a release has protected stays so, and counted_since stays, through an upgrade, a rollback, and a full restart with a wrong file.
func TestReleasedProtectionAndCountedSince(t *testing.T) {
	for _, commit := range released.Since(t, firstWithProtection) {
		t.Run(commit, func(t *testing.T) {
			fixture.InBothBackends(t, func(t *testing.T, flags []string) {
				c := startInvoiced(t, commit, 3, append(flags, "--protect-usage")...)
				since := fixture.ExportUsage(t, c.Nodes()[0], "api").CountedSince
				verify := func(n *harness.Node) {
					c.bill(n)
					c.wantNoFaults()
					if got := fixture.ExportUsage(t, n, "api").CountedSince; got.IsZero() || !got.Equal(since) {
						t.Errorf("%s counts since %v, and the release since %v", n.ID, got, since)
					}
				}
				for _, program := range []string{"", harness.Released(t, commit)} {
					for _, n := range c.Nodes() {
						n.Leave()
						c.start(program, n)
						verify(n)
					}
				}
				for _, n := range c.Nodes() {
					n.Leave()
				}
				c.writeFile(erasingFiles["period"])
				c.start("", c.Nodes()...)
				c.refuseAndRestore()
				verify(c.Nodes()[0])
			})
		})
	}
}

// The first release with --data has no keep_usage. Its usage is protected once the quota gets that field.
func TestReleasedQuotaBecomesProtected(t *testing.T) {
	c := harness.New(t, harness.Config{Nodes: 1, Data: true, Limits: erasingFiles["not kept"]})
	n := c.Nodes()[0]
	n.Program = harness.Released(t, firstWithQuotas)
	n.Start()
	c.WaitReady()
	fixture.MustCheck(t, n, harness.Check{Limit: "api", Key: "acme"}, 7)
	n.Leave()

	n.Program = ""
	n.Start("--protect-usage", "--limits", fixture.LimitsFile(t, invoicedLimits))
	c.WaitReady()
	reply, err := harness.Do(fixture.InTime(t), "DELETE", "http://"+n.Admin+"/v1/limits/api", nil, nil)
	if err != nil || !strings.Contains(string(reply.Body), "has billed usage") {
		t.Fatalf("the deletion got %s, %v, expected a refusal", reply.Body, err)
	}
	fixture.ExpectUsage(t, fixture.ExportUsage(t, n, "api"), map[string]int64{"acme": 7})
}

func TestReleasedUsageInRedisIsProtected(t *testing.T) {
	c := startInvoiced(t, lastWithoutProtection, 1, "--backend", "redis", "--redis-url", redistest.Start(t).URL())
	c.Nodes()[0].Leave()
	c.writeFile(erasingFiles["rate"])
	c.start("", c.Nodes()...)
	c.refuseAndRestore()
}

// The other node has no record of its terms, so nothing refuses the file.
func TestWrongFileBesideAnOldNode(t *testing.T) {
	c := startInvoiced(t, lastWithoutProtection, 1)
	file, n := fixture.NewOwnFile(t, erasingFiles["rate"]), c.Add()
	n.Start(file.Flag())
	c.WaitSettled(true)
	fixture.ChargeKeys(t, n, 60, 1)
	wait.For(t, harness.Slow, "a gap at the old node", func() bool { return fixture.UsageStatus(t, c.Nodes()[0]) == 2 })
}
