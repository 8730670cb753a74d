//go:build long

package upgrade

import (
	"fmt"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/released"
)

// firstWithPauses is the first release that stores pauses, colocated buckets, accepted gaps and its last good limits file.
const firstWithPauses = "1a945fd"

const pausingLimits = storedLimits + `
  - {name: vendor, quota: 10/876000h, keep_usage: 35d, max_pause: 24h}
  - {name: beside, quota: 10/876000h, colocate_with: vendor, overrides: [{key: vip, quota: 77/876000h}]}
  - {name: paced, rate: 1/24h, burst: 10, max_pause: 24h, colocate_with: vendor}
`

const storedPause = 12 * time.Hour

// What a release has stored survives a rolling upgrade, a rollback, a full cluster restart and a crash of all nodes. The
// limits file is invalid meanwhile, so the nodes have only the limits that the release has saved.
func TestReleasedPausesColocationAndSavedLimits(t *testing.T) {
	for _, commit := range released.Since(t, firstWithPauses) {
		t.Run(commit+"/rolling", func(t *testing.T) {
			c := newPausingCluster(t)
			upgradeAndRollBack(t, c.Cluster, commit, func() { c.store(t) }, func(n *harness.Node) {
				c.WaitSettled(true)
				c.verify(t, n, "vendor", "beside", "paced")
				if page := fixture.ExportUsage(t, n, "edited"); !page.Complete {
					t.Errorf("%s reports the gaps %+v, expected only accepted ones", n.ID, page.Gaps)
				}
			})
		})
		t.Run(commit+"/crash", func(t *testing.T) {
			c := newPausingCluster(t)
			c.StartAllAs(harness.Released(t, commit))
			c.store(t)
			crashAndUpgrade(t, c.Cluster)
			c.verify(t, c.Nodes()[0], "vendor", "beside") // the log has no rates
		})
	}
}

// A pausingCluster has pausingLimits, and knows what a release has stored.
type pausingCluster struct {
	*harness.Cluster
	limitsPath string
	pausedAt   time.Time // no later than the first pause
	used       map[string]int64
	accepted   loss
}

func newPausingCluster(t *testing.T) *pausingCluster {
	path := fixture.LimitsFile(t, pausingLimits)
	flags := []string{"--limits", path, "--snapshot", "1h", "--forward-timeout", "10s"}
	return &pausingCluster{Cluster: harness.New(t, harness.Config{Nodes: 3, Data: true, Flags: flags}), limitsPath: path}
}

func (c *pausingCluster) store(t *testing.T) {
	t.Helper()
	c.WaitSettled(true)
	n, all := c.Nodes()[0], []string{"vendor", "beside", "paced"}
	c.pausedAt, c.used = time.Now(), map[string]int64{}
	for i := range int64(usageKeys) {
		key := fmt.Sprint(storedPrefix, i)
		c.used[key] = 1 + i%9
		fixture.MustCheck(t, n, harness.Check{Limits: all, Key: key}, c.used[key])
		fixture.MustCheck(t, n, harness.Check{Limits: all, Key: key + "-paused", PauseMS: storedPause.Milliseconds()}, 0)
	}
	c.accepted = causeGap(t, n)
	for _, gap := range c.accepted.gaps {
		n.Command("gaps", "accept", gap.ID, "--reason", "a typo")
	}
	page := fixture.ExportUsage(t, n, "edited")
	if !page.Complete || len(page.Gaps) == 0 {
		t.Fatalf("the release reports the gaps %+v, expected accepted ones", page.Gaps)
	}
	c.accepted.gaps = page.Gaps
	fixture.WriteFile(t, c.limitsPath, "limits: [")
}

// verify expects the buckets of these limits, and everything else that was stored. It changes nothing.
func (c *pausingCluster) verify(t *testing.T, n *harness.Node, limits ...string) {
	t.Helper()
	for key, used := range c.used {
		owner := fixture.OwnerOf(t, c.Cluster, harness.Check{Limit: "vendor", Key: key})
		for _, limit := range limits {
			if a := fixture.MustCheck(t, n, harness.Check{Limit: limit, Key: key}, 0); a.Remaining != 10-used || a.Node != owner.ID {
				t.Errorf("%s has answered %+v, expected %d used at %s", n.ID, a, used, owner.ID)
			}
			if limit != "beside" {
				c.wantPaused(t, n, harness.Check{Limit: limit, Key: key + "-paused", DryRun: true})
			}
		}
	}
	fixture.ExpectUsage(t, fixture.ExportUsage(t, n, "vendor"), c.used)
	if a := fixture.MustCheck(t, n, harness.Check{Limit: "beside", Key: "vip"}, 0); a.Burst != 77 {
		t.Errorf("%s has answered %+v, expected the override of the saved limits", n.ID, a)
	}
	c.accepted.verify(t, n)
}

func (c *pausingCluster) wantPaused(t *testing.T, n *harness.Node, check harness.Check) {
	t.Helper()
	a := fixture.MustCheck(t, n, check, 1)
	least := storedPause - time.Since(c.pausedAt)
	if a.Allowed || a.PausedForMS < least.Milliseconds() || a.PausedForMS > storedPause.Milliseconds() {
		t.Errorf("%s has answered %+v, expected a pause of %v to %v", n.ID, a, least, storedPause)
	}
}
