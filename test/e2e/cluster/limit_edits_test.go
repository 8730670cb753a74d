package cluster

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/internal/speed"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/long"
	"github.com/tokenring/tokenring/test/support/wait"
)

// A limit is changed at one of three nodes under load. When the edit returns, it is in force at all of them. No
// key gets a fresh bucket from that: the buckets do not refill, and tokens that were used stay used.
func TestALimitChangesUnderLoad(t *testing.T) {
	long.Only(t)
	const keys, before, after = 50, 20, 30
	c := harness.Start(t, harness.Config{Nodes: 3, Limits: twenty})
	l := startLoad(t, loadClients, c.Nodes(), func(client, i int) harness.Check {
		return harness.Check{Limit: "twenty", Key: fmt.Sprint((client*7 + i) % keys)}
	})
	l.await(t, keys*before/2) // some keys are used up, some are not
	begin := time.Now()
	c.Nodes()[0].Operate("PUT", "/v1/limits/twenty", fmt.Sprintf(`{"rate":0,"burst":%d}`, after))
	told := time.Since(begin)
	l.await(t, 3*keys*after)
	allowed, late := map[string]int{}, time.Duration(0)
	for _, s := range l.end() {
		switch {
		case s.err != nil || s.answer.Degraded:
			t.Errorf("%s was asked: %+v, %v", s.asked, s.answer, s.err)
		case s.answer.Allowed:
			allowed[s.key]++
		}
		// The answer was decided before it arrived, so this time is an upper bound.
		if s.answer.Burst == before {
			late = max(late, s.at.Sub(begin))
			if asked := s.at.Add(-s.took); asked.After(begin.Add(told)) {
				t.Errorf("%s used the old limit for a check that was sent %v after the edit had returned", s.asked, asked.Sub(begin)-told)
			}
		}
	}
	for key, n := range allowed {
		if n != after {
			t.Errorf("key %s was allowed %d times, want %d", key, n, after)
		}
	}
	if len(allowed) != keys {
		t.Errorf("%d keys were allowed, want %d", len(allowed), keys)
	}
	speed.Within(t, "the edit", late, time.Second)
	t.Logf("all nodes were told after %v; the last answer by the old limit came after %v",
		told.Round(time.Microsecond), max(late, 0).Round(time.Microsecond))
}

