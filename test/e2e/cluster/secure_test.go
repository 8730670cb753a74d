package cluster

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	"github.com/tokenring/tokenring/test/support/certs"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/long"
	"github.com/tokenring/tokenring/test/support/wait"
	"github.com/tokenring/tokenring/transport/client"
)

// A node without the gossip key, with another key, or with a certificate of another authority never becomes a
// member and never decides. A node with the right key and certificate does.
func TestStrangersStayOutside(t *testing.T) {
	long.Only(t)
	t.Parallel()
	a := certs.New(t)
	c := harness.Start(t, harness.Config{Nodes: 3, Flags: secured(t, t.TempDir(), a, "a"), Limits: loadLimits})
	c.WaitSettled(true)
	var g generations
	l := startLoad(t, loadClients, c.Nodes(), g.check)

	for _, stranger := range []struct {
		name  string
		flags []string
		said  string // in its log
	}{
		{"without a key", nil, shutOut},
		{"with another key", secured(t, t.TempDir(), a, "b"), shutOut},
		{"with a foreign certificate", secured(t, t.TempDir(), certs.New(t), "a"), "started"},
	} {
		t.Run(stranger.name, func(t *testing.T) {
			others := harness.New(t, harness.Config{Nodes: 1, Flags: append(stranger.flags, "--join", c.Nodes()[0].Gossip, "--id", "stranger")})
			n := others.Nodes()[0]
			n.Start()
			wait.For(t, harness.Slow, "the stranger to try", func() bool { return strings.Contains(n.Log(), stranger.said) })
			l.await(t, 4000)
			for _, member := range c.Nodes() {
				if list := member.Operate("GET", "/v1/members", ""); strings.Contains(list, "stranger") {
					t.Errorf("%s lists %s", member.ID, list)
				}
			}
			if n.Ready() {
				t.Error("the stranger says that it is ready")
			}
		})
	}
	allowed := map[string]int{}
	for _, s := range l.end() {
		if s.err != nil || s.answer.Degraded {
			t.Errorf("%s answered %+v, %v", s.asked, s.answer, s.err)
		}
		if s.answer.Node == "stranger" {
			t.Errorf("a stranger decided %s", s.key)
		}
		if s.answer.Allowed {
			allowed[s.key]++
		}
	}
	for key, n := range allowed {
		if n > twentyBurst {
			t.Errorf("%s gave %d, want at most %d", key, n, twentyBurst)
		}
	}
	c.Add().Start() // a node with the right key and certificate can still join
	c.WaitReady()
}

// Gossip keys and certificates are replaced under load. No caller sees an error, and a node that joins later
// needs the new key.
func TestRotationUnderLoad(t *testing.T) {
	long.Only(t)
	a, dir := certs.New(t), t.TempDir()
	a.Lasts = 12 * time.Hour
	flags := secured(t, dir, a, "a")
	c := harness.Start(t, harness.Config{Nodes: 3, Flags: flags, Limits: loadLimits})
	c.WaitSettled(true)
	var g generations
	l := startLoad(t, loadClients, c.Nodes(), g.check)
	l.await(t, 1000)

	keyring := func(node int, args ...string) string {
		t.Helper()
		return c.Nodes()[node].Command(append([]string{"keyring"}, args...)...)
	}
	old, _, _ := strings.Cut(strings.Split(keyring(0, "list"), "\n")[1], " ")
	keyring(0, "install", gossipKey(t, "b"))
	next := strings.Fields(strings.Split(keyring(1, "list"), "\n")[2])[0]
	keyring(1, "use", next)
	keyring(2, "remove", old)
	for i := range c.Nodes() {
		if list := keyring(i, "list"); strings.Contains(list, old) || !strings.Contains(list, next) {
			t.Errorf("node %d has the keys\n%s", i+1, list)
		}
	}
	l.await(t, 1000)

	expiry := func(n *harness.Node) float64 {
		return n.Metric(`tokenring_certificate_expiry_timestamp_seconds{to="nodes"}`)
	}
	before := expiry(c.Nodes()[0])
	a.Lasts = 18 * time.Hour
	a.Issue(t, dir, "node")
	wait.For(t, harness.Slow, "the new certificates to be in use", func() bool {
		return !slices.ContainsFunc(c.Nodes(), func(n *harness.Node) bool { return expiry(n) <= before })
	})
	// With the CA file of another authority, a node would trust no other one.
	ca := filepath.Join(dir, "ca.crt")
	ours, err := os.ReadFile(ca)
	if err != nil {
		t.Fatal(err)
	}
	_, _, others := certs.New(t).Issue(t, t.TempDir(), "node")
	if err := os.Rename(others, ca); err != nil {
		t.Fatal(err)
	}
	wait.For(t, harness.Slow, "the other authority to be refused", func() bool {
		return !slices.ContainsFunc(c.Nodes(), func(n *harness.Node) bool { return !strings.Contains(n.Log(), "other nodes would refuse it") })
	})
	if err := os.WriteFile(ca, ours, 0o600); err != nil {
		t.Fatal(err)
	}
	keyFile(t, dir, "b")
	c.Add().Start()
	c.WaitReady()
	l.await(t, 1000)
	for _, s := range l.end() {
		if s.err != nil || s.answer.Degraded {
			t.Errorf("%s answered %+v, %v", s.asked, s.answer, s.err)
		}
	}
}

