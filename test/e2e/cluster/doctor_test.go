package cluster

import (
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/support/certs"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/long"
	"github.com/tokenring/tokenring/test/support/redistest"
	"github.com/tokenring/tokenring/test/support/released"
	"github.com/tokenring/tokenring/test/support/repo"
	"github.com/tokenring/tokenring/test/support/wait"
	"github.com/tokenring/tokenring/transport/admin"
)

// doctor runs tokenring doctor against a node. It returns the exit status, and the findings of the failed checks as "check: text".
func doctor(t *testing.T, n *harness.Node, args ...string) (status int, failed []string) {
	t.Helper()
	cmd := exec.Command(harness.Binary(t), append([]string{"doctor", "-o", "json", "--admin", n.Admin}, args...)...)
	out, err := cmd.Output()
	if cmd.ProcessState == nil {
		t.Fatal(err)
	}
	var d struct {
		Checks []struct {
			Name, Status string
			Findings     []admin.Advice
		}
	}
	_ = json.Unmarshal(out, &d) // there is no output with the status 1
	for _, c := range d.Checks {
		for _, f := range c.Findings {
			if c.Status == "failed" {
				failed = append(failed, c.Name+": "+f.Text)
			}
		}
	}
	return cmd.ProcessState.ExitCode(), failed
}

// awaitDoctor waits until the doctor exits with 2 for a finding that has this text, or with "" until it exits with 0.
func awaitDoctor(t *testing.T, n *harness.Node, finding string, args ...string) {
	t.Helper()
	var status int
	var failed []string
	err := wait.Until(harness.Slow, func() bool {
		status, failed = doctor(t, n, args...)
		if finding == "" {
			return status == 0
		}
		return status == 2 && slices.ContainsFunc(failed, func(f string) bool { return strings.Contains(f, finding) })
	})
	if err != nil {
		t.Fatalf("the doctor of %s exits with %d and finds %q, want %q", n.ID, status, failed, finding)
	}
}