// An override takes effect on the next check of its key, and the key keeps its used tokens. The same holds
// when the override is deleted.
func TestAnOverrideKeepsWhatWasUsed(t *testing.T) {
	c := harness.Start(t, harness.Config{Nodes: 3, Limits: twenty})
	nodes := c.Nodes()
	look := func(n *harness.Node, burst, remaining int64) {
		t.Helper()
		a, err := n.Check(inTime(t), harness.Check{Limit: "twenty", Key: "vip", Cost: new(int64(0))})
		if err != nil || a.Burst != burst || a.Remaining != remaining {
			t.Errorf("%s: %+v, %v, want %d of %d left", n.ID, a, err, remaining, burst)
		}
	}
	if _, err := nodes[0].Check(inTime(t), harness.Check{Limit: "twenty", Key: "vip", Cost: new(int64(15))}); err != nil {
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
	c := harness.Start(t, harness.Config{Nodes: 3, Limits: twenty})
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
	c := harness.Start(t, harness.Config{Nodes: 3, Limits: twenty})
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
	for _, n := range running(c) {
		has(n)
	}
	author.Restart()
	c.WaitReady()
	has(author)
}

// Limits are edited at all nodes while one node is killed, another one leaves, and both come back. In the end
// all nodes have the same limits. A limit that was deleted before stays deleted, though the limits files
// still have it.
func TestNodesAgreeWhateverComesBetween(t *testing.T) {
	long.Only(t)
	c := harness.Start(t, harness.Config{Nodes: 3, Limits: twenty + "  - {name: old, rate: 0, burst: 5, overrides: [{key: k, burst: 7}]}\n"})
	nodes := c.Nodes()
	nodes[0].Operate("DELETE", "/v1/limits/old", "")
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	var editing sync.WaitGroup
	var edits atomic.Int64
	for _, n := range nodes {
		editing.Go(func() {
			for i := 0; ctx.Err() == nil; i++ {
				method, path := "PUT", fmt.Sprintf("/v1/limits/new-%d", i%7)
				if i%3 == 0 {
					method = "DELETE"
				} else if i%3 == 1 {
					path = fmt.Sprintf("/v1/limits/twenty/overrides?key=%d", i%5)
				}
				// A node that does not run refuses, and there may be nothing to delete.
				r, err := harness.Do(ctx, method, "http://"+n.Admin+path, fmt.Appendf(nil, `{"rate":0,"burst":%d}`, i), nil)
				if err == nil && r.Status == http.StatusOK {
					edits.Add(1)
				}
			}
		})
	}
	nodes[1].Kill()
	nodes[1].Restart()
	c.WaitReady()
	nodes[2].Leave()
	nodes[2].Restart()
	c.WaitReady()
	stop()
	editing.Wait()
	limits := make([]string, len(nodes))
	wait.For(t, harness.Slow, "all nodes to have the same limits", func() bool {
		for i, n := range nodes {
			limits[i] = n.Operate("GET", "/v1/limits", "")
		}
		return len(slices.Compact(slices.Clone(limits))) == 1
	})
	if strings.Contains(limits[0], `"old"`) {
		t.Errorf("a deleted limit is back: %s", limits[0])
	}
	t.Logf("%d edits", edits.Load())
}

// Resets of keys and overrides take effect at once, also while buckets move between nodes.
func TestOperatingWhileANodeIsRestarted(t *testing.T) {
	long.Only(t)
	c := harness.Start(t, harness.Config{Nodes: 3, Limits: twenty})
	n := c.Nodes()[0]
	keys := whileRestarted(c, c.Nodes()[1], func(key string) {
		check := func(cost, burst, left int64) {
			t.Helper()
			a, err := n.Check(inTime(t), harness.Check{Limit: "twenty", Key: key, Cost: &cost})
			if err != nil || a.Degraded || a.Burst != burst || a.Remaining != left {
				t.Errorf("%+v, %v, want %d of %d left", a, err, left, burst)
			}
		}
		check(15, 20, 5)
		n.Operate("PUT", "/v1/limits/twenty/overrides?key="+key, `{"burst":100}`)
		check(0, 100, 85)
		n.Operate("DELETE", "/v1/limits/twenty/overrides?key="+key, "")
		check(0, 20, 5)
		n.Operate("DELETE", "/v1/keys/twenty?key="+key, "")
		check(0, 20, 20)
	})
	t.Logf("%d keys", keys)
}

// Edits survive a rolling restart of all nodes, though every node reads a limits file that says something
// else. A node that joins later has them too.
func TestEditsOutliveARollingRestart(t *testing.T) {
	long.Only(t)
	c := harness.Start(t, harness.Config{Nodes: 3, Limits: "limits:\n  - {name: api, rate: 1/s}\n  - {name: old, rate: 1/s}\n"})
	first := c.Nodes()[0]
	first.Operate("PUT", "/v1/limits/api", `{"rate":"7/s"}`)
	first.Operate("PUT", "/v1/limits/new", `{"rate":"8/s"}`)
	first.Operate("DELETE", "/v1/limits/old", "")
	first.Operate("PUT", "/v1/limits/api/overrides?key=vip", `{"rate":"9/s"}`)
	want := first.Operate("GET", "/v1/limits", "")
	for _, part := range []string{`"rate":"7/s"`, `"rate":"8/s"`, `"key":"vip","rate":"9/s"`, `"origin":"command","node":"node-1"`} {
		if !strings.Contains(want, part) {
			t.Errorf("%s is missing in %s", part, want)
		}
	}
	for _, n := range c.Nodes() {
		n.Leave()
		n.Restart()
		c.WaitReady()
	}
	c.Add().Start()
	c.WaitReady()
	for _, n := range c.Nodes() {
		if got := n.Operate("GET", "/v1/limits", ""); got != want {
			t.Errorf("%s has\n%s\nwant\n%s", n.ID, got, want)
		}
		if !strings.Contains(n.Log(), "take precedence over the limits file") {
			t.Errorf("%s does not log that edits take precedence over its limits file", n.ID)
		}
	}
}

// Nodes are replaced one by one, and the new processes read a new limits file. A key goes by the file of the
// node that holds its bucket, also if the bucket comes from a node with the old file.
func TestANewFileIsRolledOut(t *testing.T) {
	long.Only(t)
	path := func(burst int) string {
		p := filepath.Join(t.TempDir(), "limits.yaml")
		write(t, p, fmt.Sprintf("limits:\n  - {name: api, rate: 0, burst: %d}\n", burst))
		return p
	}
	c := harness.New(t, harness.Config{Nodes: 3})
	for _, n := range c.Nodes() {
		n.Start("--limits", path(20))
	}
	c.WaitReady()
	ask := func(cost int64) (answers []harness.Answer) {
		for i := range 30 {
			a, err := c.Nodes()[i%3].Check(inTime(t), harness.Check{Limit: "api", Key: fmt.Sprint(i), Cost: &cost})
			if err != nil {
				t.Fatal(err)
			}
			answers = append(answers, a)
		}
		return answers
	}
	ask(15)
	for _, n := range c.Nodes() {
		n.Leave()
		n.Restart("--limits", path(40))
		c.WaitReady()
	}
	for _, a := range ask(0) {
		if a.Burst != 40 || a.Remaining != 25 {
			t.Errorf("%+v, want 25 of 40 left", a)
		}
	}
}

func write(t *testing.T, path, text string) {
	t.Helper()
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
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
		write(t, filepath.Join(path, "limits.yaml"), burstFile(burst))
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
			a, err := n.Check(inTime(t), harness.Check{Limit: "api", Key: "k", Cost: new(int64(0))})
			return err == nil && a.Burst == int64(burst)
		})
		t.Logf("a burst of %d is in force after %v", burst, time.Since(begin).Round(time.Millisecond))
	}
	link(folder(2), filepath.Join(dir, "data"))
	inForce(2)
	write(t, file, burstFile(3))
	inForce(3)
	write(t, file+".new", burstFile(4))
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
	write(t, file, "limits:\n  - {name: other, rate: 1/s}\n  - {name: api, rate: 1, burst: 9}\n")
	refused(1, `limits.yaml:3: limits[1].rate: \"1\" is not a rate: the period is missing`)
	write(t, file, "")
	refused(2, "the file is empty")
	if err := os.Remove(file); err != nil {
		t.Fatal(err)
	}
	refused(3, "no such file")
	write(t, file, burstFile(5))
	inForce(5)
}

