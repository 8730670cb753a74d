package cluster

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/long"
	"github.com/tokenring/tokenring/test/support/released"
	"github.com/tokenring/tokenring/test/support/wait"
)

// A quota gives exactly its tokens in each period, through any node, while nodes join, leave and are
// restarted. One clock is years ahead, and the others differ by seconds.
func TestQuotasByWrongClocks(t *testing.T) {
	long.Only(t)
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
	l := &load{}
	l.ask(c.Nodes()[:3]...)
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
				nodes := *l.nodes.Load()
				a, err := nodes[i%len(nodes)].Check(inTime(t), harness.Check{Limit: "turns", Key: fmt.Sprint("key-", key)})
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
	l.ask(c.Nodes()[1:]...)
	leaver.Leave()
	leaver.Restart()
	c.WaitReady()
	l.ask(c.Nodes()...)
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

// Beside a node of a release that knows only rates, a new kind of limit is refused or not decided, and says
// so. The limits with a rate go on. Once all nodes are new, it works, and no old node comes back.
func TestKindsBesideAnOldNode(t *testing.T) {
	long.Only(t)
	const file = "limits: [{name: ten, rate: 0, burst: 10}, {name: daily, quota: 20/day}, {name: reports, concurrent: 2}]"
	for _, commit := range released.Before(t, firstWithQuotas) {
		t.Run(commit, func(t *testing.T) {
			c := harness.New(t, harness.Config{Nodes: 3})
			old := c.Nodes()[2]
			old.Program = harness.Released(t, commit)
			path := limitsFile(t, file)
			c.Nodes()[0].Start("--limits", path)
			c.Nodes()[1].Start("--limits", path)
			old.Start("--limits", limitsFile(t, "limits: [{name: ten, rate: 0, burst: 10}]"))
			c.WaitReady()
			c.WaitSettled(true)
			n := c.Nodes()[0]
			reply, err := harness.Do(inTime(t), "PUT", "http://"+n.Admin+"/v1/limits/new", []byte(`{"quota":"5/day"}`), nil)
			if want := `cannot be used before all nodes understand it: upgrade ` + old.ID + ` first`; err != nil || !strings.Contains(string(reply.Body), want) {
				t.Errorf("a quota by a command: %s, %v, want %s", reply.Body, err, want)
			}
			for _, limit := range []string{"daily", "reports"} {
				if a, err := n.Check(inTime(t), harness.Check{Limit: limit, Key: "k"}); err != nil || !a.Degraded || !a.Allowed {
					t.Errorf("%s beside an old node: %+v, %v, want the answer of its failure policy", limit, a, err)
				}
			}
			wait.For(t, harness.Slow, "a warning that names the old node", func() bool {
				return strings.Contains(n.Log(), "too old for limits that use quota or concurrent") && strings.Contains(n.Log(), "older="+old.ID)
			})
			spend(t, c.Nodes(), "plain", 10, true)
			spend(t, c.Nodes(), "plain", 1, false)

			old.Leave()
			wait.For(t, harness.Slow, "quotas to be decided", func() bool {
				a, err := n.Check(inTime(t), harness.Check{Limit: "daily", Key: "k", Cost: new(int64)})
				return err == nil && !a.Degraded && a.Remaining == 20
			})
			for _, n := range c.Nodes()[:2] {
				wait.For(t, harness.Slow, "the new nodes to refuse old ones", func() bool {
					return strings.Contains(n.Log(), "cluster now requires v0.2.0")
				})
			}
			old.Start("--limits", limitsFile(t, "limits: []"))
			wait.For(t, harness.Slow, "the old node to say why it is refused", func() bool {
				return strings.Contains(old.Log(), "it speaks versions 4 to ")
			})
			if a, err := n.Check(inTime(t), harness.Check{Limit: "reports", Key: "k"}); err != nil || a.Degraded || a.Lease == "" {
				t.Errorf("a place once all nodes are new: %+v, %v", a, err)
			}
		})
	}
}

func limitsFile(t *testing.T, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "limits.yaml")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}
