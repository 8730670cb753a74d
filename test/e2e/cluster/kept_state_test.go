package cluster

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/wait"
)

const tenAndMore = "limits:\n  - {name: ten, rate: 0, burst: 10}\n  - {name: old, rate: 0, burst: 5}\n"

// haveLeft waits until all buckets of spend have that many tokens left, and wants them to stay so.
func haveLeft(t *testing.T, nodes []*harness.Node, kind string, want int64) {
	t.Helper()
	var have map[int64]int // buckets by what they have left
	look := func() bool {
		have = tokensLeft(t, nodes, kind)
		return have[want] == fixture.SplitKeys
	}
	if wait.Until(harness.Slow, look) != nil || !look() {
		t.Errorf("%d buckets of %s, by the tokens that they have left: %v, want %d in each", fixture.SplitKeys, kind, have, want)
	}
}

// A node does not start with the directory of another node or cluster, nor with one that is in use. It names
// the directory, and leaves it as it is.
func TestWrongDirectories(t *testing.T) {
	t.Parallel()
	c := harness.Start(t, harness.Config{Nodes: 1, Data: true, Flags: []string{"--snapshot", "1s"}, Limits: tenAndMore})
	n := c.Nodes()[0]
	fixture.Spend(t, c.Nodes(), "key", 2, true)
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
		if a, err := n.Check(fixture.InTime(t), c); err != nil || !a.Allowed || a.Degraded {
			t.Fatalf("check %d: %+v, %v", i, a, err)
		}
	}
	wait.For(t, harness.Slow, "a snapshot that fails", func() bool { return n.Metric(failed) > 0 })
	var overrides []string
	for i := range 2 * space / len(name) {
		overrides = append(overrides, fmt.Sprintf("{key: %s%d, burst: 100}", name, i))
	}
	edit := []byte("limits: [{name: many, rate: 0, burst: 9, overrides: [" + strings.Join(overrides, ", ") + "]}]")
	if r, err := harness.Do(fixture.InTime(t), "PUT", "http://"+n.Admin+"/v1/limits", edit, nil); err != nil || r.Status != 503 {
		t.Errorf("an edit that was not saved gets status %d, %v", r.Status, err)
	}
	for _, what := range []string{"write the buckets", "write edits of limits"} {
		if n.CountLogged(`level=ERROR .*--data.* error=.*`+what+`.*file too large`) == 0 {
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
	a, err := n.Check(fixture.InTime(t), harness.Check{Limit: "ten", Key: name + "0", Cost: new(int64)})
	if err != nil || a.Remaining != 6 {
		t.Errorf("after the next start: %+v, %v, want 6 left", a, err)
	}
	if have := editsAt(t, n)["many"]; have != (edited{9, 100}) {
		t.Errorf("after the next start the limit of the last command has %v", have)
	}
}
