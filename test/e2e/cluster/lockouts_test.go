package cluster

import (
	"fmt"
	"strings"
	"testing"

	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/long"
)

// No flood unlocks a key, at its owner or at its replica: neither exhausted keys of the same limits, nor locked keys of
// another.
func TestFloodsUnlockNoKey(t *testing.T) {
	t.Parallel()
	const limits = lockingLimits + `  - {name: other, window: 1/1h, lockout: 2h}`
	for _, bound := range []struct {
		flag, value, prefix string
		keys                int // of one flood, more than the two nodes hold
		skip                bool
	}{
		{"--max-keys", "200", "flood", 1000, false},
		{"--max-memory", "64MiB", strings.Repeat("f", 1000), 5000, !full},
	} {
		if bound.skip {
			continue
		}
		t.Run(bound.flag, func(t *testing.T) {
			t.Parallel()
			c := harness.Start(t, harness.Config{Nodes: 2, Limits: limits, Flags: []string{bound.flag, bound.value}})
			c.WaitSettled(true)
			n, g := c.Nodes()[0], newCustomers(c, "locked")
			end := g.lockOut(t)
			flood := func(round string) {
				for _, limit := range lockingKinds {
					use(t, n, limit, bound.prefix+round, bound.keys, 1)
					g.wantLocked(t, end)
				}
				var twice []harness.Check
				for _, check := range harness.Keys("other", bound.prefix+round, 0, bound.keys, 1) {
					twice = append(twice, check, check)
				}
				if answers := awaitDecided(t, n, twice); !answers[len(answers)-1].Locked {
					t.Errorf("the last key of a flood is not locked: %+v", answers[len(answers)-1])
				}
				g.wantLocked(t, end)
			}
			flood("a")
			if sumOf(c, `tokenring_evictions_total{kind="lossy"}`) == 0 {
				t.Error("the floods have evicted no usage")
			}
			c.Nodes()[1].Kill()
			c.WaitSettled(false)
			g.wantLocked(t, end)
			flood("b")
		})
	}
}

// Hits count towards --max-memory, whether windows arrive full or fill later, at owners and at replicas.
func TestFullWindowsAgainstMaxMemory(t *testing.T) {
	long.Only(t)
	t.Parallel()
	const (
		memory  = 96 << 20
		buckets = (memory - 64<<20) * 6 / 10 // their documented share
	)
	keys := 600 // of one flood, whose hits take more than that share
	if full {
		keys = 4000 // and more than the whole memory
	}
	c := harness.Start(t, harness.Config{Nodes: 2, Limits: lockingLimits + "  - {name: large, window: 1000/1h}",
		Flags: []string{"--max-memory", fmt.Sprint(memory>>20, "MiB"), "--forward-timeout", "10s"}})
	c.WaitSettled(true)
	g := newCustomers(c, "locked")
	end := g.lockOut(t)
	var mostBuckets, mostResident float64
	flood := func(prefix string, cost int64) {
		t.Helper()
		for first := 0; first < keys; first += 100 {
			if allowed := use(t, c.Nodes()[0], "large", fmt.Sprint(prefix, first, "-"), 100, cost); allowed != 100 {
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
	g.wantLocked(t, end)
}
