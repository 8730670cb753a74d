package cluster

import (
	"context"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/internal/speed"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/long"
	"github.com/tokenring/tokenring/test/support/testseed"
	"github.com/tokenring/tokenring/test/support/wait"
)

// A killing is how a test kills nodes under load.
type killing struct {
	down   time.Duration // until the node is started again
	rounds int
	// programs are the programs of the three nodes, which are killed in this order. Without programs, all
	// nodes run the program under test and are killed in random order.
	programs []string
}

// Nodes are killed under load one at a time, each after all copies are complete. The heirs decide at once,
// and only decisions of the last milliseconds before the death are forgotten.
func TestKillUnderLoad(t *testing.T) {
	long.Only(t)
	k := killing{down: 2 * time.Second, rounds: 3}
	speed.Within(t, "the failover (p99)", k.run(t), time.Second)
}

// Each killed node is started again at once, under its id.
func TestKillAndRestartUnderLoad(t *testing.T) {
	onlyFull(t) // in CI, the simulation has this scenario
	killing{rounds: 3}.run(t)
}

// run returns the p99 of the failover time.
func (k killing) run(t *testing.T) time.Duration {
	c := harness.New(t, harness.Config{Nodes: 3, Limits: loadLimits})
	for i, n := range c.Nodes() {
		if k.programs != nil {
			n.Program = k.programs[i]
		}
		n.Start()
	}
	c.WaitReady()
	c.WaitSettled(true)
	var g generations
	l := startLoad(t, loadClients, c.Nodes(), g.check)
	var falls []fall
	for len(falls) < k.rounds {
		l.await(t, 2000)
		victim := c.Nodes()[testseed.Rand(t).IntN(3)]
		if k.programs != nil {
			victim = c.Nodes()[len(falls)%3]
		}
		falls = append(falls, k.one(t, c, l, victim))
		wait.For(t, harness.Slow, "the time to start it again", func() bool { return time.Since(falls[len(falls)-1].at) >= k.down })
		victim.Restart()
		c.WaitSettled(true)
		l.ask(c.Nodes()...)
	}
	samples := l.end()
	assessCallers(t, samples, falls)
	assessLosses(t, samples, falls)
	return assessTakeover(t, falls)
}

// one kills a node, makes its clients ask the others, and at once checks the buckets that it held.
func (k killing) one(t *testing.T, c *harness.Cluster, l *load, victim *harness.Node) fall {
	t.Helper()
	var keys []string
	for key, holder := range holdersOf(t, victim) {
		if holder == victim.ID {
			keys = append(keys, key)
		}
	}
	f := bringDown(t, victim, (*harness.Node).Kill)
	l.ask(running(c)...)
	f.probes = make([]sample, len(keys))
	var probes sync.WaitGroup
	for i, key := range keys {
		probes.Go(func() {
			n := running(c)[i%2]
			a, err := n.Check(context.Background(), harness.Check{Limit: "api", Key: key, Cost: new(int64)})
			f.probes[i] = sample{at: time.Now(), asked: n.ID, key: key, answer: a, err: err}
		})
	}
	probes.Wait()
	return f
}

// assessTakeover measures how long after each death the buckets of the dead node were decided again, and returns
// the p99.
func assessTakeover(t *testing.T, falls []fall) time.Duration {
	t.Helper()
	var times []time.Duration
	for _, f := range falls {
		for _, p := range f.probes {
			if p.err != nil || p.answer.Degraded || p.answer.Node == f.victim {
				t.Errorf("after the fall of %s, %s answered %+v, %v", f.victim, p.asked, p.answer, p.err)
			}
			times = append(times, p.at.Sub(f.at))
		}
	}
	slices.Sort(times)
	p99 := quantile(times, 0.99)
	t.Logf("%d buckets of dead nodes were decided again after p50 %v, p99 %v, max %v", len(times), quantile(times, 0.5).Round(time.Millisecond),
		p99.Round(time.Millisecond), quantile(times, 1).Round(time.Millisecond))
	if len(times) == 0 {
		t.Error("the dead nodes owned no bucket")
	}
	return p99
}

// Two of three nodes are killed at the same moment, among them the holder and the heir of some keys. The
// buckets of these keys are lost, so each key gets at most one more burst. Callers of the third node see no
// error.
func TestHolderAndHeirDie(t *testing.T) {
	onlyFull(t) // in CI, the simulation has this scenario
	c := harness.Start(t, harness.Config{Nodes: 3, Limits: loadLimits})
	c.WaitSettled(true)
	var g generations
	l := startLoad(t, loadClients, c.Nodes(), g.check)
	l.await(t, 4000)
	survivor := c.Nodes()[0]
	l.ask(survivor)
	begin := time.Now()
	for _, n := range c.Nodes()[1:] {
		n.Kill()
	}
	wait.For(t, harness.Slow, "the third node to hold all partitions", func() bool { return len(survivor.Active()) == 1 && survivor.Ready() })
	took := time.Since(begin)
	l.await(t, 4000)
	allowed, degraded, beyond := map[string]int{}, 0, 0
	for _, s := range l.end() {
		switch {
		case s.err != nil && s.asked == survivor.ID:
			t.Errorf("a caller of %s got %v", s.asked, s.err)
		case s.err != nil: // a dead node was asked
		case s.answer.Degraded:
			degraded++
		case s.answer.Allowed:
			allowed[s.key]++
		}
	}
	for key, n := range allowed {
		if n > 2*twentyBurst {
			t.Errorf("%s gave %d, want at most two bursts of %d", key, n, twentyBurst)
		}
		beyond += max(0, n-twentyBurst)
	}
	t.Logf("%d buckets gave %d beyond their limits; all partitions are held again after %v; %d answers degraded",
		len(allowed), beyond, took.Round(time.Millisecond), degraded)
}
