//go:build long

package cluster

import (
	"strings"
	"testing"
	"time"

	"github.com/tokenring/tokenring/ring"
	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/wait"
)

// A node is killed, and the other node of its zone has to fetch the replicas over a slow link, which takes many seconds.
// The failover ends with nothing lost, and no partition decides before its replica has arrived.
func TestFailoverOverASlowLink(t *testing.T) {
	harness.NeedHosts(t)
	for i, link := range []struct {
		name, rate, prefix string
		buckets            int
	}{
		{"4 Mbit", "4mbit", "user:", 50_000},
		{"1 Mbit", "1mbit", "user:", 50_000},
		{"4 Mbit with long keys", "4mbit", strings.Repeat("k", 1000), 10_000},
		{"1 Mbit with long keys", "1mbit", strings.Repeat("k", 1000), 3000},
	} {
		t.Run(link.name, func(t *testing.T) {
			if i > 0 {
				onlyFull(t)
			}
			fetchSlowly(t, link.rate, link.prefix, link.buckets)
		})
	}
}

func fetchSlowly(t *testing.T, rate, prefix string, buckets int) {
	c := newZoned(t, harness.Config{Hosts: true}, "a", "a", "b")
	victim, successor, source := c.Nodes()[0], c.Nodes()[1], c.Nodes()[2]
	c.start(c.Nodes()...)
	before, after := victim.Ring(), ring.NewPlacer().Place([]string{successor.ID, source.ID})
	u := usageOf(buckets, prefix, func(check harness.Check) bool {
		p := ring.Partition(check.Limit, check.Key)
		return before[p].Owner == victim.ID && after.Members()[after.Owner(p)] == successor.ID
	})
	u.take(t, []*harness.Node{victim})
	c.awaitReplicas(t)
	if replicas := source.Metric("tokenring_copies"); replicas != float64(buckets) {
		t.Fatalf("the other zone has %v replicas, want all %d", replicas, buckets)
	}
	source.Throttle(rate)
	successor.Throttle(rate)

	l := fixture.StartLoad(t, 4, []*harness.Node{successor}, func(client, i int) harness.Check { return u.peek((client*31_337 + i*7919) % len(u)) })
	begin := time.Now()
	victim.Kill()
	fetched := 0.0
	for fetched < float64(buckets) {
		if wait.Until(harness.Slow, func() bool { return successor.Metric("tokenring_keys") > fetched }) != nil {
			t.Fatalf("the failover has stalled for %v at %v of %d buckets", harness.Slow, fetched, buckets)
		}
		fetched = successor.Metric("tokenring_keys")
	}
	t.Logf("%d buckets were fetched within %v", buckets, time.Since(begin).Round(time.Millisecond))

	costs := map[string]int64{}
	for _, check := range u {
		costs[check.Key] = *check.Cost
	}
	for _, s := range l.End() {
		if s.Err != nil || !s.Answer.Degraded && s.Answer.Remaining != fixture.TwentyBurst-costs[s.Key] {
			t.Fatalf("during the failover, a bucket with a usage of %d answered %+v, %v", costs[s.Key], s.Answer, s.Err)
		}
	}
	c.WaitSettled(false)
	u.audit(t, []*harness.Node{successor}, "the failover")
}
