package test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/harness"
	"github.com/tokenring/tokenring/test/long"
)

// Locks, the hits of windows and pending reservations outlast a failover and restarts of all nodes. After each, nothing is
// missing and nothing counts twice. A reset outlasts them too, although the killed node has the lock in its snapshot.
func TestLocksHitsAndReservationsAreKept(t *testing.T) {
	long.Only(t)
	t.Parallel()
	const limits = lockingLimits + markerLimit + `  - {name: hits, window: 5/1h}
  - {name: hourly, rate: 1/h, burst: 1, max_wait: 24h}`
	c := harness.Start(t, harness.Config{Nodes: 3, Data: true, Limits: limits, Flags: []string{"--snapshot", "1s"}})
	c.WaitSettled(true)
	nodes, g := c.Nodes(), newCustomers(c, "kept")
	victim := ownerOf(t, c, harness.Check{Limit: "locking-window", Key: "pardoned"})
	pardoned := &customers{cluster: c, keys: []string{"pardoned"}}
	locksEnd, pardonedEnd := g.lockOut(t), pardoned.lockOut(t)

	// Each step adds one hit and one reservation to each key.
	var steps int64
	step := func() {
		t.Helper()
		g.send(t, harness.Check{Limit: "hits"}, tier{burst: 5}.is(true, steps+1))
		g.send(t, harness.Check{Limit: "hourly", MaxWaitMS: 24 * time.Hour.Milliseconds()}, func(a harness.Answer) error {
			if waits := time.Duration(a.WaitMS) * time.Millisecond; !a.Allowed || waits.Round(time.Hour) != time.Duration(steps)*time.Hour {
				return fmt.Errorf("expected to wait behind %d others", steps)
			}
			return nil
		})
		steps++
	}
	firstHitsEnd := during(time.Hour, step)
	step()
	step() // a debt of two bursts, which is more than a bucket without max_wait can have
	awaitReplicas(t, c, "first")
	awaitSnapshots(t, nodes)

	victim.Kill()
	c.WaitSettled(true)
	g.wantLocked(t, locksEnd)
	pardoned.wantLocked(t, pardonedEnd)
	step()
	for _, limit := range lockingKinds {
		n := running(c)[0]
		if shown := n.Command("key", "show", limit, "pardoned"); !strings.Contains(shown, "locked") {
			t.Errorf("key show does not mention the lock: %s", shown)
		}
		if shown := n.Command("key", "reset", limit, "pardoned") + n.Command("key", "show", limit, "pardoned"); strings.Contains(shown, "locked") {
			t.Errorf("key reset has left the lock: %s", shown)
		}
	}
	pardoned.wantUnlocked(t)
	victim.Restart()
	c.WaitSettled(true)
	pardoned.wantUnlocked(t)

	restartAll := func() {
		t.Helper()
		inRandomOrder(t, nodes)
		c.WaitSettled(true)
		g.wantLocked(t, locksEnd)
		pardoned.wantUnlocked(t)
	}
	for _, n := range nodes {
		n.BeginLeaving()
	}
	for _, n := range nodes {
		if err := n.Wait(); err != nil {
			t.Fatal(err)
		}
	}
	restartAll()
	if full {
		awaitSnapshots(t, nodes)
		for _, n := range nodes {
			n.Kill()
		}
		restartAll()
	}
	step()

	// A transfer cannot know its own delay, so it may prolong a hit by that much.
	asked := time.Now()
	firstHitsEnd.to = firstHitsEnd.to.Add(margin)
	g.send(t, harness.Check{Limit: "hits"}, func(a harness.Answer) error {
		if err := (tier{burst: 5}).is(false, 5)(a); err != nil {
			return err
		}
		return firstHitsEnd.isIn(a.RetryAfterMS, asked)
	})
}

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
