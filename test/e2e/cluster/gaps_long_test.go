//go:build long

package cluster

import (
	"bytes"
	"encoding/json"
	"maps"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	export "github.com/tokenring/tokenring/node/usage"
	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/wait"
	"github.com/tokenring/tokenring/transport/admin"
)

func overviewShowsGap(t *testing.T, n *harness.Node, id string) bool {
	t.Helper()
	var overview admin.Overview
	if err := json.Unmarshal([]byte(n.Operate("GET", "/v1/overview", "")), &overview); err != nil {
		t.Fatal(err)
	}
	return slices.ContainsFunc(overview.Advice, func(a admin.Advice) bool { return strings.Contains(a.Text, "(gap "+id+")") })
}

// A node without replicas is lost with its disk.
func TestAnOperatorClosesAGap(t *testing.T) {
	t.Parallel()
	c := harness.Start(t, harness.Config{Nodes: 2, Data: true, Flags: []string{"--replicas", "0"}, Limits: billedQuota})
	c.WaitSettled(false)
	stays, lost := c.Nodes()[0], c.Nodes()[1]
	expectVerdict := func(when string, n *harness.Node, status int, gauge float64) {
		t.Helper()
		if gotStatus, gotGauge := fixture.UsageStatus(t, n), n.Metric("tokenring_usage_gaps"); gotStatus != status || gotGauge != gauge {
			t.Fatalf("%s, %s has the exit status %d and the gauge %v, expected %d and %v: %+v",
				when, n.ID, gotStatus, gotGauge, status, gauge, fixture.ExportUsage(t, n, "api").UsageStatus)
		}
	}
	fixture.ChargeKeys(t, stays, 200, 1)
	expectVerdict("at first", stays, 0, 0)

	lost.Kill()
	c.WaitSettled(false)
	expectVerdict("after the loss", stays, 2, 1)
	open := openGapsOf(t, stays)
	if len(open) != 1 || open[0].Reason != export.Lost || open[0].Node != lost.ID {
		t.Fatalf("the open gaps are %+v", open)
	}
	id := open[0].ID
	wait.For(t, harness.Slow, "the overview, which is cached, to show the gap", func() bool { return overviewShowsGap(t, stays, id) })
	awaitDoctor(t, stays, regexp.QuoteMeta("(gap "+id+")"), "--ignore", "dead-members")

	const reason = "terminated with its disk"
	expectAccepted := func(when string, n *harness.Node) {
		t.Helper()
		expectVerdict(when, n, 0, 0)
		gaps := fixture.ExportUsage(t, n, "api").Gaps
		if !slices.ContainsFunc(gaps, func(g admin.UsageInterval) bool { return g.ID == id && g.Accepted && g.AcceptedFor == reason }) {
			t.Errorf("%s, %s lists the gaps %+v", when, n.ID, gaps)
		}
	}
	stays.Command("gaps", "accept", id, "--reason", reason)
	expectAccepted("after the acceptance", stays)
	awaitDoctor(t, stays, "", "--ignore", "dead-members")
	wait.For(t, harness.Slow, "the audit record", func() bool {
		return slices.ContainsFunc(strings.Split(stays.Log(), "\n"), func(line string) bool {
			return strings.Contains(line, "gap.accept") && strings.Contains(line, id) && strings.Contains(line, reason)
		})
	})

	stays.Kill()
	if err := os.RemoveAll(lost.Data); err != nil {
		t.Fatal(err)
	}
	for _, n := range c.Nodes() {
		n.Restart()
	}
	c.WaitSettled(false)
	for _, n := range c.Nodes() {
		expectAccepted("after a full cluster restart", n)
		if overviewShowsGap(t, n, id) {
			t.Errorf("the overview of %s still shows the gap", n.ID)
		}
	}
}

// backUp runs the command of the manual, and returns the archive.
func backUp(t *testing.T, dir string) []byte {
	t.Helper()
	var errs bytes.Buffer
	cmd := exec.Command(harness.Binary(t), "backup", dir)
	cmd.Stderr = &errs
	archive, err := cmd.Output()
	if err != nil {
		t.Fatalf("tokenring backup: %v: %s", err, &errs)
	}
	return archive
}

func TestRestoreFromTheBackupOfARunningNode(t *testing.T) {
	t.Parallel()
	c := harness.Start(t, harness.Config{Nodes: 1, Data: true, Flags: []string{"--snapshot", "1s"}, Limits: billedQuota})
	n := c.Nodes()[0]
	used := fixture.ChargeKeys(t, n, 2000, 1)
	awaitSnapshots(t, c.Nodes())

	// Each backup must succeed while the node appends to its log, until it has replaced its snapshot twice.
	var archive []byte
	snapshots := map[time.Time]bool{}
	wait.For(t, harness.Slow, "backups across two snapshots", func() bool {
		fixture.ChargeKeys(t, n, 10, 2)
		archive = backUp(t, n.Data)
		info, err := os.Stat(n.Data + "/buckets")
		if err != nil {
			t.Fatal(err)
		}
		snapshots[info.ModTime()] = true
		return len(snapshots) > 2
	})
	later := fixture.ChargeKeys(t, n, 10, 3)
	n.Leave()

	n.Data = t.TempDir()
	extract := exec.Command("tar", "-xf", "-", "-C", n.Data)
	extract.Stdin = bytes.NewReader(archive)
	if out, err := extract.CombinedOutput(); err != nil {
		t.Fatalf("tar: %v: %s", err, out)
	}
	n.Restart()
	c.WaitSettled(false)
	got := fixture.UsedByKey(t, fixture.ExportUsage(t, n, "api").Usage)
	for key := range later {
		if got[key] != 0 {
			t.Errorf("the backup has %s, which was charged after it", key)
		}
	}
	maps.DeleteFunc(got, func(key string, _ int64) bool { return used[key] == 0 })
	if !maps.Equal(got, used) {
		t.Errorf("the backup has %d of %d keys, or other usage", len(got), len(used))
	}
	open := openGapsOf(t, n)
	if status := fixture.UsageStatus(t, n); status != 2 || len(open) != 1 || open[0].Reason != export.Lost {
		t.Fatalf("the exit status is %d, with the open gaps %+v", status, open)
	}
	n.Command("gaps", "accept", open[0].ID, "--reason", "restored")
	if status := fixture.UsageStatus(t, n); status != 0 {
		t.Errorf("after the acceptance, the exit status is %d", status)
	}
}
