//go:build linux

package gateways

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net/http"
	"os"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/transport/embedded"
)

// Traefik has no Debian package. These tests send what its internal router sends, from this address.
const traefik = "127.0.0.9"

// behindTraefik sends one request for each of 100 clients.
func behindTraefik(t *testing.T, trustedProxies string) (allowed int, warned bool) {
	const file = "limits: [{name: default, rate: 0, burst: 10}]"
	node := harness.Start(t, harness.Config{Nodes: 1, Limits: file, Flags: []string{"--trusted-proxies", trustedProxies}}).Nodes()[0]
	for i := range 100 {
		client := fmt.Sprint("198.51.100.", i)
		if i%2 == 0 { // a probe on Traefik's host, which is no reason for a warning
			sendRaw(t, traefik, node.HTTP, "GET /v1/authorize/default;dry_run=true", "X-Forwarded-For: 127.0.0.1, 127.0.0.1")
		}
		if sendRaw(t, traefik, node.HTTP, "GET /v1/authorize/default", "X-Forwarded-For: "+client+", 127.0.0.1").Status == http.StatusOK {
			allowed++
		}
	}
	return allowed, node.CountLogged(`level=WARN .*`+traefik+` .* 127.0.0.1 .*Traefik`) > 0
}

func TestClientsOfTraefikHaveTheirOwnBuckets(t *testing.T) {
	for _, name := range []string{"/traefik.yml", "/traefik-site.yml", ".md"} {
		text, err := os.ReadFile(shipped + name)
		example := regexp.MustCompile(`--trusted-proxies 10\.0\.0\.5([,.0-9]*)`).FindSubmatch(text)
		if example == nil {
			t.Fatalf("%s has no setting for Traefik: %v", shipped+name, err)
		}
		if allowed, warned := behindTraefik(t, traefik+string(example[1])); allowed != 100 || warned {
			t.Errorf("%s: %d of 100 clients were allowed; the node has warned: %v", example[0], allowed, warned)
		}
	}
}

// Traefik keeps an idle connection for each check that it admits, and admits no more than a node accepts.
func TestTraefikBoundsAndKeepsItsConnections(t *testing.T) {
	var file struct {
		HTTP struct {
			Routers     map[string]struct{ Middlewares []string }
			Middlewares map[string]struct {
				InFlight struct{ Amount int } `yaml:"inFlightReq"`
			}
			Transports map[string]struct {
				Idle int `yaml:"maxIdleConnsPerHost"`
			} `yaml:"serversTransports"`
		}
	}
	if err := yaml.Unmarshal([]byte(readDoc(t, "gateways/traefik-site.yml")), &file); err != nil {
		t.Fatal(err)
	}
	first := file.HTTP.Routers["tokenring"].Middlewares[0]
	admitted, idle := file.HTTP.Middlewares[first].InFlight.Amount, file.HTTP.Transports["tokenring"].Idle
	if accepted := embedded.DefaultConfig().MaxConns; admitted < 1 || admitted > accepted {
		t.Errorf("the middleware %s admits %d checks at once, expected 1 to %d", first, admitted, accepted)
	}
	if idle < max(1, admitted) {
		t.Errorf("Traefik keeps %d idle connections for %d checks at once", idle, admitted)
	}
}

func TestNodeWarnsOfLoopbackClients(t *testing.T) {
	if allowed, warned := behindTraefik(t, traefik); !warned {
		t.Errorf("%d of 100 clients were allowed, without a warning", allowed)
	}
}

// Only OPTIONS reaches the application uncounted, and through the same router as other requests, with the site's middlewares.
func TestTraefikSkipsOnlyPreflights(t *testing.T) {
	type router struct {
		Rule, Service string
		Priority      int
		EntryPoints   []string `yaml:"entryPoints"`
		Middlewares   []string
	}
	var file struct {
		HTTP struct {
			Routers     map[string]router
			Middlewares map[string]map[string]map[string]any
		}
	}
	if err := yaml.Unmarshal([]byte(readDoc(t, "gateways/traefik-site.yml")), &file); err != nil {
		t.Fatal(err)
	}
	site := file.HTTP.Routers["site"]
	if !slices.Equal(site.Middlewares, []string{"limited"}) || site.Priority != 0 || len(file.HTTP.Routers) != 3 {
		t.Fatalf("the routers are %+v", file.HTTP.Routers)
	}
	if file.HTTP.Middlewares["limited"]["forwardAuth"]["preserveRequestMethod"] != true {
		t.Error("checks do not have the method of their request")
	}
	node := startDenyingNode(t)
	for _, method := range []string{"HEAD", "POST", "CONNECT", "PRI", "options"} {
		if got := sendRaw(t, "127.0.0.1", node, method+" /v1/authorize/default"); got.Status != http.StatusTooManyRequests {
			t.Errorf("a check with %s got %d", method, got.Status)
		}
	}
	checks := file.HTTP.Routers["tokenring"]
	want := router{Rule: checks.Rule + " && Method(`OPTIONS`)", Service: "ping@internal", Priority: checks.Priority + 1, EntryPoints: checks.EntryPoints}
	if got := file.HTTP.Routers["preflight"]; !reflect.DeepEqual(got, want) {
		t.Errorf("the router for preflights is %+v, expected %+v", got, want)
	}
}

