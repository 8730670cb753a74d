package cluster

import (
	"context"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/support/harness"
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
	l := fixture.StartLoad(t, fixture.LoadClients, c.Nodes(), g.check)
	var falls []fall
	for len(falls) < k.rounds {
		l.Await(t, 2000)
		victim := c.Nodes()[testseed.Rand(t).IntN(3)]
		if k.programs != nil {
			victim = c.Nodes()[len(falls)%3]
		}
		falls = append(falls, k.one(t, c, l, victim))
		wait.For(t, harness.Slow, "the time to start it again", func() bool { return time.Since(falls[len(falls)-1].at) >= k.down })
		victim.Restart()
		c.WaitSettled(true)
		l.Ask(c.Nodes()...)
	}
	samples := l.End()
	assessCallers(t, samples, falls)
	assessLosses(t, samples, falls)
	return assessTakeover(t, falls)
}

// one kills a node, makes its clients ask the others, and at once checks the buckets that it held.
func (k killing) one(t *testing.T, c *harness.Cluster, l *fixture.Load, victim *harness.Node) fall {
	t.Helper()
	var keys []string
	for key, holder := range holdersOf(t, victim) {
		if holder == victim.ID {
			keys = append(keys, key)
		}
	}
	f := bringDown(t, victim, (*harness.Node).Kill)
	l.Ask(fixture.Running(c)...)
	f.probes = make([]fixture.Sample, len(keys))
	var probes sync.WaitGroup
	for i, key := range keys {
		probes.Go(func() {
			n := fixture.Running(c)[i%2]
			a, err := n.Check(context.Background(), harness.Check{Limit: "api", Key: key, Cost: new(int64)})
			f.probes[i] = fixture.Sample{At: time.Now(), Asked: n.ID, Key: key, Answer: a, Err: err}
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
			if p.Err != nil || p.Answer.Degraded || p.Answer.Node == f.victim {
				t.Errorf("after the fall of %s, %s answered %+v, %v", f.victim, p.Asked, p.Answer, p.Err)
			}
			times = append(times, p.At.Sub(f.at))
		}
	}
	slices.Sort(times)
	p99 := fixture.Quantile(times, 0.99)
	t.Logf("%d buckets of dead nodes were decided again after p50 %v, p99 %v, max %v", len(times), fixture.Quantile(times, 0.5).Round(time.Millisecond),
		p99.Round(time.Millisecond), fixture.Quantile(times, 1).Round(time.Millisecond))
	if len(times) == 0 {
		t.Error("the dead nodes owned no bucket")
	}
	return p99
}

// killTogether is bringDown for nodes that are killed at the same moment.
func killTogether(t *testing.T, victims []*harness.Node) (falls []fall) {
	asked := time.Now()
	for _, n := range victims {
		falls = append(falls, fall{victim: n.ID, window: crashWindow + lagOf(t, n)})
	}
	at := time.Now()
	var falling sync.WaitGroup
	for i, n := range victims {
		falling.Go(func() {
			n.Kill()
			falls[i].at, falls[i].done = at, time.Now()
			falls[i].window += at.Sub(asked)
		})
	}
	falling.Wait()
	return falls
}
