//go:build long

package cluster

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/internal/speed"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/wait"
)

// A limit is changed at one of three nodes under load. When the edit returns, it is in force at all of them. No
// key gets a fresh bucket from that: the buckets do not refill, and tokens that were used stay used.
func TestALimitChangesUnderLoad(t *testing.T) {
	const keys, before, after = 50, 20, 30
	c := harness.Start(t, harness.Config{Nodes: 3, Limits: fixture.Twenty})
	l := fixture.StartLoad(t, fixture.LoadClients, c.Nodes(), func(client, i int) harness.Check {
		return harness.Check{Limit: "twenty", Key: fmt.Sprint((client*7 + i) % keys)}
	})
	l.Await(t, keys*before/2) // some keys are used up, some are not
	begin := time.Now()
	c.Nodes()[0].Operate("PUT", "/v1/limits/twenty", fmt.Sprintf(`{"rate":0,"burst":%d}`, after))
	told := time.Since(begin)
	l.Await(t, 3*keys*after)
	allowed, late := map[string]int{}, time.Duration(0)
	for _, s := range l.End() {
		switch {
		case s.Err != nil || s.Answer.Degraded:
			t.Errorf("%s was asked: %+v, %v", s.Asked, s.Answer, s.Err)
		case s.Answer.Allowed:
			allowed[s.Key]++
		}
		// The answer was decided before it arrived, so this time is an upper bound.
		if s.Answer.Burst == before {
			late = max(late, s.At.Sub(begin))
			if asked := s.At.Add(-s.Took); asked.After(begin.Add(told)) {
				t.Errorf("%s used the old limit for a check that was sent %v after the edit had returned", s.Asked, asked.Sub(begin)-told)
			}
		}
	}
	for key, n := range allowed {
		if n != after {
			t.Errorf("key %s was allowed %d times, want %d", key, n, after)
		}
	}
	if len(allowed) != keys {
		t.Errorf("%d keys were allowed, want %d", len(allowed), keys)
	}
	speed.Within(t, "the edit", late, time.Second)
	t.Logf("all nodes were told after %v; the last answer by the old limit came after %v",
		told.Round(time.Microsecond), max(late, 0).Round(time.Microsecond))
}

// Limits are edited at all nodes while one node is killed, another one leaves, and both come back. In the end
// all nodes have the same limits. A limit that was deleted before stays deleted, though the limits files
// still have it.
func TestNodesAgreeWhateverComesBetween(t *testing.T) {
	c := harness.Start(t, harness.Config{Nodes: 3, Limits: fixture.Twenty + "  - {name: old, rate: 0, burst: 5, overrides: [{key: k, burst: 7}]}\n"})
	nodes := c.Nodes()
	nodes[0].Operate("DELETE", "/v1/limits/old", "")
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	var editing sync.WaitGroup
	var edits atomic.Int64
	for _, n := range nodes {
		editing.Go(func() {
			for i := 0; ctx.Err() == nil; i++ {
				method, path := "PUT", fmt.Sprintf("/v1/limits/new-%d", i%7)
				if i%3 == 0 {
					method = "DELETE"
				} else if i%3 == 1 {
					path = fmt.Sprintf("/v1/limits/twenty/overrides?key=%d", i%5)
				}
				// A node that does not run refuses, and there may be nothing to delete.
				r, err := harness.Do(ctx, method, "http://"+n.Admin+path, fmt.Appendf(nil, `{"rate":0,"burst":%d}`, i), nil)
				if err == nil && r.Status == http.StatusOK {
					edits.Add(1)
				}
			}
		})
	}
	nodes[1].Kill()
	nodes[1].Restart()
	c.WaitReady()
	nodes[2].Leave()
	nodes[2].Restart()
	c.WaitReady()
	stop()
	editing.Wait()
	limits := make([]string, len(nodes))
	wait.For(t, harness.Slow, "all nodes to have the same limits", func() bool {
		for i, n := range nodes {
			limits[i] = n.Operate("GET", "/v1/limits", "")
		}
		return len(slices.Compact(slices.Clone(limits))) == 1
	})
	if strings.Contains(limits[0], `"old"`) {
		t.Errorf("a deleted limit is back: %s", limits[0])
	}
	t.Logf("%d edits", edits.Load())
}

// Resets of keys and overrides take effect at once, also while buckets move between nodes.
func TestOperatingWhileANodeIsRestarted(t *testing.T) {
	c := harness.Start(t, harness.Config{Nodes: 3, Limits: fixture.Twenty})
	n := c.Nodes()[0]
	keys := whileRestarted(c, c.Nodes()[1], func(key string) {
		check := func(cost, burst, left int64) {
			t.Helper()
			a, err := n.Check(fixture.InTime(t), harness.Check{Limit: "twenty", Key: key, Cost: &cost})
			if err != nil || a.Degraded || a.Burst != burst || a.Remaining != left {
				t.Errorf("%+v, %v, want %d of %d left", a, err, left, burst)
			}
		}
		check(15, 20, 5)
		n.Operate("PUT", "/v1/limits/twenty/overrides?key="+key, `{"burst":100}`)
		check(0, 100, 85)
		n.Operate("DELETE", "/v1/limits/twenty/overrides?key="+key, "")
		check(0, 20, 5)
		n.Operate("DELETE", "/v1/keys/twenty?key="+key, "")
		check(0, 20, 20)
	})
	t.Logf("%d keys", keys)
}

