package cluster

import (
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/testseed"
	"github.com/tokenring/tokenring/test/support/wait"
)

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
func leaveAll(t *testing.T, l *fixture.Load, nodes []*harness.Node) (saved time.Time) {
	random := testseed.Rand(t)
	pause := time.Duration(random.IntN(2)) * time.Second
	order := random.Perm(len(nodes))
	for i, n := range order {
		if pause > 0 && i < len(order)-1 {
			var others []*harness.Node
			for _, other := range order[i+1:] {
				others = append(others, nodes[other])
			}
			l.Ask(others...)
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
func killAll(t *testing.T, _ *fixture.Load, nodes []*harness.Node) (saved time.Time) {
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
