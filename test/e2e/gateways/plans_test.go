//go:build linux

package gateways

import (
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/tokenring/tokenring/test/support/harness"
)

// The plan free allows two requests, and pro four.
const planLimits = `
limits:
  - {name: default, rate: 1/h, burst: 2, identify: "header:X-Api-Key", plan_from: "header:X-Plan", plans: {pro: {rate: 1/h, burst: 4}}}
  - {name: tiers, rate: 0, burst: 500, plan_from: "header:X-Tier", plans: {pro: {rate: 0, burst: 900}}}
`

// planClaims are the headers of requests in which a client names its own plan.
var planClaims = [][]string{
	{"X-Plan: pro"},
	{"x-plan: pro"},
	{"X-PLAN:pro"},
	{"X_Plan: pro"},
	{"X-Plan: pro", "X-Plan: pro"},
	{"X-Plan:", "x-plan: pro"},
	{"X-Plan: pro", "Connection: X-Plan"},
	{"X-Plan: pro", "Connection: Upgrade, X-Plan", "Upgrade: websocket", "Sec-WebSocket-Key: dG9rZW5yaW5nLXRva2Vucw=="},
}

// authenticate takes the comment off the example that gives the plan pro to one API key.
func authenticate(t *testing.T, program, key string) map[string]string {
	switch program {
	case "nginx":
		return map[string]string{"#~^key-of-acme$": "~^" + key + "$"}
	case "caddy":
		return map[string]string{"#key-of-acme": key}
	}
	return map[string]string{
		"#http-request set-var(txn.tokenring_plan)": "http-request set-var(txn.tokenring_plan)",
		"/etc/haproxy/plans.map":                    writeFile(t, t.TempDir(), "plans.map", key+" pro\n"),
	}
}

// startComposeProxy runs the HAProxy of docker-compose.yml in front of one node, with the example that gives
// the plan pro to one API key.
func startComposeProxy(t *testing.T, node *harness.Node, key string) *gateway {
	s, dir, g := servers[2], t.TempDir(), &gateway{addr: harness.FreeAddr(t)}
	s.need(t)
	s.files = []string{"../deploy/compose/haproxy.cfg"}
	changes := map[string]string{
		"bind :8080": "bind " + g.addr, "bind :8081": "bind " + harness.FreeAddr(t),
		"nameserver dns 127.0.0.11:53": "nameserver dns " + harness.FreeAddr(t), " resolvers docker resolve-prefer ipv4": "",
	}
	for n := 1; n <= 5; n++ {
		changes[fmt.Sprintf("node-%d:8080", n)], changes[fmt.Sprintf("node-%d:8081", n)] = node.HTTP, node.GRPC
	}
	if key != "" {
		changes["#http-request set-header X-Plan"] = "http-request set-header X-Plan"
		changes["/etc/haproxy/plans.map"] = writeFile(t, dir, "plans.map", key+" pro\n")
	}
	s.configure(t, dir, []map[string]string{changes})
	run(t, dir, s.path(), []string{"-f", dir + "/haproxy.cfg"})
	waitListening(t, s.program, g.addr)
	return g
}

// wantAllowed expects that exactly the first requests with these headers pass.
func wantAllowed(t *testing.T, g *gateway, line string, want int, headers ...string) {
	t.Helper()
	for n := range want + 1 {
		got := sendRaw(t, "127.0.0.2", g.addr, line, headers...)
		denied := got.Status == http.StatusTooManyRequests || got.Status == http.StatusForbidden
		if n < want && got.Status != http.StatusOK || n == want && !denied {
			t.Errorf("request %d with %q got %d, expected %d to be allowed", n+1, headers, got.Status, want)
		}
	}
}

// wantNoChoice expects the limit's own numbers for every claim. The keys begin with the name of the test.
func wantNoChoice(t *testing.T, g *gateway, line string) {
	t.Helper()
	for i, claim := range planClaims {
		wantAllowed(t, g, line, 2, append([]string{fmt.Sprint("X-Api-Key: ", t.Name(), i)}, claim...)...)
	}
}

// wantPlanOf expects the plan pro for this key, with any plan header from the client, and not for keys that resemble it.
func wantPlanOf(t *testing.T, g *gateway, line, key string) {
	t.Helper()
	wantAllowed(t, g, line, 4, "X-Api-Key: "+key, "X-Plan: free", "Connection: X-Plan")
	wantAllowed(t, g, line, 2, "X-Api-Key: "+strings.ToUpper(key))
	wantAllowed(t, g, line, 2, "X-Api-Key: "+key+", other")
	both := []string{"X-Api-Key: other-" + key, "X-Api-Key: " + key}
	for range 2 { // these are denied too if the gateway forwards both headers, since the second key is used up
		sendRaw(t, "127.0.0.2", g.addr, line, both...)
	}
	wantAllowed(t, g, line, 0, both...)
}

