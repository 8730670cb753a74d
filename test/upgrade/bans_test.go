//go:build long

package upgrade

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/wait"
)

// beforeBans is the last release without bans, grants and remembered plans.
const beforeBans = "56d3547"

// A cluster is upgraded, uses bans and grants through a crash and a restart from disk, and is rolled back.
func TestBansBesideAnOldNode(t *testing.T) {
	release := harness.Released(t, beforeBans)
	t.Parallel()
	fixture.InBothBackends(t, func(t *testing.T, flags []string) {
		inRedis := slices.Contains(flags, "redis")
		c := harness.New(t, harness.Config{Nodes: 2, Data: true, Flags: append(flags, "--forward-timeout", "10s"), Limits: fixture.CustomerLimits})
		n, old := c.Nodes()[0], c.Nodes()[1]
		old.Program = release
		fixture.StartInRandomOrder(t, c.Nodes())
		c.WaitSettled(!inRedis)
		takeAll := func(used int64) {
			t.Helper()
			for i := range usageKeys {
				if a := fixture.MustCheck(t, fixture.Running(c)[i%len(fixture.Running(c))], harness.Check{Limit: "api", Key: fmt.Sprint(i), Plan: "pro"}, 2000); a.Used != used {
					t.Fatalf("%+v, expected %d used", a, used)
				}
			}
		}
		expect := func(key string, burst int64, banned bool) {
			t.Helper()
			for _, n := range fixture.Running(c) {
				if a := fixture.MustCheck(t, n, harness.Check{Limit: "api", Key: key}, 1); a.Degraded || a.Banned != banned || a.Allowed == banned || a.Burst != burst {
					t.Fatalf("%s has answered %+v, expected a quota of %d and banned %t", n.ID, a, burst, banned)
				}
			}
		}
		takeAll(2000)
		wantEditsRefused(t, n, old, []adminEdit{{"/v1/keys/api/ban?key=banned", ""}, {"/v1/keys/api/grant?key=granted", `{"amount":5}`}})
		n.Command("limits", "set", "api", "--key", "boosted", "--plan", "pro")
		n.Command("limits", "set", "api", "--key", "boosted", "--quota", "77/876000h", "--expires", "24h")
		expect("boosted", 77, false)

		restartAs(c, old, "")
		c.WaitSettled(!inRedis)
		takeAll(4000)
		n.Command("key", "ban", "api", "banned")
		n.Command("key", "grant", "api", "granted", "5")
		n.Command("limits", "rm", "api", "--key", "boosted", "--temporary")
		expectEdits := func() {
			t.Helper()
			expect("banned", 0, true)
			expect("granted", 1005, false)
			expect("boosted", 100000, false)
			for i := range usageKeys {
				var a harness.Answer
				if err := json.Unmarshal([]byte(old.Operate("GET", fmt.Sprint("/v1/keys/api?key=", i), "")), &a); err != nil || a.Plan != "pro" || a.Remaining != 96000 {
					t.Fatalf("%+v, %v, expected the plan pro with 96000 left", a, err)
				}
			}
		}
		expectEdits()
		n.Leave()
		old.Leave()
		fixture.StartInRandomOrder(t, c.Nodes())
		c.WaitSettled(!inRedis)
		n.Kill()
		c.WaitSettled(false)
		expectEdits()
		n.Start()
		c.WaitSettled(!inRedis)

		old.Leave()
		old.Program = release
		old.Start()
		fixture.WaitForLog(t, old, "it speaks versions")
		if old.Wait() == nil {
			t.Error("the old node has exited without an error while a key is banned")
		}
		old.Program = ""
		old.Start()
		c.WaitSettled(!inRedis)
		n.Command("key", "unban", "api", "banned")
		n.Command("key", "grant", "api", "granted", "0")
		wait.For(t, harness.Slow, "the unban", func() bool { return !strings.Contains(old.Operate("GET", "/v1/limits/api", ""), `"bans"`) })
		for _, n := range []*harness.Node{old, n} {
			restartAs(c, n, release)
			c.WaitSettled(!inRedis)
		}
		expect("banned", 1000, false)
		expect("boosted", 100000, false)
		takeAll(6000)
		wantNoComplaints(t, c)
	})
}
