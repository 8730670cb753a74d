//go:build long

package cluster

import (
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/testneed"
	"github.com/tokenring/tokenring/test/support/wait"
)

// inMockCgroup makes the next start of a node see a cgroup, whose memory.max the returned function writes.
func inMockCgroup(t *testing.T, n *harness.Node) (resize func(limit any)) {
	dir := t.TempDir()
	if exec.Command(testneed.Program(t, "unshare"), "-rm", "mount", "--bind", dir, "/proc").Run() != nil {
		testneed.Missing(t, "user namespaces")
	}
	const script = "#!/bin/sh\nexec unshare -rm sh -c 'mount --bind \"$0\" /proc && exec \"$@\"' '%s/proc' '%s' \"$@\"\n"
	if err := os.CopyFS(dir, fstest.MapFS{
		"proc/self/cgroup":    {Data: []byte("0::/\n")},
		"proc/self/mountinfo": {Data: []byte("31 22 0:28 / " + dir + " rw - cgroup2 cgroup2 rw\n")},
		"tokenring":           {Data: fmt.Appendf(nil, script, dir, harness.Binary(t)), Mode: 0o755},
	}); err != nil {
		t.Fatal(err)
	}
	n.Program = dir + "/tokenring"
	return func(limit any) {
		if err := os.WriteFile(dir+"/memory.max", fmt.Appendln(nil, limit), 0o644); err != nil {
			t.Fatal(err)
		}
	}
}

func TestNodeFollowsAResizedCgroup(t *testing.T) {
	cluster := harness.New(t, harness.Config{Nodes: 1, Limits: limitsOfEachKind(10)})
	n := cluster.Nodes()[0]
	resize := inMockCgroup(t, n)
	resize(1 << 30)
	n.Start()
	cluster.WaitReady()
	const smallBudget = 8 << 20 // for buckets, of 64 MiB
	fill := func(prefix string) {
		for first := 0; first < 40_000; first += 1000 {
			if _, err := harness.Checks(t.Context(), n.HTTP, harness.Keys("quota", strings.Repeat(prefix, 200), first, 1000, 1)); err != nil {
				t.Fatal(err)
			}
		}
		if bytes := n.Metric("tokenring_bucket_bytes"); bytes <= smallBudget {
			t.Fatalf("the buckets take only %v bytes", bytes)
		}
	}
	fill("a")
	resize(64 << 20)
	wait.For(t, harness.Slow, "the node to shrink", func() bool {
		return n.Metric("tokenring_max_memory_bytes") == 64<<20 && n.Metric("tokenring_bucket_bytes") <= smallBudget &&
			n.Metric("go_gc_gomemlimit_bytes") < 64<<20 && n.CountLogged(`level=WARN .* limit=\S+ buckets=`) > 0
	})
	resize("max")
	wait.For(t, harness.Slow, "the bound to end", func() bool {
		return n.Metric("tokenring_max_memory_bytes") == 0 && n.Metric("go_gc_gomemlimit_bytes") > 1<<30
	})
	fill("b")

	n.Leave()
	n.Start("--max-memory", "512MiB")
	cluster.WaitReady()
	resize(128 << 20)
	n.WaitLogged(`level=WARN .* max-memory=512MiB cgroup=128MiB`)
	if bound := n.Metric("tokenring_max_memory_bytes"); bound != 512<<20 {
		t.Errorf("the bound is %v, expected that of the flag", bound)
	}
}
