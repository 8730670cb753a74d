// Package resp tests the Redis protocol on real nodes.
package resp

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/support/certs"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/redistest"
	"github.com/tokenring/tokenring/test/support/wait"
)

func TestMain(m *testing.M) { harness.Main(m) }

// config describes nodes that wait long for each other, so that a busy machine causes no answers of the failure policy.
func config(nodes int, flags ...string) harness.Config {
	return harness.Config{
		Nodes: nodes, RESP: true, Flags: append(flags, "--forward-timeout", "10s"), Limits: "limits: [{name: reports, concurrent: 1}]",
	}
}

func dial(t *testing.T, n *harness.Node) *redistest.Wire {
	t.Helper()
	c, err := net.Dial("tcp", n.RESP)
	if err != nil {
		t.Fatal(err)
	}
	return redistest.NewWire(t, c)
}

// The answers are those of redis-cell, through each node. Commands whose answers depend on the time between them are
// sent together.
func TestAnswersOfRedisCell(t *testing.T) {
	for _, backend := range []string{"cluster", "redis"} {
		t.Run(backend, func(t *testing.T) {
			var flags []string
			if backend == "redis" {
				flags = fixture.RedisMode(redistest.Start(t).URL())
			}
			var wires []*redistest.Wire
			for i, n := range harness.Start(t, config(3, flags...)).Nodes() {
				wires = append(wires, dial(t, n))
				wires[i].Expect(fmt.Sprintf("SELECT %d -> +OK", i)) // each node gets new keys
			}
			run := func(lines ...string) {
				t.Helper()
				for _, w := range wires {
					w.Expect(lines...)
				}
			}
			// Cases 33 and 34.
			run("CL.THROTTLE k1 15 30 60 -> [0 16 15 -1 2]")
			run("CL.THROTTLE k2 0 1 2 1 -> [0 1 0 -1 2]", "CL.THROTTLE k2 0 1 2 1 -> [1 1 0 2 2]")
			<-time.After(2 * time.Second) // the time that the denial has named
			run("CL.THROTTLE k2 0 1 2 1 -> [0 1 0 -1 2]")
			// Cases 35 and 36.
			run("CL.THROTTLE k3 4 1 1 6 -> [1 5 5 -1 0]", "CL.THROTTLE k3 4 1 1 0 -> [0 5 5 -1 0]",
				"CL.THROTTLE k3 4 1 1 5 -> [0 5 0 -1 5]", "CL.THROTTLE k3 4 1 1 1 -> [1 5 0 1 5]",
				"TTL k3 -> 5", "DEL k3 -> 1", "CL.THROTTLE k3 4 1 1 -> [0 5 4 -1 1]")
			// Case 37.
			run("CL.THROTTLE k4 -> -ERR wrong number of arguments…key max_burst count period [quantity]",
				"CL.THROTTLE k4 a 1 1 -> -ERR max_burst is not an integer…", "CL.THROTTLE k4 1 0 1 -> -ERR zero rates are not supported…")
			// Case 38.
			run("HELLO 3 SETNAME x -> {… 'proto' 3 …}", "CLIENT SETINFO LIB-NAME y -> +OK", "SELECT 0 -> +OK", "PING -> +PONG", "INFO -> '…\nloading:0\r…'")
			// Case 39.
			run("HELLO 4 -> -NOPROTO …", "NOSUCH a -> -ERR unknown command 'NOSUCH', with args beginning with: 'a' …")
			wires[0].Send("PING\n")
			if got := wires[0].Next(); got != "+PONG" {
				t.Errorf("PING with LF alone: %s", got)
			}
			if backend == "redis" {
				run("CL.THROTTLE k5 25 1 86400 -> [0 26 25 -1 86400]", "DEL k5 -> 1", "CL.THROTTLE k5 26 1 86400 -> -ERR …expected at most 26 days…")
			}
			// Keys that are no text, and large figures, reach other nodes too.
			run("CL.THROTTLE \xff 9999999999 1000000 1 1000000000 -> [0 10000000000 … -1 1000]", "CL.THROTTLE  0 1 9 -> [0 1 0 -1 9]", "DEL  \xff -> 2")
		})
	}
}

func TestLeaseAtAnotherNode(t *testing.T) {
	nodes := harness.Start(t, config(2)).Nodes()
	answer := strings.Split(dial(t, nodes[0]).Do("TOKENRING.CHECK reports ann WITHLEASE")[0], "'")
	if len(answer) != 3 {
		t.Fatalf("got %s, want a lease", answer)
	}
	lease := answer[1]
	dial(t, nodes[1]).Expect("TOKENRING.CHECK reports ann -> [1 1 0 …]", "TOKENRING.RENEW "+lease+" -> 1", "TOKENRING.RELEASE "+lease+" -> 1",
		"TOKENRING.RENEW "+lease+" -> 0", "TOKENRING.CHECK reports ann -> [0 1 0 -1 60]")
}

func TestTLSAndTokens(t *testing.T) {
	const token = "3f9a1c7e5b2d8046e1a7c39b"
	cert, key, ca := certs.New(t).Issue(t, t.TempDir(), "node")
	tokens := filepath.Join(t.TempDir(), "tokens.yaml")
	fixture.WriteFile(t, tokens, "anonymous: true\ntokens: [{name: a, token: "+token+", may: [key]}]")
	n := harness.New(t, config(1, "--tls-cert", cert, "--tls-key", key, "--tls-client-ca", ca, "--tokens", tokens, "--trusted-callers", "")).Nodes()[0]
	n.Start()
	wait.For(t, harness.Slow, "the node to be ready", func() bool { return strings.Contains(n.Log(), "msg=ready") })
	own, err := tls.LoadX509KeyPair(cert, key)
	if err != nil {
		t.Fatal(err)
	}
	roots := x509.NewCertPool()
	roots.AddCert(own.Leaf)
	secured := func(shown ...tls.Certificate) *redistest.Wire {
		return redistest.NewWire(t, tls.Client(dial(t, n), &tls.Config{ServerName: "127.0.0.1", RootCAs: roots, Certificates: shown}))
	}
	dial(t, n).Expect("PING -> -ERR …rediss://…--tls…")
	secured().Expect("TTL a -> -NOPERM…--trusted-callers…--tokens…", "AUTH "+token+" -> +OK", "TTL a -> -2")
	secured(own).Expect("TTL a -> -2")
}

// A load balancer on a trusted machine names its client, which gets none of that trust.
func TestBehindALoadBalancer(t *testing.T) {
	w := dial(t, harness.Start(t, config(1, "--proxy-protocol")).Nodes()[0])
	w.Send("PROXY TCP4 192.0.2.7 192.0.2.1 4000 6379\r\nTTL a\r\n")
	if got := w.Next(); !strings.Contains(got, "192.0.2.7 is not in --trusted-callers") {
		t.Error(got)
	}
}

func TestTooManyConnections(t *testing.T) {
	n := harness.Start(t, config(1, "--max-conns", "10")).Nodes()[0]
	var answers []string
	for range 11 {
		answers = append(answers, dial(t, n).Do("PING")...)
	}
	first := slices.IndexFunc(answers, func(a string) bool { return a != "+PONG" })
	if refused := n.Metric(`tokenring_connections_refused_total{of="resp"}`); first != 10 || refused != 1 {
		t.Errorf("%v were refused, and the answers are %q", refused, answers)
	}
}
