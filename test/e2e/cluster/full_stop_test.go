package cluster

import (
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/long"
	"github.com/tokenring/tokenring/test/support/testseed"
	"github.com/tokenring/tokenring/test/support/wait"
)

// All nodes stop under load, while commands edit limits, and start again in any order. After SIGTERM each
// bucket has what it had, and after SIGKILL it lacks at least what it lacked at the last snapshot. No edit is
// forgotten, and no deletion. The wall clocks of the nodes jump by an hour, and no bucket
// notices.
func TestFullStop(t *testing.T) {
	long.Only(t)
	rounds := 3
	if full {
		rounds = 50
	}
	for _, s := range []struct {
		name string
		stop func(t *testing.T, l *load, nodes []*harness.Node) (saved time.Time)
	}{{"SIGTERM", leaveAll}, {"SIGKILL", killAll}} {
		t.Run(s.name, func(t *testing.T) {
			c := harness.New(t, harness.Config{
				Nodes: 3, Data: true, Unsteady: true,
				Limits: stopLimits + editedFile(), Flags: []string{"--snapshot", "1s"},
			})
			inRandomOrder(t, c.Nodes())
			c.WaitSettled(false)
			askEach(t, c.Nodes(), func(i int) int64 {
				if stopCheck(i).Limit == "slow" {
					return slowSpent
				}
				return 0
			})
			e := newEditors()
			for round := range rounds {
				before := levels(t, c.Nodes())
				l := startLoad(t, loadClients, c.Nodes(), func(client, i int) harness.Check { return stopCheck(client*7 + i) })
				e.start(t, l)
				l.await(t, 2000)
				saved := s.stop(t, l, c.Nodes())
				e.end()
				samples := l.end()

				begin := time.Now()
				order := inRandomOrder(t, c.Nodes())
				c.WaitSettled(false)
				t.Logf("round %d: %s are ready after %v", round+1, order, time.Since(begin).Round(time.Millisecond))
				assessLevels(t, before, levels(t, c.Nodes()), samples, saved)
				c.WaitMerged() // or usage of this round would be added in the next one
				e.assess(t, c.Nodes())
				if t.Failed() {
					return
				}
			}
		})
	}
}

// A node that has restarted from disk reports its partitions as unmerged, until their owners have what it has kept.
func TestUnmergedAfterRestart(t *testing.T) {
	c := harness.Start(t, harness.Config{Nodes: 2, Data: true, Flags: []string{"--snapshot", "1s"}})
	c.WaitSettled(true)
	c.WaitMerged()
	nodes := c.Nodes()
	killAll(t, nil, nodes)

	nodes[0].Restart()
	wait.For(t, harness.Slow, "unmerged partitions", func() bool {
		return slices.ContainsFunc(nodes[0].Ring(), func(p harness.Partition) bool { return p.Unmerged })
	})
	nodes[1].Restart()
	c.WaitMerged()
}

// leaveAll ends all nodes by SIGTERM: at once, or one after another with pauses. Clients ask the others once
// a node begins to leave, and go on to ask the last one until it has ended. Nothing may be forgotten.
func leaveAll(t *testing.T, l *load, nodes []*harness.Node) (saved time.Time) {
	random := testseed.Rand(t)
	pause := time.Duration(random.IntN(2)) * time.Second
	order := random.Perm(len(nodes))
	for i, n := range order {
		if pause > 0 && i < len(order)-1 {
			var others []*harness.Node
			for _, other := range order[i+1:] {
				others = append(others, nodes[other])
			}
			l.ask(others...)
		}
		nodes[n].BeginLeaving()
		time.Sleep(time.Duration(random.Int64N(int64(pause) + 1))) // any moment is right
	}
	for _, n := range nodes {
		if err := n.Wait(); err != nil {
			t.Errorf("%s left with %v", n.ID, err)
		}
	}
	return time.Now()
}

// killAll ends all nodes by SIGKILL at once. What was answered before their last snapshots may not be
// forgotten.
func killAll(t *testing.T, _ *load, nodes []*harness.Node) (saved time.Time) {
	saved = time.Now()
	awaitSnapshots(t, nodes)
	time.Sleep(time.Duration(testseed.Rand(t).Int64N(int64(time.Second)))) // any moment between two snapshots is right
	var falling sync.WaitGroup
	for _, n := range nodes {
		falling.Go(n.Kill)
	}
	falling.Wait()
	return saved
}
