package cluster

import (
	"net"
	"regexp"
	"strings"
	"testing"

	"github.com/tokenring/tokenring/test/support/harness"
)

// A node that cannot start ends with an exit code, and its last line says why.
func TestStartsThatCannotBe(t *testing.T) {
	busy, err := net.Listen("tcp", harness.FreeAddr(t))
	if err != nil {
		t.Fatal(err)
	}
	defer busy.Close()
	taken := busy.Addr().String()
	running := harness.Start(t, harness.Config{Nodes: 1}).Nodes()[0]

	for _, c := range []struct {
		name  string
		flags []string
		want  string
	}{
		{"busy HTTP port", []string{"--http", taken}, "--http " + taken + ": listen tcp " + taken + ": bind: address already in use"},
		{"busy gRPC port", []string{"--grpc", taken}, "--grpc " + taken},
		{"busy admin port", []string{"--admin", taken}, "--admin " + taken},
		{"busy metrics port", []string{"--metrics", taken}, "--metrics " + taken},
		{"busy peer port", []string{"--peer", taken}, "--peer " + taken},
		{"busy gossip port", []string{"--gossip", taken}, "--gossip"},
		{"wrong Redis URL", []string{"--redis-url", "http://127.0.0.1:6379"}, "--redis-url"},
		{"policy redis without Redis", []string{"--on-failure", "redis"}, "--redis-url"},
		{"another cluster", []string{"--cluster", "other", "--join", running.Gossip}, `--cluster .*"tokenring".*"other"`},
		{"an id that is taken", []string{"--id", running.ID, "--join", running.Gossip}, `"node-1" .*` + running.Peer + ".*--id"},
	} {
		t.Run(c.name, func(t *testing.T) {
			n := harness.New(t, harness.Config{Nodes: 1, Flags: append([]string{"--id", "late"}, c.flags...)}).Nodes()[0]
			n.Start()
			if err := n.Wait(); err == nil {
				t.Error("the node has ended without an error code")
			}
			lines := strings.Split(strings.TrimSpace(n.Log()), "\n")
			last := lines[len(lines)-1]
			if !strings.HasPrefix(last, "tokenring: ") || !regexp.MustCompile(c.want).MatchString(last) {
				t.Errorf("the last line is %q, want %q in it", last, c.want)
			}
			if !running.Ready() || len(running.Active()) != 1 {
				t.Error("the running node is not ready, or has another member")
			}
		})
	}
}

// A killed node is started again at once. It waits until the others have found its old process gone.
func TestRestartRightAfterAKill(t *testing.T) {
	c := harness.Start(t, harness.Config{Nodes: 3})
	n := c.Nodes()[2]
	n.Kill()
	n.Restart()
	c.WaitReady()
	if got := len(n.Active()); got != 3 {
		t.Errorf("the node lists %d active members, want 3", got)
	}
	c.WaitSettled(true)
}
