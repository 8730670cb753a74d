package cluster

import (
	"encoding/json"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/redistest"
)

// inBothBackends runs a test with buckets in memory and in Redis. It passes the flags of the nodes.
func inBothBackends(t *testing.T, test func(t *testing.T, flags []string)) {
	t.Run("cluster", func(t *testing.T) {
		t.Parallel()
		test(t, nil)
	})
	t.Run("redis", func(t *testing.T) {
		t.Parallel()
		test(t, []string{"--backend", "redis", "--redis-url", redistest.Start(t).URL()})
	})
}

// A tier is the plan that responses name, "" for none, and its capacity.
type tier struct {
	plan  string
	burst int64
}

// customers are keys that all send the same checks. Successive checks of a key go to different nodes.
type customers struct {
	cluster *harness.Cluster
	keys    []string
	turn    int
}

// newCustomers returns enough keys for each of three nodes to own some.
func newCustomers(c *harness.Cluster, prefix string) *customers {
	g := &customers{cluster: c}
	for i := range 9 {
		g.keys = append(g.keys, fmt.Sprint(prefix, "-", i))
	}
	return g
}

// send sends a check for each key, and passes the responses to judge.
func (g *customers) send(t *testing.T, c harness.Check, judge func(harness.Answer) error) {
	t.Helper()
	nodes := running(g.cluster)
	g.turn++
	for i, key := range g.keys {
		c.Key = key
		n := nodes[(g.turn+i)%len(nodes)]
		a, err := n.Check(inTime(t), c)
		if err == nil {
			err = judge(a)
		}
		if err != nil || a.Degraded {
			sent, _ := json.Marshal(c) // it has only strings and numbers
			t.Fatalf("%s at %s: %+v: %v", sent, n.ID, a, err)
		}
	}
}

// is returns a judge of one limit's response. Only quotas report usage beyond their capacity.
func (p tier) is(allowed bool, used int64) func(harness.Answer) error {
	return func(a harness.Answer) error {
		if a.Allowed != allowed || a.Plan != p.plan || a.Burst != p.burst || a.Remaining != max(0, p.burst-used) || a.Period != "" && a.Used != used {
			return fmt.Errorf("expected allowed %t, plan %q, and %d of %d used", allowed, p.plan, used, p.burst)
		}
		return nil
	}
}

// take raises the usage of each key one token at a time. If none is left then, the next check must be denied.
func (g *customers) take(t *testing.T, c harness.Check, p tier, from, to int64) {
	t.Helper()
	for used := from + 1; used <= to; used++ {
		g.send(t, c, p.is(true, used))
	}
	if to >= p.burst {
		g.send(t, c, p.is(false, to))
	}
}

// peek expects this usage of each key.
func (g *customers) peek(t *testing.T, c harness.Check, p tier, used int64) {
	t.Helper()
	c.Cost = new(int64)
	g.send(t, c, p.is(true, used))
}

// override sets the same override for each key.
func (g *customers) override(limit, body string) {
	for _, key := range g.keys {
		running(g.cluster)[0].Operate("PUT", "/v1/limits/"+limit+"/overrides?key="+key, body)
	}
}

func (g *customers) removeOverrides(limit string) {
	for _, key := range g.keys {
		running(g.cluster)[0].Operate("DELETE", "/v1/limits/"+limit+"/overrides?key="+key, "")
	}
}

// wantReport expects a complete usage report with this usage of each key.
func (g *customers) wantReport(t *testing.T, limit string, used int64) {
	t.Helper()
	want := map[string]int64{}
	for _, key := range g.keys {
		want[key] = used
	}
	got, complete := usageReport(t, running(g.cluster)[0], limit)
	maps.DeleteFunc(got, func(key string, _ int64) bool { return !slices.Contains(g.keys, key) })
	if !complete || !maps.Equal(got, want) {
		t.Errorf("the report of %s has %v, complete %t, expected %d for each of %q", limit, got, complete, used, g.keys)
		t.Log(running(g.cluster)[0].Operate("GET", "/v1/usage/"+limit, ""))
	}
}

// usageReport reads all pages of a limit's report for the current period.
func usageReport(t *testing.T, n *harness.Node, limit string) (used map[string]int64, complete bool) {
	t.Helper()
	used, complete = map[string]int64{}, true
	for cursor := ""; ; {
		var page struct {
			Usage []struct {
				Key  string
				Used int64
			}
			Next     string `json:"next_cursor"`
			Complete bool
		}
		if err := json.Unmarshal([]byte(n.Operate("GET", "/v1/usage/"+limit+"?cursor="+url.QueryEscape(cursor), "")), &page); err != nil {
			t.Fatal(err)
		}
		for _, row := range page.Usage {
			used[row.Key] += row.Used // a repeated key shows as too much usage
		}
		if complete, cursor = complete && page.Complete, page.Next; cursor == "" {
			return used, complete
		}
	}
}

// billingDate returns the midnight that is some days away. As a billing day, its day ends the current period.
func billingDate(days int) time.Time {
	return time.Now().UTC().Truncate(24*time.Hour).AddDate(0, 0, days)
}

// endsAt returns a judge of the end of a quota's period.
func endsAt(end time.Time) func(harness.Answer) error {
	return func(a harness.Answer) error {
		if got := time.Now().Add(time.Duration(a.ResetAfterMS) * time.Millisecond); got.Sub(end).Abs() > harness.Slow {
			return fmt.Errorf("the period ends at %v, expected %v", got, end)
		}
		return nil
	}
}
