//go:build long

package compose

import (
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/wait"
)

const memoryLimits = "limits: [{name: login, quota: 5/876000h}, {name: free, quota: 1000/876000h, on_failure: local}]"

// A container is a node with a memory limit and no --max-memory.
type container struct{ name, http, admin string }

func startContainers(t *testing.T, count, mebibytes int) (all []container) {
	limits := filepath.Join(t.TempDir(), "limits.yaml")
	if err := os.WriteFile(limits, []byte(memoryLimits), 0o644); err != nil {
		t.Fatal(err)
	}
	ports, size := freePorts(t, 5*count), fmt.Sprint(mebibytes, "m")
	for i := range count {
		at := func(n int) string { return "127.0.0.1:" + ports[5*i+n] }
		c := container{fmt.Sprintf("%s-memory-%s", project, ports[5*i]), at(0), at(1)}
		docker(t, "run", "--detach", "--name", c.name, "--network", "host", "--memory", size, "--memory-swap", size,
			"--volume", limits+":/limits.yaml:ro", "tokenring", "serve", "--id", fmt.Sprint("n", i), "--limits", "/limits.yaml",
			"--data", "/data", "--snapshot", "5s", "--forward-timeout", "2s", "--advertise", "127.0.0.1", "--join", "127.0.0.1:"+ports[2],
			"--http", c.http, "--admin", c.admin, "--gossip", at(2), "--peer", at(3), "--grpc", at(4))
		t.Cleanup(func() { _ = exec.Command("docker", "rm", "--force", "--volumes", c.name).Run() })
		all = append(all, c)
	}
	return all
}

// metric returns -1 if the node does not answer.
func (c container) metric(t *testing.T, name string) float64 {
	reply, _ := harness.Do(t.Context(), http.MethodGet, "http://"+c.admin+"/metrics", nil, nil)
	if m := regexp.MustCompile(`(?m)^` + regexp.QuoteMeta(name) + ` (\S+)`).FindSubmatch(reply.Body); m != nil {
		value, _ := strconv.ParseFloat(string(m[1]), 64)
		return value
	}
	return -1
}

func sum(t *testing.T, all []container, name string) (total float64) {
	for _, c := range all {
		total += c.metric(t, name)
	}
	return total
}

// flood sends new keys of 1 KiB to two nodes.
func flood(t *testing.T, to []container, first, keys int) {
	var all sync.WaitGroup
	for w := range 4 {
		all.Go(func() {
			for at := first + w*500; at < first+keys; at += 4 * 500 {
				if _, err := harness.Checks(t.Context(), to[w%2].http, harness.Keys("free", strings.Repeat("k", 1016), at, 500, 1)); err != nil {
					t.Error(err)
					return
				}
			}
		})
	}
	all.Wait()
}

// Keys of 1 KiB fill three containers. One of these stalls and is killed while the flood goes on. The others stay alive and
// keep their exhausted buckets.
func TestFloodInSmallContainers(t *testing.T) {
	needEngine(t)
	buildFromHere(t)
	sizes := []int{256}
	if os.Getenv("CHAOS") == "full" {
		sizes = append(sizes, 1024)
	}
	for _, mebibytes := range sizes {
		t.Run(fmt.Sprint(mebibytes, "MiB"), func(t *testing.T) {
			const victims = 5000
			all, keys := startContainers(t, 3, mebibytes), 500*mebibytes
			wait.For(t, waitLimit, "replicas", func() bool {
				return sum(t, all, "tokenring_members") == 9 && sum(t, all, "tokenring_partitions_replicated") == 4093
			})
			if got := all[0].metric(t, "tokenring_max_memory_bytes"); got != float64(mebibytes<<20) {
				t.Errorf("--max-memory is %v, want the limit of the container", got)
			}
			logins := harness.Keys("login", "user", 0, victims, 5)
			if _, err := harness.Checks(t.Context(), all[0].http, logins); err != nil {
				t.Fatal(err)
			}
			flood(t, all, 0, keys)
			docker(t, "pause", all[2].name)
			flood(t, all, keys, keys/4)
			docker(t, "kill", all[2].name)
			flood(t, all, 2*keys, keys/2)
			wait.For(t, waitLimit, "the failover", func() bool { return sum(t, all[:2], `tokenring_partitions{state="holding"}`) == 4093 })
			answers, err := harness.Checks(t.Context(), all[0].http, logins)
			for _, a := range answers {
				if a.Allowed {
					t.Fatalf("an exhausted bucket allows again: %+v", a)
				}
			}
			for _, c := range all[:2] {
				state := strings.Fields(docker(t, "inspect", "--format", "{{.State.Status}} {{.State.OOMKilled}} {{.State.Pid}}", c.name))
				status, _ := os.ReadFile("/proc/" + state[2] + "/status")
				t.Logf("%v keys, %v replicas, %.0f MiB of buckets, %s", c.metric(t, "tokenring_keys"), c.metric(t, "tokenring_copies"),
					c.metric(t, "tokenring_bucket_bytes")/(1<<20), regexp.MustCompile(`VmHWM.*`).Find(status))
				if err != nil || state[0] != "running" || state[1] != "false" || c.metric(t, `tokenring_evictions_total{kind="lossy"}`) <= 0 {
					t.Errorf("%s: state %v, %v; want it running and evicting", c.name, state, err)
				}
			}
		})
	}
}
