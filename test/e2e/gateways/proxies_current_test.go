//go:build linux && current

package gateways

import (
	"context"
	"fmt"
	"maps"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/tokenring/tokenring/test/support/certs"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/wait"
)

// Envoy and Traefik have no Debian package, so make test-current runs them. Unlike the other gateways, they mark no response that
// has failed open, so these tests look at what a client without tokens gets.
var (
	envoyRateLimit = envoyWith("envoy-ratelimit.yaml")
	envoyExtAuthz  = envoyWith("envoy-ext-authz.yaml")
	traefik        = server{
		program: "traefik",
		files:   []string{"traefik.yml", "traefik-site.yml"},
		args:    []string{"--configFile"},
		listen:  "address: :8000",
		local:   "address: 127.0.0.1:%s",
		naming:  "/v1/authorize/",
		patient: map[string]string{"100ms": "20s", "250ms": "20s"},
		behind:  map[string]string{"#forwardedHeaders": "forwardedHeaders", "#  trustedIPs: [10.0.0.0/8]": "  trustedIPs: [127.0.9.1]"},
		before:  strings.Clone,
		after:   strings.Clone,
		own: map[string]func(*testing.T, string) string{
			"127.0.0.1:8079": ownAddr, "filename: docs/gateways": func(_ *testing.T, dir string) string { return "filename: " + dir },
		},
	}
)

// envoyWith returns an Envoy whose file has the addresses of the other gateways while it is changed.
func envoyWith(file string) server {
	const endpoint = "{endpoint: {address: {socket_address: {address: %s, port_value: %s}}}}"
	nodes := regexp.MustCompile(fmt.Sprintf(regexp.QuoteMeta(endpoint), "tokenring", `\d+`))
	return server{
		program: "envoy",
		files:   []string{file},
		args:    []string{"--disable-hot-restart", "--concurrency", "2", "--log-level", "warn", "--config-path"},
		listen:  "address: 0.0.0.0, port_value: 8000",
		local:   "address: 127.0.0.1, port_value: %s",
		naming:  "/v1/authorize/",
		patient: map[string]string{"timeout: 0.25s": "timeout: 20s", "timeout: 0.5s": "timeout: 20s", "connect_timeout: 1s": "connect_timeout: 20s"},
		behind:  map[string]string{"use_remote_address: true": "use_remote_address: true\n          xff_num_trusted_hops: 1"},
		before: func(text string) string {
			text = strings.Replace(text, fmt.Sprintf(endpoint, "127.0.0.1", "3000"), "<127.0.0.1:3000>", 1)
			return nodes.ReplaceAllString(text, "<127.0.0.1:8080>, <127.0.0.1:8090>, <127.0.0.1:8100>")
		},
		after: func(text string) string {
			return regexp.MustCompile(`<([\d.]+):(\d+)>`).ReplaceAllString(text, fmt.Sprintf(endpoint, "$1", "$2"))
		},
	}
}

// A proxied site is one of these gateways in front of three nodes. Each client address gets 20 requests.
type proxied struct {
	server
	*gateway
	t     *testing.T
	nodes []*harness.Node
}

func inEachProxy(t *testing.T, test func(t *testing.T, s server)) {
	for _, s := range []server{envoyRateLimit, envoyExtAuthz, traefik} {
		t.Run(s.files[0], func(t *testing.T) { test(t, s) })
	}
}

func (s server) usesRules() bool { return s.files[0] == envoyRateLimit.files[0] }

// twentyEach has the flags for nodes that allow 20 requests of an address. No window of the rules ends during a test.
func twentyEach(t *testing.T) []string { return append(twentyEachUntrusted(t), trustGateways...) }

func twentyEachUntrusted(t *testing.T) []string {
	rules := strings.NewReplacer("hour, requests_per_unit: 100", "year, requests_per_unit: 20", "hour, requests_per_unit: 20", "year, requests_per_unit: 1")
	const file = `limits: [{name: default, rate: 1/h, burst: 20, plan_from: "header:X-Plan", plans: {gold: {rate: 1/h, burst: 1000}}}]`
	return []string{
		"--envoy-config", writeFile(t, t.TempDir(), "rules.yaml", rules.Replace(readDoc(t, "gateways/envoy-rules.yaml"))),
		"--limits", writeFile(t, t.TempDir(), "limits.yaml", file),
	}
}

