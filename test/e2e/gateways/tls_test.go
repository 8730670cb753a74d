//go:build linux

package gateways

import (
	"crypto/tls"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/support/certs"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/wait"
)

// tlsBlock matches the comment about TLS in a configuration, and the lines after it that are commented out.
var tlsBlock = regexp.MustCompile(`(?m)^\s*# TLS: .*\n(?:\s*# .*\n)*((?:[ \t]*#\w.*\n)+)`)

// raisedTimeout matches where that comment names a directive of nginx and its new value.
var raisedTimeout = regexp.MustCompile(`(proxy_\w+_timeout)[\s#]+to (\w+)`)

// tlsLines returns the changes that the comment about TLS in a file asks for.
func tlsLines(t *testing.T, file, ca string) map[string]string {
	t.Helper()
	text := readDoc(t, "gateways/"+file)
	found := tlsBlock.FindStringSubmatch(text)
	if found == nil {
		t.Fatalf("%s has no lines for TLS", file)
	}
	changes := map[string]string{"/etc/tokenring/ca.crt": ca}
	for line := range strings.Lines(found[1]) {
		directive := strings.Fields(line)[0]
		changes[directive] = strings.TrimPrefix(directive, "#")
	}
	if strings.Contains(found[0], "change http:// to https:// above") {
		changes["proxy_pass http://tokenring"] = "proxy_pass https://tokenring"
	}
	for _, raise := range raisedTimeout.FindAllStringSubmatch(found[0], -1) {
		changes[regexp.MustCompile(raise[1]+` \w+;`).FindString(text)] = raise[1] + " " + raise[2] + ";"
	}
	return changes
}

func (s server) tls(t *testing.T, ca string) map[string]string {
	t.Helper()
	if s.program == "nginx" {
		return tlsLines(t, s.files[1], ca)
	}
	return tlsLines(t, s.files[0], ca)
}

// commonNameCA returns a CA whose certificates have the name that the configurations verify.
func commonNameCA(t *testing.T) *certs.Authority {
	a := certs.New(t)
	a.Names = []string{"tokenring"}
	return a
}

const (
	callersToken  = "the-token-of-the-callers-0123456789"
	callersTokens = "{anonymous: false, tokens: [{name: callers, token: " + callersToken + ", may: [key]}]}"
)

// A tlsNode requires TLS and tokens, as after tokenring init.
type tlsNode struct {
	*harness.Node
	ca string
}

func startTLSNode(t *testing.T, a *certs.Authority) tlsNode {
	dir := t.TempDir()
	cert, key, ca := a.Issue(t, dir, "node")
	tokens := writeFile(t, dir, "tokens.yaml", callersTokens)
	flags := append([]string{"--tls-cert", cert, "--tls-key", key, "--tokens", tokens}, trustGateways...)
	n := harness.New(t, harness.Config{Nodes: 1, Limits: limits, Flags: flags}).Nodes()[0]
	n.Start()
	wait.For(t, harness.Slow, "the node to be ready", func() bool { return strings.Contains(n.Log(), "msg=ready") })
	return tlsNode{n, ca}
}

// A tap relays connections to a node. It counts them.
type tap struct {
	addr   string
	delay  time.Duration // before a new connection is relayed
	opened atomic.Int64
}

// startTap listens on an address that no certificate names.
func startTap(t *testing.T, node string) *tap { return startSlowTap(t, node, 0) }