// traefikForwards returns the X-Forwarded-For that a node gets for a request to the site. It follows Traefik's documented
// rules: an entry point keeps the header only from its trustedIPs, ForwardAuth only with trustForwardHeader, and each hop
// appends its peer.
func traefikForwards(t *testing.T, static, peer, claimed string) string {
	var file struct {
		EntryPoints map[string]struct {
			Forwarded struct {
				Insecure bool
				Trusted  []string `yaml:"trustedIPs"`
			} `yaml:"forwardedHeaders"`
		} `yaml:"entryPoints"`
		HTTP struct {
			Middlewares map[string]struct {
				Auth struct {
					Trusts bool `yaml:"trustForwardHeader"`
				} `yaml:"forwardAuth"`
			}
		}
	}
	if err := yaml.Unmarshal([]byte(static+readDoc(t, "gateways/traefik-site.yml")), &file); err != nil {
		t.Fatal(err)
	}
	trusts := func(entryPoint, addr string) bool {
		f := file.EntryPoints[entryPoint].Forwarded
		return f.Insecure || slices.Contains(f.Trusted, addr)
	}
	chain := peer
	if trusts("site", peer) && file.HTTP.Middlewares["limited"].Auth.Trusts {
		chain = claimed + ", " + chain
	}
	if !trusts("tokenring", "127.0.0.1") {
		return "127.0.0.1"
	}
	return chain + ", 127.0.0.1"
}

func TestTraefikBehindALoadBalancer(t *testing.T) {
	const balancer, file = "10.0.0.9", "limits: [{name: default, rate: 0, burst: 1}]"
	flags := []string{"--trusted-proxies", traefik + ",127.0.0.1," + balancer}
	node := harness.Start(t, harness.Config{Nodes: 1, Limits: file, Flags: flags}).Nodes()[0]
	shipped := readDoc(t, "gateways/traefik.yml")
	behind := strings.NewReplacer("#forwardedHeaders", "forwardedHeaders", "#  trustedIPs", "  trustedIPs", "10.0.0.0/8", balancer).Replace(shipped)
	for _, c := range []struct {
		name, static, peer, claimed string
		allowed                     int // of 100
	}{
		{"clients of the balancer", behind, balancer, "198.51.100.%d", 100},
		{"one of them that forges addresses", behind, balancer, "203.0.113.%d, 192.0.2.1", 1},
		{"a forger beside the balancer", behind, "192.0.2.2", "203.0.113.%d", 1},
		{"a forger without the lines", shipped, balancer, "203.0.113.%d", 1},
	} {
		allowed := 0
		for i := range 100 {
			header := "X-Forwarded-For: " + traefikForwards(t, c.static, c.peer, fmt.Sprintf(c.claimed, i))
			if sendRaw(t, traefik, node.HTTP, "GET /v1/authorize/default", header).Status == http.StatusOK {
				allowed++
			}
		}
		if allowed != c.allowed {
			t.Errorf("%s: %d of 100 requests were allowed, expected %d", c.name, allowed, c.allowed)
		}
	}
}

// Traefik verifies with Go's library, so this does what its lines for TLS would.
func TestTLSLinesOfTraefik(t *testing.T) {
	node := startTLSNode(t, commonNameCA(t))
	text := readDoc(t, "gateways/traefik-site.yml")
	for from, to := range tlsLines(t, "traefik-site.yml", node.ca) {
		text = strings.ReplaceAll(text, from, to)
	}
	var file struct {
		HTTP struct {
			Transports map[string]struct {
				Name  string   `yaml:"serverName"`
				CAs   []string `yaml:"rootCAs"`
				Skips bool     `yaml:"insecureSkipVerify"`
			} `yaml:"serversTransports"`
		}
	}
	if err := yaml.Unmarshal([]byte(text), &file); err != nil {
		t.Fatal(err)
	}
	lines, roots := file.HTTP.Transports["tokenring"], x509.NewCertPool()
	for _, path := range lines.CAs {
		if pem, err := os.ReadFile(path); err != nil || !roots.AppendCertsFromPEM(pem) {
			t.Fatalf("%s has no certificate: %v", path, err)
		}
	}
	c, addr := newClient(t, "127.0.0.1"), startTap(t, node.HTTP).addr
	c.http.Transport.(*http.Transport).TLSClientConfig = &tls.Config{ServerName: lines.Name, RootCAs: roots}
	for _, path := range []string{"/readyz", "/v1/authorize/default"} {
		if got := c.get("https://"+addr+path, "X-Forwarded-For", "192.0.2.1, 127.0.0.1"); got.Status != http.StatusOK || lines.Skips {
			t.Errorf("%s got %d with %+v", path, got.Status, lines)
		}
	}
}
