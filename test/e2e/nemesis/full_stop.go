package nemesis

import (
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/testseed"
	"github.com/tokenring/tokenring/test/support/wait"
)

// snapshot is how often a node writes its buckets to disk.
const snapshot = time.Second

// killAtOnce ends nodes by SIGKILL.
func killAtOnce(nodes []*harness.Node) {
	var falling sync.WaitGroup
	for _, n := range nodes {
		falling.Go(n.Kill)
	}
	falling.Wait()
}

// leaveAll lets all running nodes leave, one after another within a time. They leave in the order in which
// they joined, and a schedule starts them in another one. Clients go on to ask the last one after its end.
func (r *run) leaveAll(within time.Duration) {
	leaving := r.running()
	for i, n := range leaving {
		r.w.ask(leaving[i:])
		n.BeginLeaving()
		time.Sleep(within / time.Duration(len(leaving)))
	}
	for _, n := range leaving {
		if err := n.Wait(); err != nil {
			r.t.Errorf("%s left with %v", n.ID, err)
		}
	}
}

// startAll starts nodes after all have ended, and waits until at least one is ready. From then on clients ask
// those that are ready, and get no errors. They ask all nodes again once the cluster has settled.
func (r *run) startAll(nodes []*harness.Node) {
	for _, n := range nodes {
		n.Restart()
	}
	err := wait.Until(healing, r.seldom(func() bool {
		ready := slices.DeleteFunc(slices.Clone(nodes), func(n *harness.Node) bool { return !n.Ready() })
		if len(ready) > 0 {
			r.w.ask(ready)
		}
		return len(ready) > 0
	}))
	if err != nil {
		r.t.Errorf("no node is ready %v after all were started", healing)
	}
}

// unsaved waits for any moment between two snapshots, and returns for how long the last ones may lack
// decisions. A file says when a snapshot was written, but not when it was begun. That was after the one
// before was written.
func (r *run) unsaved(nodes []*harness.Node) (longest time.Duration) {
	before, last := map[*harness.Node]time.Time{}, map[*harness.Node]time.Time{}
	moment := r.w.now() + snapshot + time.Duration(testseed.Rand(r.t).Int64N(int64(snapshot)))
	wait.For(r.t, harness.Slow, "two snapshots of each node", func() bool {
		for _, n := range nodes {
			info, err := os.Stat(filepath.Join(n.Data, "buckets"))
			if err == nil && !info.ModTime().Equal(last[n]) {
				before[n], last[n] = last[n], info.ModTime()
			}
		}
		unknown := func(n *harness.Node) bool { return before[n].IsZero() }
		return r.w.now() >= moment && !slices.ContainsFunc(nodes, unknown)
	})
	for _, written := range before {
		longest = max(longest, time.Since(written))
	}
	return longest
}
