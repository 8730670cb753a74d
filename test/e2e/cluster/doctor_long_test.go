//go:build long

package cluster

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/support/certs"
	"github.com/tokenring/tokenring/test/support/golden"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/redistest"
	"github.com/tokenring/tokenring/test/support/repo"
)

// Each fault is on the last node, and the first is asked.
func TestDoctorFindsFaultsOfOtherNodes(t *testing.T) {
	t.Parallel()
	c := harness.New(t, harness.Config{Nodes: 3, Data: true})
	asked, sick := c.Nodes()[0], c.Nodes()[2]
	forNodes, forClients := certs.New(t), certs.New(t)
	var dir, clientDir string
	var peerFlags, otherFlags []string
	for _, n := range c.Nodes() {
		dir, clientDir = t.TempDir(), t.TempDir()
		cert, key, _ := forClients.Issue(t, clientDir, n.ID)
		peerFlags, otherFlags = fixture.Secured(t, dir, forNodes, "a")[1:], []string{"--tls-cert", cert, "--tls-key", key}
		for flag, text := range map[string]string{
			"limits":       "limits: [{name: api, rate: 5/s}]\n",
			"tokens":       "tokens: [{name: dashboard, token: reads-everything-here, may: [read]}]\n",
			"envoy-config": "domain: shop\ndescriptors: [{key: user, rate_limit: {unit: second, requests_per_unit: 5}}]\n",
		} {
			fixture.WriteFile(t, filepath.Join(dir, flag+".yaml"), text)
			otherFlags = append(otherFlags, "--"+flag, filepath.Join(dir, flag+".yaml"))
		}
		n.Start(slices.Concat(peerFlags, otherFlags)...)
	}
	awaitDoctor(t, asked, "")

	for _, path := range []string{
		filepath.Join(dir, "limits.yaml"),
		filepath.Join(dir, "tokens.yaml"),
		filepath.Join(dir, "envoy-config.yaml"),
		filepath.Join(dir, "gossip.keys"),
		filepath.Join(dir, "ca.crt"),
		filepath.Join(clientDir, "tls.key"),
	} {
		good, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		fixture.WriteFile(t, path, "{typo\n")
		golden.Text(t, filepath.Base(path), awaitDoctor(t, asked, `^files: .*\(on node-3\)`))
		fixture.WriteFile(t, path, string(good))
		awaitDoctor(t, asked, "")
	}

	tokens := filepath.Join(dir, "tokens.yaml")
	fixture.WriteFile(t, tokens, "tokens: [{name: dashboard, token: reads-everything-here, may: [admin]}]\n")
	awaitDoctor(t, asked, "files: The tokens of")
	fixture.WriteFile(t, tokens, "# the same\ntokens: [{name: other, token: reads-everything-here, may: [read]}]\n")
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
	awaitDoctor(t, asked, `^cluster-size: .*--join\D+3\D+2\b`)
	data := sick.Data
	sick.Data = ""
	sick.Start(append(peerFlags, "--accept-plain")...)
	awaitDoctor(t, asked, `^data: .*no --data.* node-3`)
	golden.Text(t, "no TLS", awaitDoctor(t, asked, `^client-tls: .*node-1, node-2.* node-3`))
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

func TestDoctorNoticesAWrongClock(t *testing.T) {
	t.Parallel()
	for name, config := range map[string]harness.Config{
		"one": {Nodes: 1}, "two": {Nodes: 2}, "three": {Nodes: 3},
		"failover": {Nodes: 3, Flags: []string{"--redis-url", "redis://127.0.0.1:1"}}, // only the other nodes can tell the time
		"redis":    {Nodes: 1, Flags: fixture.RedisMode(redistest.Start(t).URL())},
	} {
		t.Run(name, func(t *testing.T) {
			config.Unsteady = true
			c := harness.New(t, config)
			asked, wrong := c.Nodes()[0], c.Nodes()[config.Nodes-1]
			for _, n := range c.Nodes() {
				n.Clock = time.Second // with 0, an unsteady clock jumps
			}
			wrong.Clock = time.Hour
			c.StartAll()
			awaitDoctor(t, asked, "clock: ")
			wrong.Leave()
			wrong.Clock = time.Second
			wrong.Start()
			awaitDoctor(t, asked, "", "--ignore", "data,redis")
		})
	}
}

func TestResizingGetsPastDoctor(t *testing.T) {
	t.Parallel()
	page, err := os.ReadFile(repo.Path("docs/zones.md"))
	command := regexp.MustCompile("`tokenring doctor (--.*?)`").FindSubmatch(page)
	if command == nil {
		t.Fatalf("the page has no command: %v", err)
	}
	nodes := harness.New(t, harness.Config{Nodes: 6, Data: true}).Nodes()
	start := func(i int, minNodes string) {
		nodes[i].Seeds = []string{nodes[0].Gossip, nodes[1].Gossip, nodes[2].Gossip}
		nodes[i].Start("--zone", "abcabc"[i:i+1], "--min-nodes", minNodes)
	}
	stop := func(n *harness.Node) {
		awaitDoctor(t, n, "", strings.Fields(string(command[1]))...)
		n.Leave()
	}
	restart := func(count int, minNodes string) {
		for i := range count {
			stop(nodes[i])
			start(i, minNodes)
		}
	}
	for i := range 3 {
		start(i, "2")
	}
	awaitDoctor(t, nodes[0], "")
	for i := 3; i < 6; i++ {
		start(i, "4")
	}
	restart(3, "4")
	awaitDoctor(t, nodes[0], "")

	restart(6, "2")
	awaitDoctor(t, nodes[0], "min-nodes: ")
	fixture.WaitForLog(t, nodes[5], "check=min-nodes")
	for _, n := range nodes[3:] {
		stop(n)
	}
	awaitDoctor(t, nodes[0], "")
}
