//go:build long

package cluster

import (
	"slices"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/internal/speed"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/wait"
)

// standstill is how long a node is stopped, with SIGSTOP, before it goes on.
const standstill = 5 * time.Second

// A node stands still under load and goes on later. The others decide for its keys meanwhile. When it is
// back, it decides for no key that the others have taken over, until each of its partitions is handed back to
// it, once.
func TestStandstillUnderLoad(t *testing.T) {
	c := harness.Start(t, harness.Config{Nodes: 3, Flags: []string{"--forward-timeout", budget.String()}, Limits: loadLimits})
	c.WaitSettled(true)
	nodes := c.Nodes()
	victim, survivors := nodes[1], []*harness.Node{nodes[0], nodes[2]}
	before, movesBefore := epochs(t, c), movesOf(victim, survivors)
	var g generations
	l := fixture.StartLoad(t, fixture.LoadClients, nodes, g.check)
	l.Await(t, 2000)

	f := bringDown(t, victim, (*harness.Node).Stop)
	l.Ask(survivors...)
	states := map[string][]string{} // states in which each of the others has listed the node
	watch := func() {
		for _, n := range survivors {
			states[n.ID] = slices.Compact(append(states[n.ID], n.State(victim.ID)))
		}
	}
	wait.For(t, harness.Slow, "five seconds to pass", func() bool { watch(); return time.Since(f.at) > standstill })
	for _, n := range survivors {
		// It will never hear of the changes that were sent to it, and its copies count no more.
		wait.For(t, harness.Slow, "copies not to be behind", func() bool { return n.Metric("tokenring_replication_unacknowledged_seconds") < 1 })
	}
	back := time.Now()
	victim.Continue()
	wait.For(t, harness.Slow, "the cluster to settle", func() bool { watch(); return c.Unsettled(true) == "" })
	settled := time.Since(back)
	l.Ask(nodes...)
	n, _ := l.Seen(0, fixture.NoSample)
	wait.For(t, harness.Slow, "checks after the return", func() bool { watch(); m, _ := l.Seen(0, fixture.NoSample); return m > n+4000 })
	samples := l.End()

	t.Logf("settled %v after the return", settled.Round(time.Millisecond))
	for id, listed := range states {
		if !slices.Equal(listed, []string{"active", "dead", "active"}) {
			t.Errorf("%s listed the node as %v", id, listed)
		}
	}
	checkDegraded(t, samples, f, back)
	want := movesBefore
	want.claims += float64(checkEpochs(t, before, epochs(t, c), victim.ID))
	if got := movesOf(victim, survivors); got != want {
		t.Errorf("the nodes count %+v, want %+v: one claim of each partition, and handovers to %s alone", got, want, victim.ID)
	}
	assessLosses(t, samples, []fall{f})
}

// checkDegraded wants no degraded answer once the others have found the standstill, and none later than a
// second after the node is back.
func checkDegraded(t *testing.T, samples []fixture.Sample, f fall, back time.Time) {
	t.Helper()
	var in, after time.Duration // when the last one was answered
	count := 0
	for _, s := range samples {
		switch {
		case s.Err != nil:
			t.Errorf("a caller of %s got %v", s.Asked, s.Err)
		case !s.Answer.Degraded:
		case s.At.Before(back):
			count, in = count+1, max(in, s.At.Sub(f.at))
		default:
			count, after = count+1, max(after, s.At.Sub(back))
		}
	}
	t.Logf("%d degraded answers, the last one %v after the stop and %v after the return",
		count, in.Round(time.Millisecond), after.Round(time.Millisecond))
	speed.Within(t, "the end of degraded answers after the stop", in, found+margin)
	speed.Within(t, "the end of degraded answers after the return", after, time.Second+margin)
}

// An era is the time for which one node holds a partition.
type era struct {
	holder string
	epoch  uint64
}

// epochs returns the holder of each partition, and the epoch that the holder reports.
func epochs(t *testing.T, c *harness.Cluster) map[int]era {
	t.Helper()
	held := map[int]era{}
	for _, n := range fixture.Running(c) {
		for _, p := range n.Ring() {
			if p.Role == "holding" {
				held[p.Partition] = era{n.ID, p.Epoch}
			}
		}
	}
	return held
}

// moves are counters that grow if a partition takes a detour on its way back to the victim.
type moves struct {
	claims   float64 // by all nodes
	offered  float64 // partitions that the victim froze to hand them over
	received float64 // buckets that were handed over to other nodes
}

func movesOf(victim *harness.Node, others []*harness.Node) moves {
	m := moves{claims: victim.Metric("tokenring_claims_total"), offered: victim.Metric("tokenring_handoff_freeze_seconds_count")}
	for _, n := range others {
		m.claims += n.Metric("tokenring_claims_total")
		m.received += n.Metric(`tokenring_handoff_buckets_total{direction="in"}`)
	}
	return m
}

// checkEpochs wants partitions of the victim to be claimed and handed back, and no others to move. It returns
// how many have moved.
func checkEpochs(t *testing.T, before, after map[int]era, victim string) (moved int) {
	t.Helper()
	for i, was := range before {
		is := after[i]
		// A claim has the next even counter, and each offer of a handover the next odd one. The victim refuses
		// offers until the sender has merged what it had spent, so epochs do not tell the number of handovers.
		claimedAndBack := is.epoch%2 == 1 && is.epoch > (was.epoch|1)+1
		switch {
		case is.holder != was.holder:
			t.Errorf("partition %d of %s is now held by %q", i, was.holder, is.holder)
		case is.epoch == was.epoch:
		case was.holder == victim && claimedAndBack:
			moved++
		default:
			t.Errorf("partition %d of %s went from epoch %d to %d", i, was.holder, was.epoch, is.epoch)
		}
	}
	t.Logf("%d of %d partitions were claimed and handed back", moved, len(before))
	if moved == 0 {
		t.Error("no partition was claimed: the test has not seen a standstill")
	}
	return moved
}
