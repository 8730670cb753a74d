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
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/support/certs"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/wait"
	"github.com/tokenring/tokenring/transport/client"
)

// The node proves its identity to clients by a certificate. Clients are trusted by a token or by a
// certificate of their own, over HTTP and gRPC, until the node's files say otherwise.
func TestTrustedClients(t *testing.T) {
	a, dir := certs.New(t), t.TempDir()
	cert, key, ca := a.Issue(t, dir, "node")
	tokens := filepath.Join(dir, "tokens.yaml")
	write := func(text string) {
		t.Helper()
		fixture.WriteFile(t, tokens, text)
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
		r, err := http.NewRequestWithContext(fixture.InTime(t), http.MethodGet, "https://"+n.HTTP+"/v1/check?limit=twenty&key="+name, nil)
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
		a, err := cl.Allow(fixture.InTime(t), "twenty", name)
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
			c := exec.CommandContext(fixture.InTime(t), harness.Binary(t), "bench", "--protocol", protocol, "--addr", addr, "--warmup", "0s", "--duration", "50ms")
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