func (s server) setUp(t *testing.T, flags []string, changes ...map[string]string) proxied {
	c := harness.Start(t, harness.Config{Nodes: 3, Flags: append(twentyEach(t), flags...)})
	c.WaitSettled(true)
	return s.inFrontOf(t, c.Nodes(), changes...)
}

func (s server) inFrontOf(t *testing.T, nodes []*harness.Node, changes ...map[string]string) proxied {
	var addrs []string
	for _, n := range nodes {
		addrs = append(addrs, map[bool]string{true: n.GRPC, false: n.HTTP}[s.usesRules()])
	}
	p := proxied{s, s.start(t, addrs, changes...), t, nodes}
	p.awaitRoutes(t)
	return p
}

// awaitRoutes waits for Traefik, which listens before it has read its routers.
func (g *gateway) awaitRoutes(t *testing.T) {
	c := newClient(t, "127.0.50.250")
	wait.For(t, harness.Slow, "the routes", func() bool { return !strings.Contains(string(c.get(g.url("/")).Body), "404 page not found") })
}

var slowNodes = []string{"--forward-timeout", "10s"}

// statuses sends requests at once from an address, and counts their statuses.
func (p proxied) statuses(from string, requests int, headers ...string) map[int]int {
	c, counts := newClient(p.t, from), map[int]int{}
	var mu sync.Mutex
	var all sync.WaitGroup
	for range requests {
		all.Go(func() {
			status := c.get(p.url("/"), headers...).Status
			mu.Lock()
			defer mu.Unlock()
			counts[status]++
		})
	}
	all.Wait()
	return counts
}

func (p proxied) expect(what string, got map[int]int, allowed, denied int) {
	p.t.Helper()
	want := map[int]int{http.StatusOK: allowed, http.StatusTooManyRequests: denied}
	if maps.DeleteFunc(want, func(_, count int) bool { return count == 0 }); !maps.Equal(got, want) {
		p.t.Errorf("%s: got %v, expected %v", what, got, want)
	}
}

const exhausted = "127.0.50.1"

// awaitDenials waits until a client without tokens gets only denials. Meanwhile it may be let through, but gets no error.
func (p proxied) awaitDenials(what string) {
	p.t.Helper()
	wait.For(p.t, harness.Slow, "only denials "+what, func() bool {
		got := p.statuses(exhausted, 30)
		if got[http.StatusOK]+got[http.StatusTooManyRequests] < 30 {
			p.t.Errorf("%s: got %v", what, got)
		}
		return got[http.StatusTooManyRequests] == 30
	})
}

func TestProxiesCountExactly(t *testing.T) {
	inEachProxy(t, func(t *testing.T, s server) {
		p := s.setUp(t, slowNodes, s.patient)
		p.expect("one client", p.statuses(exhausted, 100), 20, 80)
		p.expect("another", p.statuses("127.0.50.2", 100), 20, 80)
		p.expect("forged headers", p.statuses(exhausted, 5, "X-Forwarded-For", "192.0.2.1", "X-Real-Ip", "192.0.2.1", "X-Plan", "gold"), 0, 5)
		p.expect("the name of another user", p.statuses("127.0.50.3", 5, "X-User", "ann"), 5, 0)
		h := newClient(t, exhausted).get(p.url("/")).Header
		if len(h.Values("Retry-After")) != 1 || !slices.Equal(h.Values("X-RateLimit-Remaining"), []string{"0"}) {
			t.Errorf("a denial has the headers %v", h)
		}
		if log, _ := os.ReadFile(filepath.Join(p.dir, "log")); regexp.MustCompile(`(?i)deprecat|WRN|ERR|\[error`).Match(log) {
			t.Errorf("the gateway has logged:\n%s", log)
		}
	})
}

