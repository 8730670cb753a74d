//go:build long

package cluster

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	nodeusage "github.com/tokenring/tokenring/node/usage"
	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/support/harness"
)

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
	c := harness.Start(t, harness.Config{Nodes: 3, Limits: fixture.CustomerLimits})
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

	read, err := harness.Do(fixture.InTime(t), "GET", "http://"+c.Nodes()[0].Admin+"/v1/limits/user", nil, nil)
	if err != nil {
		t.Fatal(err)
	}
	statuses := make([]int, 30)
	atOnce(c, len(statuses), func(i int, n *harness.Node) {
		body := fmt.Appendf(nil, `{"window":"%d/24h"}`, 100+i)
		reply, _ := harness.Do(fixture.InTime(t), "PUT", "http://"+n.Admin+"/v1/limits/user", body, http.Header{"If-Match": read.Header["Etag"]})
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
	c := harness.Start(t, harness.Config{Nodes: 2, Limits: fixture.CustomerLimits})
	n, other := c.Nodes()[1], c.Nodes()[0]
	for round := range 5 {
		n.Leave()
		path := fmt.Sprint("/v1/limits/api/overrides?key=", round)
		other.Operate("PATCH", path, `{"plan":"pro"}`)
		var edit sync.WaitGroup
		edit.Go(func() {
			for ctx := fixture.InTime(t); ctx.Err() == nil; { // until the port is open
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
	c := harness.Start(t, harness.Config{Nodes: 3, Data: true, Limits: fixture.CustomerLimits})
	n, failing := c.Nodes()[2], c.Nodes()[:2]
	c.WaitSettled(true)
	for _, n := range failing {
		n.Stop() // so that neither replaces the other
	}
	for _, n := range failing {
		n.Kill()
	}
	c.WaitSettled(false)
	reply, err := harness.Do(fixture.InTime(t), "DELETE", "http://"+n.Admin+"/v1/keys/api?all=true", nil, nil)
	if err != nil || reply.Status != http.StatusServiceUnavailable || !strings.Contains(string(reply.Body), nodeusage.ErrLost.Error()) {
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
	fixture.InBothBackends(t, func(t *testing.T, flags []string) {
		c := harness.Start(t, harness.Config{Nodes: 3, Limits: fixture.CustomerLimits, Flags: append(flags, "--forward-timeout", "10s")})
		for round := range 40 {
			key := fmt.Sprint(round)
			fixture.MustCheck(t, c.Nodes()[0], harness.Check{Limit: "address", Key: key}, 14)
			var allowed atomic.Int64
			atOnce(c, 40, func(_ int, n *harness.Node) {
				if fixture.MustCheck(t, n, harness.Check{Limits: []string{"user", "address"}, Key: key}, 1).Allowed {
					allowed.Add(1)
				}
			})
			address := fixture.MustCheck(t, c.Nodes()[0], harness.Check{Limit: "address", Key: key}, 0)
			if allowed.Load() > 5 || address.Locked || address.Remaining != 6-allowed.Load() {
				t.Fatalf("round %d: %d attempts were allowed, and the address has %+v", round, allowed.Load(), address)
			}
		}
	})
}
