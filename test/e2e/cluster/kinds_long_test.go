//go:build long

package cluster

import (
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/wait"
)

// A quota gives exactly its tokens in each period, through any node, while nodes join, leave and are
// restarted. One clock is years ahead, and the others differ by seconds.
func TestQuotasByWrongClocks(t *testing.T) {
	const tokens, period, keys = 10, 15 * time.Second, 24
	c := harness.New(t, harness.Config{
		Nodes: 4, Unsteady: true, Limits: fmt.Sprintf("limits: [{name: turns, quota: %d/%v}]", tokens, period),
	})
	for i, ahead := range []time.Duration{-4 * time.Second, 5 * 365 * 24 * time.Hour, 3 * time.Second, time.Second} {
		c.Nodes()[i].Clock = ahead
	}
	for _, n := range c.Nodes()[:3] {
		n.Start()
	}
	c.WaitReady()
	c.WaitSettled(true)
	wait.For(t, harness.Slow, "the wrong clock to be noticed", func() bool {
		return strings.Contains(c.Nodes()[1].Log(), "check=clock")
	})

	begin := time.Now()
	seen := make([][]harness.Answer, keys)
	var asking sync.WaitGroup
	l := &fixture.Load{}
	l.Ask(c.Nodes()[:3]...)
	stop := make(chan struct{})
	for key := range seen {
		asking.Go(func() {
			tick := time.NewTicker(100 * time.Millisecond)
			defer tick.Stop()
			for i := key; ; i++ {
				select {
				case <-stop:
					return
				case <-tick.C:
				}
				nodes := *l.Nodes.Load()
				a, err := nodes[i%len(nodes)].Check(fixture.InTime(t), harness.Check{Limit: "turns", Key: fmt.Sprint("key-", key)})
				if err != nil || a.Degraded {
					t.Errorf("key %d: %+v, %v", key, a, err)
				}
				seen[key] = append(seen[key], a)
			}
		})
	}
	newcomer, leaver := c.Nodes()[3], c.Nodes()[0]
	newcomer.Start()
	c.WaitReady()
	l.Ask(c.Nodes()[1:]...)
	leaver.Leave()
	leaver.Restart()
	c.WaitReady()
	l.Ask(c.Nodes()...)
	wait.For(t, 2*harness.Slow, "three periods", func() bool { return time.Since(begin) > 3*period })
	close(stop)
	asking.Wait()

	most, least := 0, 1<<30
	for key, answers := range seen {
		begun, left := 0, int64(-1)
		for i, a := range answers {
			switch {
			case a.Allowed && a.Remaining == tokens-1:
				// The first period began before the first check, and may end right after it.
				if left > 0 && begun > 1 {
					t.Errorf("key %d: a period ended with %d tokens left, although it was asked all the time", key, left)
				}
				begun++
			case a.Allowed && a.Remaining != left-1, !a.Allowed && left > 0:
				t.Fatalf("key %d: answer %d is %+v, after one with %d left", key, i, a, left)
			}
			if a.Allowed {
				left = a.Remaining
			}
		}
		most, least = max(most, begun), min(least, begun)
	}
	took := time.Since(begin)
	t.Logf("%v with periods of %v: each key had %d to %d of them", took.Round(time.Second), period, least, most)
	// A period may be shorter by what two clocks differ, if its partition moves from one to the other.
	if least < int(took/period)-1 || most > int(took/period)+2 {
		t.Errorf("%d to %d periods in %v", least, most, took)
	}
}