// The internal router must not append its own address, or nodes on other hosts would have to trust 127.0.0.1.
func TestTraefikNeedsNoTrustInLoopback(t *testing.T) {
	node := startRecorder(t)
	g := traefik.start(t, []string{node.addr, node.addr, node.addr}, traefik.patient)
	g.awaitRoutes(t)
	node.taken()
	newClient(t, exhausted).get(g.url("/"), "X-Forwarded-For", "192.0.2.1")
	checks := slices.DeleteFunc(node.taken(), func(r request) bool { return r.uri == "/readyz" })
	if len(checks) != 1 || !slices.Equal(checks[0].header.Values("X-Forwarded-For"), []string{exhausted}) {
		t.Errorf("the checks are %+v, expected one with only the client's address", checks)
	}
}

func TestProxiesBehindABalancer(t *testing.T) {
	inEachProxy(t, func(t *testing.T, s server) {
		p := s.setUp(t, slowNodes, s.patient, s.behind)
		p.expect("one client", p.statuses("127.0.9.1", 30, "X-Forwarded-For", "192.0.2.1"), 20, 10)
		p.expect("with a forged address", p.statuses("127.0.9.1", 5, "X-Forwarded-For", "192.0.2.9, 192.0.2.1"), 0, 5)
		p.expect("another", p.statuses("127.0.9.1", 30, "X-Forwarded-For", "192.0.2.2"), 20, 10)
	})
}

// These have the shipped timeouts.
func TestProxiesOutliveNodes(t *testing.T) {
	inEachProxy(t, func(t *testing.T, s server) {
		p := s.setUp(t, nil)
		p.awaitDenials("at first")
		p.nodes[0].Stop()
		p.awaitDenials("beside a stalled node")
		p.nodes[0].Continue()
		p.nodes[1].Kill()
		p.awaitDenials("beside a dead node")
		p.nodes[0].Kill()
		p.nodes[2].Stop()
		p.expect("with only a stalled node", p.statuses(exhausted, 10), 10, 0)
		p.nodes[2].Kill()
		p.expect("without nodes", p.statuses(exhausted, 10), 10, 0)
	})
}

func TestProxiesThroughARollingRestart(t *testing.T) {
	inEachProxy(t, func(t *testing.T, s server) {
		c := harness.Start(t, harness.Config{Nodes: 3, Flags: slices.Concat(twentyEach(t), slowNodes, []string{"--drain", "3s"})})
		p := s.inFrontOf(t, c.Nodes(), s.patient)
		p.expect("at first", p.statuses(exhausted, 20), 20, 0)
		restarting, end := context.WithCancel(t.Context())
		var visitor sync.WaitGroup
		defer visitor.Wait()
		defer end()
		client, got := newClient(t, exhausted), map[int]int{}
		visitor.Go(func() {
			for restarting.Err() == nil {
				got[client.get(p.url("/")).Status]++
			}
		})
		for _, n := range p.nodes {
			n.Leave()
			n.Restart()
			c.WaitSettled(true)
		}
		end()
		visitor.Wait()
		p.expect("during the restarts", got, 0, max(got[http.StatusTooManyRequests], 1))
	})
}

// followTLSComment returns an edit that does what the comment on TLS asks for, after another edit.
func followTLSComment(earlier func(string) string, node string) func(string) string {
	commented := regexp.MustCompile(`(?m)^ *# TLS: .*\n(?: *#.*\n)+`)
	return func(text string) string {
		text = commented.ReplaceAllStringFunc(earlier(text), func(block string) string {
			return regexp.MustCompile(`(?m)^( *)#(\w|  )`).ReplaceAllString(block, "$1$2")
		})
		return strings.ReplaceAll(text, "url: http://"+node, "url: https://"+node)
	}
}

func TestTLSLinesOfProxies(t *testing.T) {
	inEachProxy(t, func(t *testing.T, s server) {
		cert, key, ca := commonNameCA(t).Issue(t, t.TempDir(), "node")
		_, _, wrongCA := certs.New(t).Issue(t, t.TempDir(), "other")
		n := harness.New(t, harness.Config{Nodes: 1, Flags: append(twentyEach(t), "--tls-cert", cert, "--tls-key", key)}).Nodes()[0]
		n.Start()
		wait.For(t, harness.Slow, "the node to be ready", func() bool { return strings.Contains(n.Log(), "msg=ready") })
		s.after = followTLSComment(s.after, n.HTTP)
		for file, allowed := range map[string]int{ca: 20, wrongCA: 30} {
			p := s.inFrontOf(t, []*harness.Node{n, n, n}, s.patient, map[string]string{"/etc/tokenring/ca.crt": file})
			p.expect(file, p.statuses(fmt.Sprint("127.0.50.", allowed), 30), allowed, 30-allowed)
		}
		wait.For(t, harness.Slow, "the node to report the wrong CA", func() bool { return strings.Contains(n.Log(), "handshake") })
	})
}