// Edits survive a rolling restart of all nodes, though every node reads a limits file that says something
// else. A node that joins later has them too.
func TestEditsOutliveARollingRestart(t *testing.T) {
	c := harness.Start(t, harness.Config{Nodes: 3, Limits: "limits:\n  - {name: api, rate: 1/s}\n  - {name: old, rate: 1/s}\n"})
	first := c.Nodes()[0]
	first.Operate("PUT", "/v1/limits/api", `{"rate":"7/s"}`)
	first.Operate("PUT", "/v1/limits/new", `{"rate":"8/s"}`)
	first.Operate("DELETE", "/v1/limits/old", "")
	first.Operate("PUT", "/v1/limits/api/overrides?key=vip", `{"rate":"9/s"}`)
	want := first.Operate("GET", "/v1/limits", "")
	for _, part := range []string{`"rate":"7/s"`, `"rate":"8/s"`, `"key":"vip","rate":"9/s"`, `"origin":"command","node":"node-1"`} {
		if !strings.Contains(want, part) {
			t.Errorf("%s is missing in %s", part, want)
		}
	}
	for _, n := range c.Nodes() {
		n.Leave()
		n.Restart()
		c.WaitReady()
	}
	c.Add().Start()
	c.WaitReady()
	for _, n := range c.Nodes() {
		if got := n.Operate("GET", "/v1/limits", ""); got != want {
			t.Errorf("%s has\n%s\nwant\n%s", n.ID, got, want)
		}
		if n.CountLogged(`level=INFO .*tokenring limits apply.* limits=`) == 0 {
			t.Errorf("%s does not log that edits take precedence over its limits file", n.ID)
		}
	}
}

// Nodes are replaced one by one, and the new processes read a new limits file. A key goes by the file of the
// node that holds its bucket, also if the bucket comes from a node with the old file.
func TestANewFileIsRolledOut(t *testing.T) {
	path := func(burst int) string {
		p := fixture.LimitsFile(t, fmt.Sprintf("limits:\n  - {name: api, rate: 0, burst: %d}\n", burst))
		return p
	}
	c := harness.New(t, harness.Config{Nodes: 3})
	for _, n := range c.Nodes() {
		n.Start("--limits", path(20))
	}
	c.WaitReady()
	ask := func(cost int64) (answers []harness.Answer) {
		for i := range 30 {
			a, err := c.Nodes()[i%3].Check(fixture.InTime(t), harness.Check{Limit: "api", Key: fmt.Sprint(i), Cost: &cost})
			if err != nil {
				t.Fatal(err)
			}
			answers = append(answers, a)
		}
		return answers
	}
	ask(15)
	for _, n := range c.Nodes() {
		n.Leave()
		n.Restart("--limits", path(40))
		c.WaitReady()
	}
	for _, a := range ask(0) {
		if a.Burst != 40 || a.Remaining != 25 {
			t.Errorf("%+v, want 25 of 40 left", a)
		}
	}
}

// Ten thousand overrides are read at the start of a node, and applied to a running cluster. The log says how
// long that takes.
func TestTenThousandOverrides(t *testing.T) {
	const many = 10_000
	file := func(burst int) string {
		var b strings.Builder
		b.WriteString("limits:\n  - name: api\n    rate: 1/s\n    overrides:\n")
		for i := range many {
			fmt.Fprintf(&b, "      - key: user:%d\n        rate: 100/m\n        burst: %d\n", i, burst+i)
		}
		return b.String()
	}
	ready := func(limits string) (*harness.Cluster, time.Duration) {
		c := harness.New(t, harness.Config{Nodes: 1, Limits: limits})
		begin := time.Now()
		c.Nodes()[0].Start()
		c.WaitReady()
		return c, time.Since(begin)
	}
	_, without := ready(fixture.Twenty)
	_, with := ready(file(5))
	t.Logf("ready after %v without and %v with %d overrides", without.Round(time.Millisecond), with.Round(time.Millisecond), many)
	speed.Within(t, "reading the overrides", with-without, 5*time.Second)

	c := harness.Start(t, harness.Config{Nodes: 3})
	begin := time.Now()
	c.Nodes()[0].Operate("PUT", "/v1/limits", file(7))
	// The answer comes once the other nodes have the file. They take a moment to read it.
	for i, n := range c.Nodes() {
		wait.For(t, harness.Slow, fmt.Sprintf("the overrides at node %d", i+1), func() bool {
			a, err := n.Check(fixture.InTime(t), harness.Check{Limit: "api", Key: fmt.Sprintf("user:%d", many-1), Cost: new(int64(0))})
			return err == nil && a.Burst == 7+many-1
		})
	}
	t.Logf("in force at three nodes after %v", time.Since(begin).Round(time.Millisecond))
}