// Ten thousand overrides are read at the start of a node, and applied to a running cluster. The log says how
// long that takes.
func TestTenThousandOverrides(t *testing.T) {
	long.Only(t)
	const many = 10_000
	file := func(burst int) string {
		var b strings.Builder
		b.WriteString("limits:\n  - name: api\n    rate: 1/s\n    overrides:\n")
		for i := range many {
			fmt.Fprintf(&b, "      - key: user:%d\n        rate: 100/m\n        burst: %d\n", i, burst+i)
		}
		return b.String()
	}
	ready := func(limits string) (*harness.Cluster, time.Duration) {
		c := harness.New(t, harness.Config{Nodes: 1, Limits: limits})
		begin := time.Now()
		c.Nodes()[0].Start()
		c.WaitReady()
		return c, time.Since(begin)
	}
	_, without := ready(twenty)
	_, with := ready(file(5))
	t.Logf("ready after %v without and %v with %d overrides", without.Round(time.Millisecond), with.Round(time.Millisecond), many)
	speed.Within(t, "reading the overrides", with-without, 5*time.Second)

	c := harness.Start(t, harness.Config{Nodes: 3})
	begin := time.Now()
	c.Nodes()[0].Operate("PUT", "/v1/limits", file(7))
	// The answer comes once the other nodes have the file. They take a moment to read it.
	for i, n := range c.Nodes() {
		wait.For(t, harness.Slow, fmt.Sprintf("the overrides at node %d", i+1), func() bool {
			a, err := n.Check(inTime(t), harness.Check{Limit: "api", Key: fmt.Sprintf("user:%d", many-1), Cost: new(int64(0))})
			return err == nil && a.Burst == 7+many-1
		})
	}
	t.Logf("in force at three nodes after %v", time.Since(begin).Round(time.Millisecond))
}
