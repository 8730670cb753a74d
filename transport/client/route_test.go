package client

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tokenring/tokenring/test/support/wait"
)

// holderOf is node a for keys that begin with a, and node b for all others.
func holderOf(key string) string {
	if key[0] == 'a' {
		return "a"
	}
	return "b"
}

// twoNodes returns a client of nodes a and b. Each of the two decides for half of all keys. It needs the virtual
// clock, since the client avoids a node that seems slow.
func twoNodes(t *testing.T, named bool) (c *Client, a, b *fakeNode) {
	t.Helper()
	a, b = &fakeNode{name: "a", named: named, holder: holderOf}, &fakeNode{name: "b", named: named, holder: holderOf}
	c = startPair(t, a, b, Config{})
	wait.For(t, 30*time.Second, "both nodes to be connected", func() bool { return c.allLinks()[0].Up() && c.allLinks()[1].Up() })
	return c, a, b
}

// asked makes single checks for a few keys, and returns how many each node got.
func asked(t *testing.T, c *Client, a, b *fakeNode, check Check) (atA, atB int64) {
	t.Helper()
	beforeA, beforeB := a.messages.Load(), b.messages.Load()
	for range 200 {
		if answer, err := c.Check(t.Context(), check); err != nil || answer.Degraded {
			t.Fatalf("%+v, %v", answer, err)
		}
	}
	return a.messages.Load() - beforeA, b.messages.Load() - beforeB
}

// The client asks the node that decides. A few calls go in turn, to see whether that is slower.
func TestClientLearnsTheWay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, a, b := twoNodes(t, true)
		for _, key := range []string{"a1", "a2"} {
			asked(t, c, a, b, Check{Limit: "api", Key: key}) // learns
			if atA, atB := asked(t, c, a, b, Check{Limit: "api", Key: key}); atA < 150 {
				t.Errorf("of 200 checks for %s, its node got %d and the other %d", key, atA, atB)
			}
		}
		if atA, atB := asked(t, c, a, b, Check{Limits: []string{"api", "other"}, Keys: []string{"a1", "b1"}}); atA < 150 {
			t.Errorf("of 200 checks of two limits, the node of the first got %d and the other %d", atA, atB)
		}
	})
}

// Without a name in the stream, without a key, or if a limit has no buckets, nodes are asked in turn.
func TestClientTakesTurns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		old, oldA, oldB := twoNodes(t, false)
		c, a, b := twoNodes(t, true)
		for what, at := range map[string]func() (int64, int64){
			"old nodes":          func() (int64, int64) { return asked(t, old, oldA, oldB, Check{Limit: "api", Key: "a1"}) },
			"an unlimited check": func() (int64, int64) { return asked(t, c, a, b, Check{Limit: "partners", Key: "a3"}) },
		} {
			if atA, atB := at(); atA < 90 || atB < 90 {
				t.Errorf("%s: the nodes got %d and %d of 200 checks, want half each", what, atA, atB)
			}
		}
	})
}

// The nodes may be reached through a load balancer, or the node that decides may be too slow. After a node has
// been replaced by another one, the client learns again.
func TestWaysEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, a, b := twoNodes(t, true)
		asked(t, c, a, b, Check{Limit: "api", Key: "a1"})
		now := c.router.latest.Load()
		l := now.routeOf(&Check{Limit: "api", Key: "a1"})
		if l == nil || now.routeOf(&Check{Limit: "api"}) != nil {
			t.Fatal("expected a route for the key, and none without one")
		}
		l.direct.Store(int64(time.Second))
		if atA, atB := asked(t, c, a, b, Check{Limit: "api", Key: "a1"}); atB < 50 {
			t.Errorf("a slow node got %d checks, and the other one %d", atA, atB)
		}
		other := "elsewhere"
		l.node.Store(&other)
		c.learn(&Answer{Limit: "api", Key: "a1", Node: "a", Burst: 20}, c.pick(c.allLinks(), []*link{l}))
		if got := c.router.latest.Load().routeOf(&Check{Limit: "api", Key: "a1"}); got != nil {
			t.Errorf("the way to a node that no stream reaches is %s", got.addr)
		}
	})
}

// Checks of one call go to the nodes that decide for them. Those of one bucket stay in their order.
func TestCallIsDivided(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, _, _ := twoNodes(t, true)
		var checks []Check
		for i := range 40 {
			checks = append(checks, Check{Limit: "api", Key: fmt.Sprintf("%c%d", 'a'+i%2, i%6), Cost: int64(i + 1)})
		}
		open := make([]int, len(checks))
		for i := range open {
			open[i] = i
		}
		for range 3 {
			answers, err := c.CheckAll(t.Context(), checks)
			if err != nil {
				t.Fatal(err)
			}
			for i, got := range answers {
				if got.Key != checks[i].Key || got.Remaining != checks[i].Cost || got.Node != holderOf(got.Key) {
					t.Fatalf("answer %d is %+v, want that to %+v", i, got, checks[i])
				}
			}
		}
		groups, places := c.groups(c.router.latest.Load(), checks, open), 0
		for _, g := range groups {
			places += len(g.open)
			if !slices.IsSorted(g.open) {
				t.Errorf("the order is %v", g.open)
			}
			for _, at := range g.open {
				if holderOf(checks[at].Key) != holderOf(checks[g.open[0]].Key) {
					t.Errorf("%+v and %+v go the same way", checks[at], checks[g.open[0]])
				}
			}
		}
		if len(groups) != 2 || places != len(checks) {
			t.Errorf("%d groups with %d checks, want 2 with %d", len(groups), places, len(checks))
		}
		checks[3].Limits, checks[3].Limit = []string{"api", "other"}, ""
		if c.isDivided(c.router.latest.Load(), checks, open) {
			t.Error("a call with a check of two limits is divided")
		}
	})
}
