package cluster

import (
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/long"
	"github.com/tokenring/tokenring/test/support/wait"
)

const customerLimits = `limits:
  - {name: api, quota: 1000/876000h, keep_usage: 1d, plans: {pro: {quota: 100000/876000h}}}
  - {name: user, window: 5/24h, lockout: 1h}
  - {name: address, window: 20/24h, lockout: 1h}
`

// atOnce runs a function n times in parallel, each with the next node.
func atOnce(c *harness.Cluster, n int, f func(i int, n *harness.Node)) {
	var all sync.WaitGroup
	for i := range n {
		all.Go(func() { f(i, c.Nodes()[i%len(c.Nodes())]) })
	}
	all.Wait()
}

// I15, for edits that arrive at the same time through different nodes.
func TestParallelEdits(t *testing.T) {
	long.Only(t)
	c := harness.Start(t, harness.Config{Nodes: 3, Limits: customerLimits})
	expectEverywhere := func(path, text string, times int) {
		t.Helper()
		for _, n := range c.Nodes() {
			if got := n.Operate("GET", path, ""); strings.Count(got, text) != times {
				t.Fatalf("%s has %s, expected %s %d times", n.ID, got, text, times)
			}
		}
	}
	atOnce(c, 60, func(i int, n *harness.Node) {
		n.Command("limits", "set", "api", "--plan", fmt.Sprint("plan-", i), "--quota", "7/876000h")
	})
	expectEverywhere("/v1/limits/api", `"plan-`, 60)

	patches := []string{`{"plan":"pro"}`, `{"quota":"9/876000h","expires":"2099-01-01"}`}
	atOnce(c, 60, func(i int, n *harness.Node) {
		if key := fmt.Sprint("?key=", i/3); i%3 == 2 {
			n.Operate("PUT", "/v1/keys/api/ban"+key, "")
		} else {
			n.Operate("PATCH", "/v1/limits/api/overrides"+key, patches[i%3])
		}
	})
	expectEverywhere("/v1/limits/api", `"expires":"2099-01-01T00:00:00Z","then":{"plan":"pro"}`, 20)
	for key := range 20 {
		expectEverywhere(fmt.Sprint("/v1/keys/api?key=", key), `"banned":true`, 1)
	}

	read, err := harness.Do(inTime(t), "GET", "http://"+c.Nodes()[0].Admin+"/v1/limits/user", nil, nil)
	if err != nil {
		t.Fatal(err)
	}
	statuses := make([]int, 30)
	atOnce(c, len(statuses), func(i int, n *harness.Node) {
		body := fmt.Appendf(nil, `{"window":"%d/24h"}`, 100+i)
		reply, _ := harness.Do(inTime(t), "PUT", "http://"+n.Admin+"/v1/limits/user", body, http.Header{"If-Match": read.Header["Etag"]})
		statuses[i] = reply.Status
	})
	winner := slices.Index(statuses, http.StatusOK)
	if others := slices.DeleteFunc(slices.Clone(statuses), func(s int) bool { return s == http.StatusPreconditionFailed }); len(others) != 1 || winner < 0 {
		t.Fatalf("edits with the same If-Match got %v, expected one 200 and otherwise 412", statuses)
	}
	expectEverywhere("/v1/limits/user", fmt.Sprintf(`"window":"%d/`, 100+winner), 1)
}

// A node that has just started must not edit an entry by what it knew before.
func TestEditThroughAStartingNode(t *testing.T) {
	long.Only(t)
	c := harness.Start(t, harness.Config{Nodes: 2, Limits: customerLimits})
	n, other := c.Nodes()[1], c.Nodes()[0]
	for round := range 5 {
		n.Leave()
		path := fmt.Sprint("/v1/limits/api/overrides?key=", round)
		other.Operate("PATCH", path, `{"plan":"pro"}`)
		var edit sync.WaitGroup
		edit.Go(func() {
			for ctx := inTime(t); ctx.Err() == nil; { // until the port is open
				if _, err := harness.Do(ctx, "PATCH", "http://"+n.Admin+path, []byte(`{"quota":"9/876000h","expires":"2099-01-01"}`), nil); err == nil {
					return
				}
			}
		})
		n.Start()
		edit.Wait()
		if got := other.Operate("GET", path, ""); !strings.Contains(got, `"then":{"plan":"pro"}`) {
			t.Fatalf("round %d: %s, expected the boost and the plan", round, got)
		}
		c.WaitSettled(false)
	}
}

