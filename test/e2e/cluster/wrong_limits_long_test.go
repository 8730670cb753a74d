//go:build long

package cluster

import (
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/redistest"
	"github.com/tokenring/tokenring/test/support/wait"
)

const (
	rightFile = "limits: [{name: api, quota: 5/876000h, keep_usage: 35d, overrides: [{key: vip, quota: 77/876000h}]}]\n"
	typoFile  = "limits: [{name: api, quota: 5/s, keep_usage: 35d}, {name: added, rate: 1/s}]\n"
)

func awaitRefusal(t *testing.T, n *harness.Node, gauge float64) {
	t.Helper()
	wait.For(t, harness.Slow, "the gauge of refused files", func() bool { return n.Metric(`tokenring_file_refused{flag="limits"}`) == gauge })
}

// chargeMore adds to the usage that fixture.ChargeKeys has returned.
func chargeMore(t *testing.T, n *harness.Node, used map[string]int64) {
	t.Helper()
	for key, tokens := range fixture.ChargeKeys(t, n, len(used), 1) {
		used[key] += tokens
	}
}

func TestProtectionRefusesAWrongFile(t *testing.T) {
	fixture.InBothBackends(t, func(t *testing.T, flags []string) {
		file := fixture.NewOwnFile(t, rightFile)
		c := harness.Start(t, harness.Config{Nodes: 1, Data: true, Flags: append(flags, "--protect-usage", file.Flag())})
		first := c.Nodes()[0]
		used := fixture.ChargeKeys(t, first, 50, 1)
		expectLastGood := func(when string, n *harness.Node) {
			t.Helper()
			awaitRefusal(t, n, 1)
			n.WaitLogged(`level=(WARN|ERROR) .*quota: .*/876000h`)
			if shown := n.Operate("GET", "/v1/limits", ""); !strings.Contains(shown, "77/876000h") || strings.Contains(shown, "added") {
				t.Errorf("%s, the limits are %s", when, shown)
			}
			chargeMore(t, n, used)
			fixture.ExpectUsage(t, fixture.ExportUsage(t, n, "api"), used)
		}
		file.Write(t, typoFile)
		expectLastGood("after a reload", first)

		first.Leave()
		first.Restart()
		c.WaitReady()
		expectLastGood("after a restart", first)

		second := c.Add()
		second.Start()
		c.WaitReady()
		expectLastGood("after a join", second)

		second.Command("limits", "apply", string(file), "--prune", "--discard-usage")
		for _, n := range c.Nodes() {
			awaitRefusal(t, n, 0)
			if strings.Contains(n.Log(), "undo this edit") {
				t.Errorf("%s advises to undo a deliberate discard", n.ID)
			}
			if open := openGapsOf(t, n); len(open) > 0 {
				t.Errorf("after the discard, %s lists %+v", n.ID, open)
			}
		}
	})
}

// No node has a disk, and Redis is down at the restart.
func TestRedisKnowsWhatIsBilled(t *testing.T) {
	t.Parallel()
	redis, file := redistest.Start(t), fixture.NewOwnFile(t, rightFile)
	c := harness.Start(t, harness.Config{Nodes: 1, Flags: []string{"--backend", "redis", "--redis-url", redis.URL(), "--protect-usage", file.Flag()}})
	n := c.Nodes()[0]
	used := fixture.ChargeKeys(t, n, 50, 1)
	since := fixture.ExportUsage(t, n, "api").CountedSince
	n.Leave()
	file.Write(t, "limits: [{name: api, rate: 5/s}]\n")
	redis.Pause()
	n.Restart()
	c.WaitReady()
	redis.Resume()
	awaitRefusal(t, n, 1)
	wait.For(t, harness.Slow, "a decision by Redis", func() bool {
		a, err := n.Check(fixture.InTime(t), harness.Keys("default", "k", 0, 1, 1)[0])
		return err == nil && !a.Degraded
	})
	chargeMore(t, n, used)
	page := fixture.ExportUsage(t, n, "api")
	fixture.ExpectUsage(t, page, used)
	if page.CountedSince != since {
		t.Errorf("the restart has moved counted_since from %v to %v", since, page.CountedSince)
	}
	redis.Do("FLUSHALL")
	if after := fixture.ExportUsage(t, n, "api").CountedSince; after == since {
		t.Errorf("an empty Redis still vouches for the time since %v", since)
	}
}

func TestRestartsWhileRedisIsDown(t *testing.T) {
	t.Parallel()
	redis, file := redistest.Start(t), fixture.NewOwnFile(t, rightFile)
	flags := []string{"--backend", "redis", "--redis-url", redis.URL(), "--protect-usage", file.Flag()}
	c := harness.Start(t, harness.Config{Nodes: 1, Data: true, Flags: flags})
	n := c.Nodes()[0]
	fixture.ChargeKeys(t, n, 50, 1)
	n.Leave()
	redis.Kill()
	file.Write(t, typoFile)
	n.Restart()
	c.WaitReady()
	if shown := n.Operate("GET", "/v1/limits", ""); !strings.Contains(shown, "77/876000h") {
		t.Errorf("the limits are %s", shown)
	}

	if a, err := n.Check(fixture.InTime(t), harness.Check{Limit: "api", Key: "owed"}); err != nil || !a.Allowed {
		t.Fatalf("the failure policy has not allowed the check: %+v, %v", a, err)
	}
	wantFailedExit(t, n, "are dropped")
	redis.Restart()
	n.Restart()
	c.WaitReady()
	if page := fixture.ExportUsage(t, n, "api"); page.Complete || !fixture.HasInterval(page, "lost") {
		t.Errorf("the report lacks a check, and has the gaps %+v", page.Gaps)
	}
}

func TestWrongFileWithoutProtectionIsAGap(t *testing.T) {
	fixture.InBothBackends(t, func(t *testing.T, flags []string) {
		file := fixture.NewOwnFile(t, rightFile)
		c := harness.Start(t, harness.Config{Nodes: 1, Data: true, Flags: append(flags, file.Flag())})
		n := c.Nodes()[0]
		used := fixture.ChargeKeys(t, n, 50, 1)
		restartWith := func(text string) {
			n.Leave()
			file.Write(t, text)
			n.Restart()
			c.WaitReady()
		}
		restartWith("limits: [{name: api, quota: 5/876000h}]\n")
		awaitDoctor(t, n, "keep_usage")

		restartWith("limits: [{name: api, rate: 5/s}]\n")
		n.Command("key", "show", "api", slices.Collect(maps.Keys(used))[0]) // a peek is no check
		restartWith(rightFile)
		fixture.ExpectUsage(t, fixture.ExportUsage(t, n, "api"), used)
		awaitDoctor(t, n, "")

		restartWith(typoFile)
		chargeMore(t, n, used)
		restartWith(rightFile)
		open := openGapsOf(t, n)
		if len(open) != 1 || fixture.UsageStatus(t, n) != 2 {
			t.Fatalf("after checks under a typo, the open gaps are %+v", open)
		}
		n.Command("gaps", "accept", open[0].ID, "--reason", "a typo")
		if page := fixture.ExportUsage(t, n, "api"); !page.Complete || !fixture.HasInterval(page, "not_kept") {
			t.Errorf("after the acceptance: %+v", page.UsageStatus)
		}
	})
}