// Each fault is on the last node, and the first is asked.
func TestDoctorFindsFaultsOfOtherNodes(t *testing.T) {
	long.Only(t)
	t.Parallel()
	c := harness.New(t, harness.Config{Nodes: 3, Data: true})
	asked, sick := c.Nodes()[0], c.Nodes()[2]
	forNodes, forClients := certs.New(t), certs.New(t)
	var dir, clientDir string
	var peerFlags, otherFlags []string
	for _, n := range c.Nodes() {
		dir, clientDir = t.TempDir(), t.TempDir()
		cert, key, _ := forClients.Issue(t, clientDir, n.ID)
		peerFlags, otherFlags = secured(t, dir, forNodes, "a")[1:], []string{"--tls-cert", cert, "--tls-key", key}
		for flag, text := range map[string]string{
			"limits":       "limits: [{name: api, rate: 5/s}]\n",
			"tokens":       "tokens: [{name: dashboard, token: reads-everything-here, may: [read]}]\n",
			"envoy-config": "domain: shop\ndescriptors: [{key: user, rate_limit: {unit: second, requests_per_unit: 5}}]\n",
		} {
			write(t, filepath.Join(dir, flag+".yaml"), text)
			otherFlags = append(otherFlags, "--"+flag, filepath.Join(dir, flag+".yaml"))
		}
		n.Start(slices.Concat(peerFlags, otherFlags)...)
	}
	awaitDoctor(t, asked, "")

	for path, finding := range map[string]string{
		filepath.Join(dir, "limits.yaml"):       "files: The changed limits file is invalid, so the previous limits stay in force (on node-3)",
		filepath.Join(dir, "tokens.yaml"):       "files: The changed tokens file is refused",
		filepath.Join(dir, "envoy-config.yaml"): "files: The changed Envoy rules are invalid",
		filepath.Join(dir, "gossip.keys"):       "files: The changed gossip keys are refused",
		filepath.Join(dir, "ca.crt"):            "files: The changed files of --peer-cert",
		filepath.Join(clientDir, "tls.key"):     "files: The changed files of --tls-cert",
	} {
		good, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		write(t, path, "{typo\n")
		awaitDoctor(t, asked, finding)
		write(t, path, string(good))
		awaitDoctor(t, asked, "")
	}

	tokens := filepath.Join(dir, "tokens.yaml")
	write(t, tokens, "tokens: [{name: dashboard, token: reads-everything-here, may: [admin]}]\n")
	awaitDoctor(t, asked, "files: The tokens of")
	write(t, tokens, "# the same\ntokens: [{name: other, token: reads-everything-here, may: [read]}]\n")
	awaitDoctor(t, asked, "")

	// Certificates are valid since an hour ago, so ten minutes are less than a quarter of their lifetime.
	forNodes.Lasts, forClients.Lasts = 10*time.Minute, 10*time.Minute
	forNodes.Issue(t, dir, sick.ID)
	forClients.Issue(t, clientDir, sick.ID)
	awaitDoctor(t, asked, "certificates: A certificate in --peer-cert expires soon on node-3")
	awaitDoctor(t, asked, "certificates: A certificate in --tls-cert expires soon on node-3")
	forNodes.Lasts, forClients.Lasts = 0, 0
	forNodes.Issue(t, dir, sick.ID)
	forClients.Issue(t, clientDir, sick.ID)
	awaitDoctor(t, asked, "")

	for range 5 {
		if sick.Ready() {
			t.Fatal("a TLS port has responded to plain text")
		}
	}
	awaitDoctor(t, asked, "handshakes: TLS handshakes fail on the http port: the caller sends plain text to a TLS port")
	awaitDoctor(t, asked, "", "--ignore", "handshakes")

	sick.Leave()
	awaitDoctor(t, asked, "cluster-size: --join names 3 nodes, but the cluster has only 2")
	data := sick.Data
	sick.Data = ""
	sick.Start(append(peerFlags, "--accept-plain")...)
	awaitDoctor(t, asked, "data: There is no --data on node-3")
	awaitDoctor(t, asked, "client-tls: Client ports have TLS on node-1, node-2, but not on node-3")
	awaitDoctor(t, asked, "peer-security: --accept-plain is set on node-3")
	sick.Leave()
	sick.Data = data
	sick.Start(slices.Concat(peerFlags, otherFlags)...)
	awaitDoctor(t, asked, "")

	sick.Kill()
	if status, failed := doctor(t, asked); status != 2 {
		t.Errorf("just after a crash, the doctor exits with %d and finds %q", status, failed)
	}
	if status, _ := doctor(t, sick); status != 1 {
		t.Errorf("without a node, the doctor exits with %d", status)
	}
}

// A node without checks does not notice that Redis is down, so the doctor has to call it.
func TestDoctorInRedisMode(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t)
	c := harness.Start(t, harness.Config{Nodes: 2, Flags: []string{"--backend", "redis", "--redis-url", server.URL()}})
	asked := c.Nodes()[0]
	awaitDoctor(t, asked, "")
	server.Kill()
	awaitDoctor(t, asked, "redis: Calls to Redis fail on node-1, node-2")
	server.Restart()
	awaitDoctor(t, asked, "")
	server.Do("CONFIG", "SET", "maxmemory", "1gb", "maxmemory-policy", "allkeys-lru")
	awaitDoctor(t, asked, "redis: The Redis of node-1, node-2 evicts keys")
}

const firstWithDoctor = "1a945fd"

