//go:build long

package cluster

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/wait"
)

// The node that stopped last stays away. The others wait for it, say so, and go on without what was spent
// after they had stopped. When it comes back, that is added to what they have spent since.
func TestTheLastNodeStaysAway(t *testing.T) {
	c := harness.Start(t, harness.Config{Nodes: 3, Data: true, Limits: tenAndMore})
	nodes, last := c.Nodes(), c.Nodes()[2]
	fixture.Spend(t, nodes, "key", 2, true)
	for _, n := range nodes[:2] {
		n.Leave()
		c.WaitSettled(false)
	}
	fixture.Spend(t, nodes[2:], "key", 3, true)
	last.Leave()

	begin := time.Now()
	for _, n := range nodes[:2] {
		n.Restart()
	}
	for _, n := range nodes[:2] {
		wait.For(t, harness.Slow, n.ID+" to say for whom it waits", func() bool {
			reply, err := harness.Do(t.Context(), "GET", "http://"+n.HTTP+"/readyz", nil, nil)
			return err == nil && reply.Status == 503 && strings.Contains(string(reply.Body), "before it stopped: "+last.ID)
		})
	}
	c.WaitSettled(false)
	t.Logf("the others are ready after %v", time.Since(begin).Round(time.Millisecond))
	haveLeft(t, nodes[:2], "key", 8)
	fixture.Spend(t, nodes[:2], "key", 1, true)
	fixture.Spend(t, nodes[:2], "new", 3, true)

	// One of the others is restarted meanwhile. What it has on disk is known already, and must not count again.
	nodes[0].Leave()
	nodes[0].Restart()
	c.WaitSettled(true)
	haveLeft(t, nodes[:2], "key", 10-2-1)
	haveLeft(t, nodes[:2], "new", 7)

	last.Restart()
	c.WaitSettled(false)
	haveLeft(t, nodes, "key", 10-2-3-1)
	haveLeft(t, nodes, "new", 7)
}

// A limits file that was changed while all nodes were stopped counts at all of them, as if it had been
// changed while they ran. What it does not change, or removes, stays as commands have set it.
func TestTheLimitsFileChangesDuringAFullStop(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "limits.yaml")
	text := func(lines ...string) string { return "limits:\n  - " + strings.Join(lines, "\n  - ") + "\n" }
	fixture.WriteFile(t, file, text("{name: same, rate: 0, burst: 1}", "{name: changed, rate: 0, burst: 2}", "{name: deleted, rate: 0, burst: 3}",
		"{name: spared, rate: 0, burst: 4}"))
	c := harness.Start(t, harness.Config{Nodes: 3, Data: true, Flags: []string{"--limits", file}})
	for i, name := range []string{"same", "changed", "spared"} {
		c.Nodes()[i].Operate("PUT", "/v1/limits/"+name, `{"rate":0,"burst":100}`)
	}
	stopAll(t, c.Nodes())
	fixture.WriteFile(t, file, text("{name: same, rate: 0, burst: 1}", "{name: changed, rate: 0, burst: 20}", "{name: new, rate: 0, burst: 30}"))
	fixture.StartInRandomOrder(t, c.Nodes())
	c.WaitReady()
	want := map[string]edited{"same": {burst: 100}, "changed": {burst: 20}, "new": {burst: 30}, "spared": {burst: 100}}
	for _, n := range c.Nodes() {
		have := editsAt(t, n)
		for _, name := range []string{"same", "changed", "new", "deleted", "spared"} {
			if have[name] != want[name] {
				t.Errorf("%s has %s with %v, want %v", n.ID, name, have[name], want[name])
			}
		}
	}
}

// stopAll asks all nodes to leave at once, and waits until they have ended.
func stopAll(t *testing.T, nodes []*harness.Node) {
	t.Helper()
	for _, n := range nodes {
		n.BeginLeaving()
	}
	for _, n := range nodes {
		if err := n.Wait(); err != nil {
			t.Errorf("%s left with %v", n.ID, err)
		}
	}
}

// A node comes back into a running cluster, with files from before the others have gone on. Neither a bucket
// nor a limit changes: not where tokens were spent meanwhile, and not where an operator has given them back.
// This holds in a new cluster, and in one whose nodes have all been stopped before.
func TestOldFilesChangeNothing(t *testing.T) {
	for _, killed := range []bool{false, true} {
		t.Run(map[bool]string{false: "SIGTERM", true: "SIGKILL"}[killed], func(t *testing.T) {
			c := harness.Start(t, harness.Config{Nodes: 3, Data: true, Flags: []string{"--snapshot", "1s"}, Limits: tenAndMore})
			nodes, late := c.Nodes(), c.Nodes()[2]
			for round, kinds := range [][2]string{{"spent", "reset"}, {"spent again", "reset again"}} {
				c.WaitSettled(true)
				fixture.Spend(t, nodes, kinds[0], 2, true)
				fixture.Spend(t, nodes, kinds[1], 4, true)
				nodes[0].Operate("PUT", "/v1/limits/old", `{"rate":0,"burst":6}`)
				awaitSnapshots(t, nodes)
				if killed {
					late.Kill()
				} else {
					late.Leave()
				}
				c.WaitSettled(true)
				fixture.Spend(t, nodes[:2], kinds[0], 3, true)
				for i := range fixture.SplitKeys {
					nodes[0].Operate("DELETE", fmt.Sprintf("/v1/keys/ten?key=%s-%d", strings.ReplaceAll(kinds[1], " ", "%20"), i), "")
				}
				nodes[0].Operate("PUT", "/v1/limits/old", fmt.Sprintf(`{"rate":0,"burst":%d}`, 7+round))
				nodes[1].Operate("PUT", fmt.Sprintf("/v1/limits/new-%d", round), `{"rate":0,"burst":8}`)
				want := nodes[1].Operate("GET", "/v1/limits", "")

				late.Restart()
				c.WaitSettled(true)
				haveLeft(t, nodes, kinds[0], 10-2-3)
				haveLeft(t, nodes, kinds[1], 10)
				for _, n := range nodes {
					if got := n.Operate("GET", "/v1/limits", ""); got != want {
						t.Errorf("%s has %s, want %s", n.ID, got, want)
					}
				}
				if round == 0 {
					stopAll(t, nodes)
					fixture.StartInRandomOrder(t, nodes)
				}
			}
		})
	}
}
