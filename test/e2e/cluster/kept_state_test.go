package cluster

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/long"
	"github.com/tokenring/tokenring/test/support/wait"
)

const tenAndMore = "limits:\n  - {name: ten, rate: 0, burst: 10}\n  - {name: old, rate: 0, burst: 5}\n"

// The node that stopped last stays away. The others wait for it, say so, and go on without what was spent
// after they had stopped. When it comes back, that is added to what they have spent since.
func TestTheLastNodeStaysAway(t *testing.T) {
	long.Only(t)
	c := harness.Start(t, harness.Config{Nodes: 3, Data: true, Limits: tenAndMore})
	nodes, last := c.Nodes(), c.Nodes()[2]
	spend(t, nodes, "key", 2, true)
	for _, n := range nodes[:2] {
		n.Leave()
		c.WaitSettled(false)
	}
	spend(t, nodes[2:], "key", 3, true)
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
	spend(t, nodes[:2], "key", 1, true)
	spend(t, nodes[:2], "new", 3, true)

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

// haveLeft waits until all buckets of spend have that many tokens left, and wants them to stay so.
func haveLeft(t *testing.T, nodes []*harness.Node, kind string, want int64) {
	t.Helper()
	var have map[int64]int // buckets by what they have left
	look := func() bool {
		have = tokensLeft(t, nodes, kind)
		return have[want] == splitKeys
	}
	if wait.Until(harness.Slow, look) != nil || !look() {
		t.Errorf("%d buckets of %s, by the tokens that they have left: %v, want %d in each", splitKeys, kind, have, want)
	}
}

// A limits file that was changed while all nodes were stopped counts at all of them, as if it had been
// changed while they ran. What it does not change, or removes, stays as commands have set it.
func TestTheLimitsFileChangesDuringAFullStop(t *testing.T) {
	long.Only(t)
	t.Parallel()
	file := filepath.Join(t.TempDir(), "limits.yaml")
	text := func(lines ...string) string { return "limits:\n  - " + strings.Join(lines, "\n  - ") + "\n" }
	write(t, file, text("{name: same, rate: 0, burst: 1}", "{name: changed, rate: 0, burst: 2}", "{name: deleted, rate: 0, burst: 3}",
		"{name: spared, rate: 0, burst: 4}"))
	c := harness.Start(t, harness.Config{Nodes: 3, Data: true, Flags: []string{"--limits", file}})
	for i, name := range []string{"same", "changed", "spared"} {
		c.Nodes()[i].Operate("PUT", "/v1/limits/"+name, `{"rate":0,"burst":100}`)
	}
	stopAll(t, c.Nodes())
	write(t, file, text("{name: same, rate: 0, burst: 1}", "{name: changed, rate: 0, burst: 20}", "{name: new, rate: 0, burst: 30}"))
	inRandomOrder(t, c.Nodes())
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
	long.Only(t)
	for _, killed := range []bool{false, true} {
		t.Run(map[bool]string{false: "SIGTERM", true: "SIGKILL"}[killed], func(t *testing.T) {
			c := harness.Start(t, harness.Config{Nodes: 3, Data: true, Flags: []string{"--snapshot", "1s"}, Limits: tenAndMore})
			nodes, late := c.Nodes(), c.Nodes()[2]
			for round, kinds := range [][2]string{{"spent", "reset"}, {"spent again", "reset again"}} {
				c.WaitSettled(true)
				spend(t, nodes, kinds[0], 2, true)
				spend(t, nodes, kinds[1], 4, true)
				nodes[0].Operate("PUT", "/v1/limits/old", `{"rate":0,"burst":6}`)
				awaitSnapshots(t, nodes)
				if killed {
					late.Kill()
				} else {
					late.Leave()
				}
				c.WaitSettled(true)
				spend(t, nodes[:2], kinds[0], 3, true)
				for i := range splitKeys {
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
					inRandomOrder(t, nodes)
				}
			}
		})
	}
}

// A node does not start with the directory of another node or cluster, nor with one that is in use. It names
// the directory, and leaves it as it is.
func TestWrongDirectories(t *testing.T) {
	t.Parallel()
	c := harness.Start(t, harness.Config{Nodes: 1, Data: true, Flags: []string{"--snapshot", "1s"}, Limits: tenAndMore})
	n := c.Nodes()[0]
	spend(t, c.Nodes(), "key", 2, true)
	refused := func(dir, want string, flags ...string) {
		t.Helper()
		other := harness.New(t, harness.Config{Nodes: 1}).Nodes()[0]
		other.Data = dir
		other.Start(flags...)
		if err := other.Wait(); err == nil {
			t.Errorf("a node with %v has ended without an error code", flags)
		}
		lines := strings.Split(strings.TrimSpace(other.Log()), "\n")
		last := lines[len(lines)-1]
		if !strings.HasPrefix(last, "tokenring: --data: ") || !strings.Contains(last, dir) || !strings.Contains(last, want) {
			t.Errorf("the last line is %q, want %q and %q in it", last, dir, want)
		}
	}
	refused(n.Data, "another process uses this directory")
	awaitSnapshots(t, c.Nodes())
	n.Kill()
	copied := filepath.Join(t.TempDir(), "copied")
	if err := os.CopyFS(copied, os.DirFS(n.Data)); err != nil {
		t.Fatal(err)
	}
	refused(copied, `belongs to node "node-1" of cluster "tokenring"`, "--id", "node-2")
	refused(copied, `belongs to node "node-1" of cluster "tokenring"`, "--cluster", "other")
	n.Data = copied
	n.Restart()
	c.WaitSettled(false)
	haveLeft(t, c.Nodes(), "key", 8)
}

// The disk is full for a while. Checks go on, an edit says that it is not saved, the log warns, and a metric counts what was not
// written. Once there is space again, the node writes everything that it has not written.
func TestTheDiskFillsUp(t *testing.T) {
	t.Parallel()
	c := harness.Start(t, harness.Config{Nodes: 1, Data: true, Flags: []string{"--snapshot", "1s"}, Limits: tenAndMore})
	n := c.Nodes()[0]
	const failed, space = "tokenring_data_errors_total", 64 << 10
	n.LimitFiles(space)
	name := strings.Repeat("x", 1000)
	for i := range 2 * space / len(name) { // more than fits into a file
		c := harness.Check{Limit: "ten", Key: fmt.Sprint(name, i), Cost: new(int64(4))}
		if a, err := n.Check(inTime(t), c); err != nil || !a.Allowed || a.Degraded {
			t.Fatalf("check %d: %+v, %v", i, a, err)
		}
	}
	wait.For(t, harness.Slow, "a snapshot that fails", func() bool { return n.Metric(failed) > 0 })
	var overrides []string
	for i := range 2 * space / len(name) {
		overrides = append(overrides, fmt.Sprintf("{key: %s%d, burst: 100}", name, i))
	}
	edit := []byte("limits: [{name: many, rate: 0, burst: 9, overrides: [" + strings.Join(overrides, ", ") + "]}]")
	if r, err := harness.Do(inTime(t), "PUT", "http://"+n.Admin+"/v1/limits", edit, nil); err != nil || r.Status != 503 {
		t.Errorf("an edit that was not saved gets status %d, %v", r.Status, err)
	}
	for _, what := range []string{"write the buckets", "write edits of limits"} {
		warned := func(line string) bool {
			return strings.Contains(line, "state was not written to --data") && strings.Contains(line, what) && strings.Contains(line, "file too large")
		}
		if !slices.ContainsFunc(strings.Split(n.Log(), "\n"), warned) {
			t.Errorf("the log does not warn about: %s", what)
		}
	}

	n.LimitFiles(harness.NoLimit)
	awaitSnapshots(t, c.Nodes())
	before := n.Metric(failed)
	awaitSnapshots(t, c.Nodes())
	if now := n.Metric(failed); now != before {
		t.Errorf("%v writes have failed although there is space again", now-before)
	}
	n.Kill()
	n.Restart()
	c.WaitReady()
	a, err := n.Check(inTime(t), harness.Check{Limit: "ten", Key: name + "0", Cost: new(int64)})
	if err != nil || a.Remaining != 6 {
		t.Errorf("after the next start: %+v, %v, want 6 left", a, err)
	}
	if have := editsAt(t, n)["many"]; have != (edited{9, 100}) {
		t.Errorf("after the next start the limit of the last command has %v", have)
	}
}
