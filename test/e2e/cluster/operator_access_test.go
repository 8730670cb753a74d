package cluster

import (
	"net"
	"net/http"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/support/certs"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/wait"
)

// Operators on other machines need a token and TLS. Operators on this machine need no settings at all.
func TestOperatorsElsewhere(t *testing.T) {
	own, a, dir := ownAddress(t), certs.New(t), t.TempDir()
	a.Addrs = []net.IP{own}
	cert, key, ca := a.Issue(t, dir, "node")
	tokens := filepath.Join(dir, "tokens.yaml")
	fixture.WriteFile(t, tokens, "tokens: [{name: operator, token: administrates-all, may: [admin]}]")
	n := harness.New(t, harness.Config{Nodes: 1, Flags: []string{"--require-secure", "--tokens", tokens, "--tls-cert", cert, "--tls-key", key}}).Nodes()[0]
	elsewhere := func(addr string) string { return strings.Replace(addr, "127.0.0.1", own.String(), 1) }
	metrics := elsewhere(n.GRPC) // gRPC uses this port on loopback only
	n.Start("--admin", strings.TrimPrefix(n.Admin, "127.0.0.1"), "--metrics", metrics)
	wait.For(t, harness.Slow, "the node to run", func() bool { return strings.Contains(n.Log(), "msg=started") })

	authority, token := "TOKENRING_CA="+ca, "TOKENRING_TOKEN=administrates-all"
	for _, c := range []struct {
		addr     string
		settings []string
		said     string
	}{
		{n.Admin, nil, "node-1"},
		{n.Admin, []string{authority}, "node-1"}, // the file is for the HTTP port: on loopback the admin port has no TLS
		{elsewhere(n.Admin), []string{token}, "this node requires TLS: set TOKENRING_CA to its CA file"},
		{elsewhere(n.Admin), []string{authority}, "this node requires an access token"},
		{elsewhere(n.Admin), []string{authority, token}, "node-1"},
	} {
		members := exec.Command(harness.Binary(t), "members", "--admin", c.addr)
		members.Env = c.settings
		if out, _ := members.CombinedOutput(); !strings.Contains(string(out), c.said) {
			t.Errorf("members at %s with %q: %s, want %s", c.addr, c.settings, out, c.said)
		}
	}
	reply, err := harness.Do(fixture.InTime(t), http.MethodGet, "http://"+metrics+"/metrics", nil, nil)
	if err != nil || !strings.Contains(string(reply.Body), "tls_required") {
		t.Errorf("metrics in plain text: %d %.100s, %v", reply.Status, reply.Body, err)
	}
}