// A node stands still while the others replace the gossip key, and is found dead. It is a member again once
// its key file has the new key, and it does not bring the old key back.
func TestKeysReplacedWithoutANode(t *testing.T) {
	long.Only(t)
	t.Parallel()
	a, dir := certs.New(t), t.TempDir()
	c := harness.Start(t, harness.Config{Nodes: 3, Flags: secured(t, dir, a, "a")})
	n, away := c.Nodes()[0], c.Nodes()[2]
	away.Stop()
	wait.For(t, harness.Slow, "the node to be found dead", func() bool { return len(n.Active()) == 2 })
	names := func(n *harness.Node) []string {
		var all []string
		for _, line := range strings.Split(strings.TrimSpace(n.Command("keyring", "list")), "\n")[1:] {
			all = append(all, strings.Fields(line)[0])
		}
		return all
	}
	old := names(n)[0]
	n.Command("keyring", "install", gossipKey(t, "b"))
	next := names(n)[1]
	n.Command("keyring", "use", next)
	n.Command("keyring", "remove", old)
	keyFile(t, dir, "b")
	away.Continue()
	wait.For(t, harness.Slow, "three members with the new key", func() bool {
		return !slices.ContainsFunc(c.Nodes(), func(n *harness.Node) bool {
			return len(n.Active()) != 3 || !slices.Equal(names(n), []string{next})
		})
	})
}

// The node proves its identity to clients by a certificate. Clients are trusted by a token or by a
// certificate of their own, over HTTP and gRPC, until the node's files say otherwise.
func TestTrustedClients(t *testing.T) {
	a, dir := certs.New(t), t.TempDir()
	cert, key, ca := a.Issue(t, dir, "node")
	tokens := filepath.Join(dir, "tokens.yaml")
	write := func(text string) {
		t.Helper()
		if err := os.WriteFile(tokens, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	write("tokens: [{name: gateway, token: checks-for-others, may: [key]}, {name: operator, token: administrates-all, may: [admin]}]")
	c := harness.New(t, harness.Config{Nodes: 1, Limits: loadLimits, Flags: []string{
		"--trusted-callers", "", "--tokens", tokens, "--tls-cert", cert, "--tls-key", key, "--tls-client-ca", ca,
	}})
	n := c.Nodes()[0]
	n.Start()

	roots := x509.NewCertPool()
	data, err := os.ReadFile(ca)
	if err != nil || !roots.AppendCertsFromPEM(data) {
		t.Fatal("no authority", err)
	}
	own, err := tls.LoadX509KeyPair(cert, key)
	if err != nil {
		t.Fatal(err)
	}
	plain, certified := &tls.Config{RootCAs: roots}, &tls.Config{RootCAs: roots, Certificates: []tls.Certificate{own}}
	asked := 0
	ask := func(settings *tls.Config, token string) (overHTTP int, overGRPC error) {
		t.Helper()
		asked++
		name := fmt.Sprintf("key-%d", asked)
		r, err := http.NewRequestWithContext(inTime(t), http.MethodGet, "https://"+n.HTTP+"/v1/check?limit=twenty&key="+name, nil)
		if err != nil {
			t.Fatal(err)
		}
		if token != "" {
			r.Header.Set("Authorization", "Bearer "+token)
		}
		transport := &http.Transport{TLSClientConfig: settings}
		defer transport.CloseIdleConnections()
		answer, err := transport.RoundTrip(r)
		if err != nil {
			t.Fatal(err)
		}
		answer.Body.Close()
		cl, err := client.New(client.Config{Addrs: []string{n.GRPC}, Token: token, Timeout: 2 * time.Second, OnFailure: client.Fail,
			Dial: []grpc.DialOption{grpc.WithTransportCredentials(credentials.NewTLS(settings))}})
		if err != nil {
			t.Fatal(err)
		}
		cl.Start()
		defer cl.Close(context.Background())
		a, err := cl.Allow(inTime(t), "twenty", name)
		return answer.StatusCode, errors.Join(err, a.Err)
	}
	wait.For(t, harness.Slow, "the node to be ready", func() bool { return strings.Contains(n.Log(), "claimed for the first time") })
	for _, try := range []struct {
		who      string
		settings *tls.Config
		token    string
		status   int
	}{
		{"an anonymous client", plain, "", 403},
		{"a token", plain, "checks-for-others", 200},
		{"another token", plain, "checks-for-nobody", 401},
		{"a token for something else", plain, "administrates-all", 403},
		{"a certificate", certified, "", 200},
	} {
		status, err := ask(try.settings, try.token)
		if status != try.status || (err == nil) != (try.status == 200) {
			t.Errorf("%s: status %d over HTTP, error %v over gRPC, want %d", try.who, status, err, try.status)
		}
	}
	for protocol, addr := range map[string]string{"http": n.HTTP, "grpc": n.GRPC, "client": n.GRPC} {
		for token, want := range map[string]string{"checks-for-others": "0 errors", "checks-for-nobody": "does not know the access token"} {
			c := exec.CommandContext(inTime(t), harness.Binary(t), "bench", "--protocol", protocol, "--addr", addr, "--warmup", "0s", "--duration", "50ms")
			c.Env = append(os.Environ(), "TOKENRING_CA="+ca, "TOKENRING_TOKEN="+token)
			if out, _ := c.CombinedOutput(); !strings.Contains(string(out), want) {
				t.Errorf("bench over %s with %s: %s, want %s", protocol, token, out, want)
			}
		}
	}
	write("anonymous: false\ntokens: []")
	wait.For(t, harness.Slow, "the token to be refused", func() bool { status, _ := ask(plain, "checks-for-others"); return status == 401 })
	write("") // as the file is for a moment while an editor writes it anew
	wait.For(t, harness.Slow, "the empty file to be refused", func() bool { return strings.Contains(n.Log(), "tokens refused") })
	if status, err := ask(plain, ""); status != 401 || err == nil {
		t.Errorf("without a token: status %d over HTTP, error %v over gRPC, want 401", status, err)
	}
}