func TestOddRequestsPassNoProxy(t *testing.T) {
	inEachProxy(t, func(t *testing.T, s server) {
		p := s.setUp(t, slowNodes, s.patient)
		p.expect("at first", p.statuses(exhausted, 20), 20, 0)
		p.app.taken()
		requests := []string{bodyWave.request, largeWave.request, rawRequest("GET /", "X-Api-Key: \xff\xfe"), rawRequest("GET /", "X-Forwarded-For: "+strings.Repeat("1,", 4000))}
		for _, line := range []string{
			"GET /../../../healthz", "GET /%2e%2e/%2e%2e/%2e%2e/healthz", "GET //", "GET /;dry_run=true", "GET /?dry_run=true", "GET /?deny_status=200",
			"GET /?cost=0&key=other", "GET /%", "GET /%00", "GET /" + strings.Repeat("p", 30_000), "HEAD /", "PURGE /", "TRACE /", "GET http://other/",
		} {
			requests = append(requests, rawRequest(line))
		}
		requests = append(requests, rawRequest("GET /", "Connection: Upgrade", "Upgrade: websocket"), rawRequest("GET /", "Connection: X-Forwarded-For"),
			rawRequest("POST /", "Expect: 100-continue", "Content-Length: 5")+"order", rawRequest("POST /", "Transfer-Encoding: chunked")+"0\r\n\r\n")
		for _, request := range requests {
			statuses := map[int]int{}
			wave{request: request}.send([]*net.TCPConn{p.dialFrom(t, exhausted)}, statuses)
			if reached := p.app.taken(); len(reached) > 0 {
				t.Errorf("%.80q has reached the application: %v", request, statuses)
			}
		}
	})
}

// More checks are pending at once than Envoy's default circuit breakers admit, and more are sent than Traefik could open ports for.
func TestFloodPassesNoProxy(t *testing.T) {
	inEachProxy(t, func(t *testing.T, s server) {
		p := s.setUp(t, slowNodes, s.patient)
		p.expect("at first", p.statuses(exhausted, 20), 20, 0)
		for range 15 {
			p.expect("a flood", p.statuses(exhausted, 2000, "Connection", "close"), 0, 2000)
		}
	})
}

func TestProbeAndDoctorBehindProxies(t *testing.T) {
	inEachProxy(t, func(t *testing.T, s server) {
		wantVerdict(t, "limited", s.setUp(t, slowNodes, s.patient).url("/"), "--exhaust")
		if s.program == "traefik" {
			wantVerdict(t, "not_limited", s.setUp(t, slowNodes, s.patient, s.limit("undefined")).url("/"), "--exhaust")
			return
		}
		tokens := writeFile(t, t.TempDir(), "tokens.yaml", callersTokens)
		flags := append(twentyEachUntrusted(t), "--tokens", tokens, "--trusted-proxies", "192.0.2.1", "--trusted-callers", "192.0.2.1")
		p := s.inFrontOf(t, slices.Repeat(harness.Start(t, harness.Config{Nodes: 1, Flags: flags}).Nodes(), 3), s.patient)
		wantVerdict(t, map[bool]string{true: "not_limited", false: "unknown error_status"}[s.usesRules()], p.url("/"), "--exhaust")
		wait.For(t, harness.Slow, "the doctor to name the refused caller", func() bool {
			out, _ := exec.CommandContext(t.Context(), harness.Binary(t), "doctor", "--admin", p.nodes[0].Admin).Output()
			return regexp.MustCompile(`FAILED +callers`).Match(out)
		})
	})
}