// An older member fails the check of versions and nothing else, so that the doctor can gate the upgrade.
func TestDoctorBesideAnOldNode(t *testing.T) {
	long.Only(t)
	t.Parallel()
	for _, commit := range released.Commits(t) {
		t.Run(commit, func(t *testing.T) {
			t.Parallel()
			c := harness.New(t, harness.Config{Nodes: 2, Data: true})
			asked, old := c.Nodes()[0], c.Nodes()[1]
			old.Program = harness.Released(t, commit)
			hasDoctor := slices.Contains(released.Since(t, firstWithDoctor), commit)
			if !hasDoctor {
				old.Data = ""
			}
			asked.Start()
			old.Start()
			c.WaitReady()
			if hasDoctor {
				awaitDoctor(t, asked, "versions: The nodes run different versions")
				awaitDoctor(t, old, "", "--ignore", "versions")
			} else {
				awaitDoctor(t, asked, "versions: The version on node-2 is too old")
				if status, _ := doctor(t, old); status != 1 {
					t.Errorf("the doctor of an old node exits with %d", status)
				}
			}
			awaitDoctor(t, asked, "", "--ignore", "versions")
			wait.For(t, harness.Slow, "the versions of both members", func() bool {
				list := asked.Command("members")
				return strings.Contains(strings.ToUpper(list), "VERSION") && !strings.Contains(list, "unknown")
			})
		})
	}
}

func TestDoctorNoticesAWrongClock(t *testing.T) {
	long.Only(t)
	t.Parallel()
	for name, config := range map[string]harness.Config{
		"one": {Nodes: 1}, "two": {Nodes: 2}, "three": {Nodes: 3},
		"failover": {Nodes: 3, Flags: []string{"--redis-url", "redis://127.0.0.1:1"}}, // only the other nodes can tell the time
		"redis":    {Nodes: 1, Flags: []string{"--backend", "redis", "--redis-url", redistest.Start(t).URL()}},
	} {
		t.Run(name, func(t *testing.T) {
			config.Unsteady = true
			c := harness.New(t, config)
			asked, wrong := c.Nodes()[0], c.Nodes()[config.Nodes-1]
			for _, n := range c.Nodes() {
				n.Clock = time.Second // with 0, an unsteady clock jumps
			}
			wrong.Clock = time.Hour
			for _, n := range c.Nodes() {
				n.Start()
			}
			awaitDoctor(t, asked, "clock: ")
			wrong.Leave()
			wrong.Clock = time.Second
			wrong.Start()
			awaitDoctor(t, asked, "", "--ignore", "data,redis")
		})
	}
}

func TestResizingGetsPastDoctor(t *testing.T) {
	long.Only(t)
	t.Parallel()
	page, err := os.ReadFile(repo.Path("docs/zones.md"))
	command := regexp.MustCompile("`tokenring doctor (--ignore .*?)`").FindSubmatch(page)
	if command == nil {
		t.Fatalf("the page has no command: %v", err)
	}
	nodes := harness.New(t, harness.Config{Nodes: 6, Data: true}).Nodes()
	start := func(i int, minNodes string) {
		nodes[i].Seeds = []string{nodes[0].Gossip, nodes[1].Gossip, nodes[2].Gossip}
		nodes[i].Start("--zone", "abcabc"[i:i+1], "--min-nodes", minNodes)
	}
	afterStep := func(i int) { awaitDoctor(t, nodes[i], "", strings.Fields(string(command[1]))...) }
	restart := func(count int, minNodes string) {
		for i := range count {
			nodes[i].Leave()
			start(i, minNodes)
			afterStep(i)
		}
	}
	for i := range 3 {
		start(i, "2")
	}
	awaitDoctor(t, nodes[0], "")
	for i := 3; i < 6; i++ {
		start(i, "4")
		afterStep(i)
	}
	restart(3, "4")
	awaitDoctor(t, nodes[0], "")

	restart(6, "2")
	awaitDoctor(t, nodes[0], "min-nodes: ")
	waitForLog(t, nodes[5], "check=min-nodes")
	for _, n := range nodes[3:] {
		n.Leave()
		afterStep(0)
	}
	awaitDoctor(t, nodes[0], "")
}
