package resp

import (
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/long"
	"github.com/tokenring/tokenring/test/support/released"
	"github.com/tokenring/tokenring/test/support/wait"
)

// forKeys repeats lines for so many keys that each node holds some. KEY stands for the key.
func forKeys(lines ...string) (all []string) {
	for i := range 50 {
		for _, line := range lines {
			all = append(all, strings.ReplaceAll(line, "KEY", fmt.Sprint("key-", i)))
		}
	}
	return all
}

func TestTwentyOfAHundred(t *testing.T) {
	nodes := harness.Start(t, config(3)).Nodes()
	var allowed, denied atomic.Int64
	var callers sync.WaitGroup
	start := make(chan struct{})
	for i := range 100 {
		w := dial(t, nodes[i%len(nodes)])
		callers.Go(func() {
			<-start
			if got := w.Do("CL.THROTTLE k 19 1 3600")[0]; strings.HasPrefix(got, "[0 20 ") {
				allowed.Add(1)
			} else if strings.HasPrefix(got, "[1 20 0 ") {
				denied.Add(1)
			}
		})
	}
	close(start)
	if callers.Wait(); allowed.Load() != 20 || denied.Load() != 80 {
		t.Errorf("%d were allowed and %d denied", allowed.Load(), denied.Load())
	}
}

func TestOneMessageToEachNode(t *testing.T) {
	c := harness.Start(t, config(3))
	c.WaitSettled(true)
	n := c.Nodes()[0]
	dial(t, n).Expect(forKeys("CL.THROTTLE KEY 0 1 3600 -> [0 …", "CL.THROTTLE KEY 0 1 3600 -> [1 …", "DEL KEY -> 1", "CL.THROTTLE KEY 0 1 3600 -> [0 …")...)
	for _, other := range c.Nodes()[1:] {
		if got := n.Metric(fmt.Sprintf(`tokenring_forwards_total{peer=%q,result="answered"}`, other.ID)); got != 1 {
			t.Errorf("%s was asked %v times for a pipeline of 200 commands", other.ID, got)
		}
	}
}

// What was used by changing figures outlives a kill, a handover and a stop of all nodes.
func TestUsedTimeIsKept(t *testing.T) {
	long.Only(t)
	settings := config(3)
	settings.Data = true
	c := harness.Start(t, settings)
	c.WaitSettled(true)
	nodes := c.Nodes()
	dial(t, nodes[0]).Expect(forKeys("CL.THROTTLE KEY 4 1 3600 4 -> [0 5 1 …")...)   // 4 hours
	dial(t, nodes[1]).Expect(forKeys("CL.THROTTLE KEY 19 2 3600 6 -> [0 20 6 …")...) // and 3 more
	kept := forKeys("CL.THROTTLE KEY 1 1 3600 -> [1 2 0 …", "EXISTS KEY -> 1", "CL.THROTTLE KEY 9 1 3600 0 -> [0 10 3 …")
	dial(t, nodes[2]).Expect(kept...)
	c.WaitSettled(true)
	wait.For(t, harness.Slow, "the copies to be up to date", func() bool {
		return nodes[2].Metric("tokenring_replication_unacknowledged_seconds") == 0
	})
	nodes[2].Kill()
	c.WaitReady()
	c.WaitSettled(true)
	dial(t, nodes[0]).Expect(kept...)
	nodes[1].Leave()
	dial(t, nodes[0]).Expect(kept...)
	nodes[0].Leave()
	for _, n := range nodes {
		n.Restart()
	}
	c.WaitReady()
	c.WaitSettled(true)
	dial(t, nodes[1]).Expect(kept...)
}

// A node of an earlier release has no port for Redis clients, and holds their buckets all the same.
func TestThrottleBesideAnOldNode(t *testing.T) {
	long.Only(t)
	for _, commit := range released.Commits(t) {
		settings := config(2)
		settings.Limits = ""
		c := harness.New(t, settings)
		n, old := c.Nodes()[0], c.Nodes()[1]
		old.Program, old.RESP = harness.Released(t, commit), ""
		old.Start()
		n.Start()
		c.WaitReady()
		c.WaitSettled(true)
		w := dial(t, n)
		w.Expect(forKeys("CL.THROTTLE KEY 4 1 3600 5 -> [0 5 0 …", "EXISTS KEY -> 1", "CL.THROTTLE KEY 4 1 3600 -> [1 5 0 …",
			"DEL KEY -> 1", "CL.THROTTLE KEY 4 1 3600 -> [0 5 4 …")...)
		old.Leave()
		w.Expect(forKeys("CL.THROTTLE KEY 9 1 3600 -> [0 10 8 …")...)
	}
}