func TestClientsCannotChooseTheirPlan(t *testing.T) {
	node := harness.Start(t, harness.Config{Nodes: 1, Limits: planLimits, Flags: trustGateways}).Nodes()[0]
	nodes := []string{node.HTTP, node.HTTP, node.HTTP}
	for _, s := range servers {
		t.Run(s.program, func(t *testing.T) {
			wantNoChoice(t, s.start(t, nodes, s.patient), "GET /")
		})
		t.Run(s.program+" that sets the plan", func(t *testing.T) {
			key := "key-of-" + s.program
			g := s.start(t, nodes, s.patient, s.limit("default,tiers"), authenticate(t, s.program, key))
			wantNoChoice(t, g, "GET /")
			wantPlanOf(t, g, "GET /", key)
			if s.program == "caddy" {
				return // it has no allow-list, and its file says so
			}
			got := sendRaw(t, "127.0.0.3", g.addr, "GET /", "X-Tier: pro")
			if policy := got.Header.Get("RateLimit-Policy"); !strings.Contains(policy, `"tiers";q=500`) {
				t.Errorf("a client that names its plan in another header got %q", policy)
			}
		})
	}
	t.Run("docker-compose", func(t *testing.T) {
		wantNoChoice(t, startComposeProxy(t, node, ""), "GET /v1/authorize/default")
	})
	t.Run("docker-compose that sets the plan", func(t *testing.T) {
		g := startComposeProxy(t, node, "key-of-compose")
		wantNoChoice(t, g, "GET /v1/authorize/default")
		wantPlanOf(t, g, "GET /v1/authorize/default", "key-of-compose")
	})
	t.Run("ingress-nginx", func(t *testing.T) { wantNoChoice(t, startIngress(t, "ingress-nginx.md", node.HTTP), "GET /") })
}

// CI runs neither Traefik nor Envoy. Both forward only the headers that their examples list.
func TestAllowListsOfTraefikAndEnvoy(t *testing.T) {
	var traefik struct {
		HTTP struct {
			Middlewares map[string]struct {
				ForwardAuth struct {
					Forwarded []string `yaml:"authRequestHeaders"`
					Replaced  []string `yaml:"authResponseHeaders"`
				} `yaml:"forwardAuth"`
			}
		}
	}
	uncommented := regexp.MustCompile(`(?m)^    #(\w+:$|  )`).ReplaceAllString(readDoc(t, "gateways/traefik-site.yml"), "    $1")
	if err := yaml.Unmarshal([]byte(uncommented), &traefik); err != nil {
		t.Fatal(err)
	}
	want := []string{"X-Api-Key", "Authorization", "Origin", "Access-Control-Request-Method", "Cookie", "Content-Type"}
	if got := traefik.HTTP.Middlewares["limited"].ForwardAuth.Forwarded; !slices.Equal(got, want) {
		t.Errorf("Traefik forwards %q, expected only the headers that identify clients and preflights", got)
	}
	if got := traefik.HTTP.Middlewares["customer"].ForwardAuth.Replaced; !slices.Equal(got, []string{"X-Plan"}) {
		t.Errorf("Traefik takes %q from the authentication service, expected X-Plan", got)
	}
	got := regexp.MustCompile(`(?m)^ +allowed_headers: (.*)$`).FindAllStringSubmatch(readDoc(t, "gateways/envoy-ext-authz.yaml"), -1)
	if len(got) != 1 || got[0][1] != "{patterns: [{exact: x-api-key}]}" {
		t.Errorf("Envoy forwards %q, expected only the header that identifies clients", got)
	}
}

// The client sees every limit of a check, also with as many limits and as long names as there can be.
func TestHeadersListEveryLimit(t *testing.T) {
	file, names := "limits:\n", []string{}
	for i := range 16 {
		burst := 1_000_000_000
		if i == 9 {
			burst = 1
		}
		names = append(names, fmt.Sprintf("%s%02d", strings.Repeat("n", 62), i))
		file += fmt.Sprintf("  - {name: %s, quota: %d/876000h}\n", names[i], burst)
	}
	node := harness.Start(t, harness.Config{Nodes: 1, Limits: file, Flags: trustGateways}).Nodes()[0].HTTP
	for i, s := range servers {
		t.Run(s.program, func(t *testing.T) {
			g := s.start(t, []string{node, node, node}, s.patient, s.limit(strings.Join(names, ",")))
			c := newClient(t, fmt.Sprintf("127.0.%d.7", i+1))
			for _, status := range []int{http.StatusOK, http.StatusTooManyRequests} {
				got := c.get(g.url("/"))
				for _, header := range []string{"RateLimit", "RateLimit-Policy"} {
					var listed []string
					for item := range strings.SplitSeq(strings.Join(got.Header.Values(header), ","), ",") {
						name, _, _ := strings.Cut(item, ";")
						listed = append(listed, strings.Trim(name, `" `))
					}
					if got.Status != status || listed[0] != names[9] || !slices.Equal(slices.Sorted(slices.Values(listed)), names) {
						t.Errorf("got %d with %s: %q, expected %d and all limits, the tightest first", got.Status, header, got.Header.Values(header), status)
					}
				}
			}
		})
	}
}