func startSlowTap(t *testing.T, node string, delay time.Duration) *tap {
	l, err := net.Listen("tcp", "127.0.0.77:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	p := &tap{addr: l.Addr().String(), delay: delay}
	go func() {
		for {
			from, err := l.Accept()
			if err != nil {
				return
			}
			p.opened.Add(1)
			go p.relay(from, node)
		}
	}()
	return p
}

func (p *tap) relay(from net.Conn, node string) {
	defer from.Close()
	time.Sleep(p.delay) // the latency that the tap adds
	to, err := net.Dial("tcp", node)
	if err != nil {
		return
	}
	defer to.Close()
	go func() {
		_, _ = io.Copy(from, to) // either end may reset its connection
		from.Close()
	}()
	_, _ = io.Copy(to, from)
}

// patientTLS is tls where a handshake may take as long as a busy machine needs.
func (s server) patientTLS(t *testing.T, ca string) map[string]string {
	changes := s.tls(t, ca)
	maps.DeleteFunc(changes, func(from, _ string) bool { return strings.HasSuffix(from, "ms;") || from == "#timeout" })
	maps.Copy(changes, s.patient)
	return changes
}

// probeOnce makes health checks so rare that they open no further connections. HAProxy's also time out after that interval.
func (s server) probeOnce() map[string]string {
	return map[string]map[string]string{"haproxy": {"inter 500ms": "inter 1h"}, "caddy": {"health_interval 1s": "health_interval 1h"}}[s.program]
}

func isDecided(r harness.Reply) bool { return r.Header.Get("X-RateLimit-Limit") != "" }

func TestTLSLines(t *testing.T) {
	node, unnamed := startTLSNode(t, commonNameCA(t)), startTLSNode(t, certs.New(t))
	all := func(addr string) []string { return []string{addr, addr, addr} }
	for i, s := range servers {
		t.Run(s.program, func(t *testing.T) {
			c := newClient(t, fmt.Sprintf("127.0.25.%d", i+1))
			t.Run("limits clients", func(t *testing.T) {
				spend(t, s.start(t, all(startTap(t, node.HTTP).addr), s.patientTLS(t, node.ca), s.probeOnce()), c, "Authorization", "Bearer for-the-application")
			})
			t.Run("keeps connections", func(t *testing.T) {
				p := startTap(t, node.HTTP)
				g := s.start(t, all(p.addr), s.patientTLS(t, node.ca), s.limit("large"), s.probeOnce())
				const requests = 60
				for n := range requests {
					if got := c.get(g.url("/")); !isDecided(got) {
						t.Fatalf("request %d got %d %v", n+1, got.Status, got.Header)
					}
				}
				t.Logf("%d requests took %d connections", requests, p.opened.Load())
				if p.opened.Load() > requests/4 {
					t.Error("expected few connections")
				}
			})
			for cause, wrong := range map[string]tlsNode{"another CA": {node.Node, unnamed.ca}, "another name": unnamed} {
				t.Run("refuses "+cause, func(t *testing.T) {
					g := s.start(t, all(wrong.HTTP), s.patientTLS(t, wrong.ca), s.limit("large"))
					if got := c.get(g.url("/")); isDecided(got) || got.Status != http.StatusOK {
						t.Errorf("got %d %v, expected it to fail open", got.Status, got.Header)
					}
				})
			}
		})
	}
}

// A gateway that fails open may try each node only every few seconds, so one request has to be enough.
func TestNodeNoticesAWrongCA(t *testing.T) {
	_, _, otherCA := certs.New(t).Issue(t, t.TempDir(), "other")
	for _, s := range servers {
		t.Run(s.program, func(t *testing.T) {
			node := startTLSNode(t, commonNameCA(t))
			g := s.start(t, slices.Repeat([]string{node.HTTP}, 3), s.patientTLS(t, otherCA), s.limit("large"), s.probeOnce())
			newClient(t, "127.0.25.8").get(g.url("/"))
			wait.For(t, harness.Slow, "the node's warning", func() bool { return strings.Contains(node.Log(), "a TLS handshake failed") })
		})
	}
}

// Only a stand-in for a node shows which requests arrive. nginx has no health checks.
func TestHealthChecksUseTLS(t *testing.T) {
	cert, key, ca := commonNameCA(t).Issue(t, t.TempDir(), "node")
	own, err := tls.LoadX509KeyPair(cert, key)
	if err != nil {
		t.Fatal(err)
	}
	for _, s := range servers[1:] {
		t.Run(s.program, func(t *testing.T) {
			r := &recorder{}
			node := httptest.NewUnstartedServer(r)
			node.TLS = &tls.Config{Certificates: []tls.Certificate{own}}
			node.StartTLS()
			t.Cleanup(node.Close)
			addr := startTap(t, node.Listener.Addr().String()).addr
			s.start(t, []string{addr, addr, addr}, s.patientTLS(t, ca))
			wait.For(t, harness.Slow, "a health check", func() bool {
				return slices.ContainsFunc(r.taken(), func(r request) bool { return r.uri == "/readyz" })
			})
		})
	}
}
