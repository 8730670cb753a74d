//go:build long

package cluster

import (
	"fmt"
	"testing"

	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/support/harness"
)

// Hits count towards --max-memory, whether windows arrive full or fill later, at owners and at replicas.
func TestFullWindowsAgainstMaxMemory(t *testing.T) {
	t.Parallel()
	const (
		memory  = 96 << 20
		buckets = (memory - 64<<20) * 6 / 10 // their documented share
	)
	keys := 600 // of one flood, whose hits take more than that share
	if fixture.Chaos {
		keys = 4000 // and more than the whole memory
	}
	c := harness.Start(t, harness.Config{Nodes: 2, Limits: fixture.LockingLimits + "  - {name: large, window: 1000/1h}",
		Flags: []string{"--max-memory", fmt.Sprint(memory>>20, "MiB"), "--forward-timeout", "10s"}})
	c.WaitSettled(true)
	g := fixture.NewCustomers(c, "locked")
	end := g.LockOut(t)
	var mostBuckets, mostResident float64
	flood := func(prefix string, cost int64) {
		t.Helper()
		for first := 0; first < keys; first += 100 {
			if allowed := fixture.Use(t, c.Nodes()[0], "large", fmt.Sprint(prefix, first, "-"), 100, cost); allowed != 100 {
				t.Fatalf("%d of 100 checks with a cost of %d were allowed", allowed, cost)
			}
			for _, n := range c.Nodes() {
				mostBuckets = max(mostBuckets, n.Metric("tokenring_bucket_bytes"))
				mostResident = max(mostResident, n.Metric("process_resident_memory_bytes"))
			}
		}
	}
	flood("growing", 1)
	flood("growing", 999)
	flood("full", 1000)
	t.Logf("%d windows of 1000 hits: at most %.1f MiB of buckets and %.1f MiB resident", 2*keys, mostBuckets/(1<<20), mostResident/(1<<20))
	// Eviction follows each insertion, so a metric may be read between the two.
	if mostBuckets > buckets*1.1 || mostBuckets < buckets/2 || mostResident > memory {
		t.Errorf("expected about %d bytes of buckets, and at most %d resident", buckets, memory)
	}
	g.WantLocked(t, end)
}