const traefikSite = `
    staff:
      entryPoints: [site]
      rule: Path("/staff") && !ClientIP("` + office + `")
      priority: 100
      middlewares: [secure, password, limited]
      service: application
    account: {entryPoints: [site], rule: Path("/account"), priority: 100, middlewares: [secure, sign-on, limited], service: application}
    closed: {entryPoints: [site], rule: Path("/closed"), priority: 100, middlewares: [secure, nobody, limited], service: application}
    pages: {entryPoints: [site], rule: Path("/pages"), priority: 100, middlewares: [secure, pages, limited], service: application}

  middlewares:
    secure: {headers: {frameDeny: true}}
    password: {basicAuth: {users: ["ann:$2b$04$os85FkJE4xukq6/pYgIggO3N2cU54I6/1KFhHs1zpSB9lgAIoTpLi"]}}
    sign-on: {forwardAuth: {address: "http://APPLICATION/sign-on"}}
    nobody: {ipAllowList: {sourceRange: [192.0.2.1]}}
`

func TestSitesOfProxiesKeepTheirRules(t *testing.T) {
	node := harness.Start(t, harness.Config{Nodes: 1, Limits: siteLimits, Flags: trustGateways}).Nodes()[0].HTTP
	passed := slices.Concat(trafficVisits[:1], trafficVisits[3:])
	s := site{traefik, map[string]string{
		"\n  middlewares:\n": traefikSite, "[limited] #": "[secure, limited] #", "#pages:": "pages:", "#  headers:": "  headers:", "#    accessControl": "    accessControl",
	}, slices.Concat(accessVisits, passed, []visit{{path: "/closed", status: 403}, {path: "/crash", status: 502}})}
	for _, state := range []struct{ name, node, limit string }{
		{"limited", node, "default"}, {"undefined limit", node, "undefined"}, {"no node", harness.FreeAddr(t), "default"},
	} {
		t.Run("traefik/"+state.name, func(t *testing.T) {
			g := s.open(t, state.node, state.limit)
			g.awaitRoutes(t)
			for i, v := range s.visits {
				v.expect(t, g, fmt.Sprint(t.Name(), i), state.name == "limited")
			}
			if state.name == "limited" {
				expectFreePreflights(t, g, "/pages")
			}
		})
	}
	t.Run("envoy", func(t *testing.T) {
		const cors = `              typed_per_filter_config:
                cors:
                  "@type": type.googleapis.com/envoy.extensions.filters.http.cors.v3.CorsPolicy
                  allow_origin_string_match: [{exact: "https://shop.example"}]
              response_headers_to_add: [{header: {key: X-Frame-Options, value: DENY}}]
              routes:
`
		g := site{envoyExtAuthz, map[string]string{
			"              routes:\n": cors,
			"http_filters:\n":         "http_filters:\n" + `          - {name: cors, typed_config: {"@type": type.googleapis.com/envoy.extensions.filters.http.cors.v3.Cors}}` + "\n",
		}, nil}.open(t, node, "default")
		for i, v := range passed {
			v.expect(t, g, fmt.Sprint("envoy", i), true)
		}
		expectFreePreflights(t, g, "/")
	})
}

func TestTraefikFreesOnlyPreflights(t *testing.T) {
	g := site{server: traefik}.open(t, startDenyingNode(t), "default")
	g.awaitRoutes(t)
	expectOnlyPreflightsFree(t, g)
	if got := sendRaw(t, stranger, g.addr, "GET /", "Cookie: a="+strings.Repeat("b", 20_000)); got.Status != http.StatusTooManyRequests || got.Header.Get("Vary") != "*" {
		t.Errorf("a request with a large cookie got %d %v", got.Status, got.Header)
	}
}

// expectFreePreflights expects that the gateway's CORS rules answer preflights uncounted, and let a page read a denial.
func expectFreePreflights(t *testing.T, g *gateway, path string) {
	origin := []string{"Origin", "https://shop.example"}
	preflight := visit{method: "OPTIONS", path: path, headers: append(origin, "Access-Control-Request-Method", "GET")}
	var statuses []int
	for _, v := range []visit{preflight, {path: path, headers: origin}, preflight, {path: path, headers: origin}} {
		got := v.send(t, g, t.Name())
		statuses = append(statuses, got.Status)
		if got.Header.Get("Access-Control-Allow-Origin") == "" {
			t.Errorf("%+v got %d %v", v, got.Status, got.Header)
		}
	}
	if !slices.Equal(statuses, []int{200, 200, 200, 429}) {
		t.Errorf("preflights and requests by turns got %v", statuses)
	}
}