func TestResetOfAllKeysFailsWhileSomeAreOnlyOnAFailedNode(t *testing.T) {
	long.Only(t)
	c := harness.Start(t, harness.Config{Nodes: 3, Data: true, Limits: customerLimits})
	n, failing := c.Nodes()[2], c.Nodes()[:2]
	c.WaitSettled(true)
	for _, n := range failing {
		n.Stop() // so that neither replaces the other
	}
	for _, n := range failing {
		n.Kill()
	}
	c.WaitSettled(false)
	reply, err := harness.Do(inTime(t), "DELETE", "http://"+n.Admin+"/v1/keys/api?all=true", nil, nil)
	if err != nil || reply.Status != http.StatusServiceUnavailable || !strings.Contains(string(reply.Body), "reappear when that node returns") {
		t.Errorf("%d %s, %v, expected that not all keys were reached", reply.Status, reply.Body, err)
	}
	for _, n := range failing {
		n.Start()
	}
	c.WaitSettled(false)
	n.Operate("DELETE", "/v1/keys/api?all=true", "")
}

// Attempts on a locked account hold hits of their address for a moment. That must lock no address below its limit.
func TestARaceLocksOnlyKeysAboveTheirLimit(t *testing.T) {
	long.Only(t)
	inBothBackends(t, func(t *testing.T, flags []string) {
		c := harness.Start(t, harness.Config{Nodes: 3, Limits: customerLimits, Flags: append(flags, "--forward-timeout", "10s")})
		for round := range 40 {
			key := fmt.Sprint(round)
			mustCheck(t, c.Nodes()[0], harness.Check{Limit: "address", Key: key}, 14)
			var allowed atomic.Int64
			atOnce(c, 40, func(_ int, n *harness.Node) {
				if mustCheck(t, n, harness.Check{Limits: []string{"user", "address"}, Key: key}, 1).Allowed {
					allowed.Add(1)
				}
			})
			address := mustCheck(t, c.Nodes()[0], harness.Check{Limit: "address", Key: key}, 0)
			if allowed.Load() > 5 || address.Locked || address.Remaining != 6-allowed.Load() {
				t.Fatalf("round %d: %d attempts were allowed, and the address has %+v", round, allowed.Load(), address)
			}
		}
	})
}

// beforeBans is the last release without bans, grants and remembered plans.
const beforeBans = "56d3547"

// A cluster is upgraded, uses bans and grants through a crash and a restart from disk, and is rolled back.
func TestBansBesideAnOldNode(t *testing.T) {
	long.Only(t)
	release := harness.Released(t, beforeBans)
	t.Parallel()
	inBothBackends(t, func(t *testing.T, flags []string) {
		inRedis := slices.Contains(flags, "redis")
		c := harness.New(t, harness.Config{Nodes: 2, Data: true, Flags: append(flags, "--forward-timeout", "10s"), Limits: customerLimits})
		n, old := c.Nodes()[0], c.Nodes()[1]
		old.Program = release
		inRandomOrder(t, c.Nodes())
		c.WaitSettled(!inRedis)
		takeAll := func(used int64) {
			t.Helper()
			for i := range usageKeys {
				if a := mustCheck(t, running(c)[i%len(running(c))], harness.Check{Limit: "api", Key: fmt.Sprint(i), Plan: "pro"}, 2000); a.Used != used {
					t.Fatalf("%+v, expected %d used", a, used)
				}
			}
		}
		expect := func(key string, burst int64, banned bool) {
			t.Helper()
			for _, n := range running(c) {
				if a := mustCheck(t, n, harness.Check{Limit: "api", Key: key}, 1); a.Degraded || a.Banned != banned || a.Allowed == banned || a.Burst != burst {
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
		inRandomOrder(t, c.Nodes())
		c.WaitSettled(!inRedis)
		n.Kill()
		c.WaitSettled(false)
		expectEdits()
		n.Start()
		c.WaitSettled(!inRedis)

		old.Leave()
		old.Program = release
		old.Start()
		waitForLog(t, old, "it speaks versions")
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
