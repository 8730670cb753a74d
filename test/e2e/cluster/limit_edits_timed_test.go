package cluster

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/wait"
)

// An override takes effect on the next check of its key, and the key keeps its used tokens. The same holds
// when the override is deleted.
func TestAnOverrideKeepsWhatWasUsed(t *testing.T) {
	c := harness.Start(t, harness.Config{Nodes: 3, Limits: fixture.Twenty})
	nodes := c.Nodes()
	look := func(n *harness.Node, burst, remaining int64) {
		t.Helper()
		a, err := n.Check(fixture.InTime(t), harness.Check{Limit: "twenty", Key: "vip", Cost: new(int64(0))})
		if err != nil || a.Burst != burst || a.Remaining != remaining {
			t.Errorf("%s: %+v, %v, want %d of %d left", n.ID, a, err, remaining, burst)
		}
	}
	if _, err := nodes[0].Check(fixture.InTime(t), harness.Check{Limit: "twenty", Key: "vip", Cost: new(int64(15))}); err != nil {
		t.Fatal(err)
	}
	nodes[1].Operate("PUT", "/v1/limits/twenty/overrides?key=vip", `{"burst":100}`)
	for _, n := range nodes {
		look(n, 100, 85)
	}
	nodes[2].Operate("DELETE", "/v1/limits/twenty/overrides?key=vip", "")
	for _, n := range nodes {
		look(n, 20, 5)
	}
	nodes[0].Operate("DELETE", "/v1/keys/twenty?key=vip", "")
	for _, n := range nodes {
		look(n, 20, 20)
	}
}

// Edits are made one after another at different nodes, and the last one counts. Once an edit is answered, all
// nodes have applied it.
func TestTheNewestEditCounts(t *testing.T) {
	c := harness.Start(t, harness.Config{Nodes: 3, Limits: fixture.Twenty})
	for i := range 150 {
		c.Nodes()[i%3].Operate("PUT", "/v1/limits/twenty", fmt.Sprintf(`{"rate":0,"burst":%d}`, i))
		for _, n := range c.Nodes() {
			if got := n.Operate("GET", "/v1/limits/twenty", ""); !strings.Contains(got, fmt.Sprintf(`"burst":%d,`, i)) {
				t.Fatalf("after edit %d %s has %s", i, n.ID, got)
			}
		}
	}
}

// Once an edit is answered, other nodes have it too. It outlives the node that made it, which is killed and
// has the edit again after its restart.
func TestAnEditOutlivesItsNode(t *testing.T) {
	c := harness.Start(t, harness.Config{Nodes: 3, Limits: fixture.Twenty})
	author := c.Nodes()[0]
	author.Operate("PUT", "/v1/limits/twenty", `{"rate":0,"burst":77}`)
	want := author.Operate("GET", "/v1/limits", "")
	author.Kill()
	has := func(n *harness.Node) {
		t.Helper()
		if got := n.Operate("GET", "/v1/limits", ""); got != want {
			t.Errorf("%s has %s, want %s", n.ID, got, want)
		}
	}
	for _, n := range fixture.Running(c) {
		has(n)
	}
	author.Restart()
	c.WaitReady()
	has(author)
}

func burstFile(burst int) string {
	return fmt.Sprintf("limits:\n  - {name: api, rate: 1/s, burst: %d}\n", burst)
}

// A node reads its limits file again however it is replaced: written over; renamed, as editors do; or reached
// by a symbolic link to a directory that is switched, as in Kubernetes.
func TestTheLimitsFileChanges(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	folder := func(burst int) string {
		path := filepath.Join(dir, fmt.Sprint(burst))
		if err := os.Mkdir(path, 0o700); err != nil {
			t.Fatal(err)
		}
		fixture.WriteFile(t, filepath.Join(path, "limits.yaml"), burstFile(burst))
		return path
	}
	link := func(to, at string) {
		if err := os.Symlink(to, at+".new"); err != nil {
			t.Fatal(err)
		}
		if err := os.Rename(at+".new", at); err != nil {
			t.Fatal(err)
		}
	}
	file := filepath.Join(dir, "limits.yaml")
	link(folder(1), filepath.Join(dir, "data"))
	link(filepath.Join("data", "limits.yaml"), file)
	c := harness.Start(t, harness.Config{Nodes: 1, Flags: []string{"--limits", file}})
	n := c.Nodes()[0]
	metric := func(result string, count int) string {
		return fmt.Sprintf("tokenring_limits_reloads_total{result=%q} %d\n", result, count)
	}
	if m := n.Operate("GET", "/metrics", ""); !strings.Contains(m, metric("success", 0)) {
		t.Error("the file was read again without a change")
	}
	inForce := func(burst int) {
		t.Helper()
		begin := time.Now()
		wait.For(t, harness.Slow, fmt.Sprintf("a burst of %d", burst), func() bool {
			a, err := n.Check(fixture.InTime(t), harness.Check{Limit: "api", Key: "k", Cost: new(int64(0))})
			return err == nil && a.Burst == int64(burst)
		})
		t.Logf("a burst of %d is in force after %v", burst, time.Since(begin).Round(time.Millisecond))
	}
	link(folder(2), filepath.Join(dir, "data"))
	inForce(2)
	fixture.WriteFile(t, file, burstFile(3))
	inForce(3)
	fixture.WriteFile(t, file+".new", burstFile(4))
	if err := os.Rename(file+".new", file); err != nil {
		t.Fatal(err)
	}
	inForce(4)

	refused := func(count int, text string) {
		t.Helper()
		wait.For(t, harness.Slow, text, func() bool {
			return strings.Contains(n.Operate("GET", "/metrics", ""), metric("error", count)) && strings.Contains(n.Log(), text)
		})
		inForce(4)
	}
	fixture.WriteFile(t, file, "limits:\n  - {name: other, rate: 1/s}\n  - {name: api, rate: 1, burst: 9}\n")
	refused(1, `limits.yaml:3: limits[1].rate: \"1\" is not a rate: the period is missing`)
	fixture.WriteFile(t, file, "")
	refused(2, "the file is empty")
	if err := os.Remove(file); err != nil {
		t.Fatal(err)
	}
	refused(3, "no such file")
	fixture.WriteFile(t, file, burstFile(5))
	inForce(5)
}
