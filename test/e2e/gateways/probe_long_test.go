//go:build linux && long

package gateways

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/internal/manual"
	"github.com/tokenring/tokenring/test/internal/packages"
	"github.com/tokenring/tokenring/test/support/certs"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/repo"
)

// A setup is one way to connect a site to the nodes. Its zero value is the right one.
type setup struct {
	name  string
	only  string   // the programs that it applies to, if not all
	nodes []string // their HTTP addresses
	ca    string   // which the site trusts, if it uses TLS
	token string   // of a service
	rule  string   // the fields of the limit, or undefined
	edit  string   // a key of siteEdits
	front string   // the directives of another nginx, in front of the site
	// before runs when the site is listening.
	before func(t *testing.T, url string)
	// The verdict and the code of a finding, without and with --exhaust. Where timing decides, "|" separates the right ones.
	want, exhausting string
}

const (
	slowRule   = `"rate": "1/h", "burst": 30`
	planRule   = slowRule + `, "plan_from": "header:X-Plan", "plans": {"pro": {"rate": "1/h", "burst": 40}}`
	shadowRule = slowRule + `, "shadow": true`
	undefined  = "undefined"

	limited       = "limited one_bucket"
	noHeaders     = "unknown no_headers"
	neverDenied   = "not_limited never_denied"
	failsOpen     = "not_limited unchecked"
	forgedAddress = "evadable forged_address"

	gatewayPrograms = "nginx nginx-proxy caddy haproxy"
	servicePrograms = "flask express"

	hideHeaders = `proxy_hide_header RateLimit; proxy_hide_header RateLimit-Policy; proxy_hide_header X-RateLimit-Limit;
proxy_hide_header X-RateLimit-Remaining; proxy_hide_header X-RateLimit-Reset;`
	cacheAll = "proxy_cache pages; proxy_cache_valid 200 1h;"
)

// siteEdits has, for each edit and program, a text of the shipped file or snippet and what replaces it.
var siteEdits = map[string]map[string]map[string]string{
	"trusts everybody": {
		"nginx":       {"#set_real_ip_from 10.0.0.0/8": "set_real_ip_from 0.0.0.0/0", "#real_ip": "real_ip"},
		"nginx-proxy": {"real_ip_recursive off;": "real_ip_recursive on;"},
		"caddy":       {"#trusted_proxies 10.0.0.0/8": "trusted_proxies 0.0.0.0/0"},
		"haproxy":     {"#http-request set-src": "http-request set-src", "src 10.0.0.0/8": "src 0.0.0.0/0"},
		"flask":       {"limiter.limit_all": "from werkzeug.middleware.proxy_fix import ProxyFix\napp.wsgi_app = ProxyFix(app.wsgi_app)\nlimiter.limit_all"},
		"express":     {"app.use(": `app.set("trust proxy", true).use(`},
	},
	"trusts the header of a CDN": {
		"nginx":   {"#set_real_ip_from 10.0.0.0/8": "set_real_ip_from 0.0.0.0/0", "#real_ip_header X-Forwarded-For": "real_ip_header CF-Connecting-IP"},
		"haproxy": {"#http-request set-src req.hdr_ip(X-Forwarded-For,-1)": "http-request set-src req.hdr_ip(True-Client-IP) #"},
		"flask":   {"(client, app)": `(client, app, trusted_proxies=["127.0.0.1"], client_ip_header="X-Real-IP")`},
		"express": {"{client,": `{client, trustedProxies: ["127.0.0.1"], clientIpHeader: "CF-Connecting-IP",`},
	},
	"forwards the plan": {
		"nginx":   {"X-Plan $tokenring_plan": "X-Plan $http_x_plan"},
		"caddy":   {"header_up X-Plan {tokenring_plan}": ""},
		"haproxy": {"#http-request set-var(txn.tokenring_plan)": "http-request set-var(txn.tokenring_plan) req.hdr(x-plan) #"},
		"flask":   {`"api"`: `choose=lambda request: tokenring.Check("api", plan=request.headers.get("X-Plan"))`},
		"express": {`limit: "api"`: `choose: (req) => ({limit: "api", plan: req.get("X-Plan")})`},
	},
	"skips the route": {
		"nginx":   {"location @limited": "location = / { empty_gif; }\nlocation @limited"},
		"caddy":   {"\timport application\n}": "handle / {\nimport application\n}\n}"},
		"haproxy": {"    # Behind another proxy": "    http-request allow if { path / }\n#"},
		"flask":   {"limit_all(app": `limit_all(flask.Blueprint("other", __name__)`},
		"express": {"app.use(": `app.get("/", (req, res) => res.end()).use(`},
	},
	"fails closed": {
		"nginx": servers[0].closed, "caddy": servers[1].closed, "haproxy": servers[2].closed,
		"flask": {`:8080"]`: `:8080"], on_failure="deny"`}, "express": {`:8080"]`: `:8080"], onFailure: "deny"`},
	},
}

// probeSetups starts the nodes that all sites share. It also returns those on which each site gets a limit of its own.
func probeSetups(t *testing.T) ([]setup, []*harness.Node) {
	tokens := writeFile(t, t.TempDir(), "tokens.yaml", callersTokens)
	var nodes []*harness.Node
	start := func(flags ...string) []string {
		c := harness.Start(t, harness.Config{Nodes: 1, Flags: flags})
		nodes = append(nodes, c.Nodes()...)
		return addrs(c)
	}
	apart, down := slices.Concat(start(), start(), start()), []string{harness.FreeAddr(t)}
	distant := start("--trusted-proxies", "127.0.9.1", "--trusted-callers", "127.0.9.1")
	guarded := start("--trusted-proxies", "127.0.9.1", "--tokens", tokens)
	named, unnamed := startTLSNode(t, commonNameCA(t)), startTLSNode(t, certs.New(t))
	secure, misnamed := []string{named.HTTP}, []string{startTap(t, unnamed.HTTP).addr}
	distantDay := time.Now().UTC().AddDate(0, 0, 14).Day() // no period ends during the test

	return []setup{
		{name: "right", want: limited, exhausting: limited},
		{name: "right with plans", rule: planRule, want: limited},
		{name: "right with TLS", nodes: secure, ca: named.ca, token: callersToken, want: limited},
		{name: "small bucket", rule: `"rate": "1/h", "burst": 2`, want: limited},
		{name: "quota", only: "nginx", rule: fmt.Sprint(`"quota": "30/month", "anchor_day": `, distantDay), want: limited, exhausting: limited},
		{name: "window", only: "nginx", rule: `"window": "5/1h", "lockout": "1h"`, want: limited},
		{name: "slots", only: "haproxy " + servicePrograms, rule: `"concurrent": 50`, want: "limited|unknown", exhausting: "limited|unknown"},
		// All clients share the gateway's bucket, which looks right to any one of them.
		{name: "untrusted proxy", only: gatewayPrograms, nodes: distant, want: limited},
		{name: "untrusted proxy", only: servicePrograms, front: "proxy_set_header X-Forwarded-For $remote_addr;", want: limited},

		{name: "undefined limit", rule: undefined, want: failsOpen, exhausting: failsOpen},
		{name: "refused address", only: servicePrograms, nodes: distant, want: failsOpen},
		{name: "refused address", only: "haproxy", nodes: guarded, want: failsOpen},
		{name: "refused address", only: "nginx nginx-proxy caddy", nodes: guarded, want: "unknown error_status", exhausting: "unknown error_status"},
		{name: "no token", only: servicePrograms, nodes: guarded, want: failsOpen},
		{name: "wrong token", only: servicePrograms, nodes: guarded, token: "wrong-" + callersToken, want: failsOpen},
		{name: "path as the token", only: servicePrograms, nodes: guarded, token: "callers/token", want: failsOpen},
		{name: "another CA", nodes: secure, ca: unnamed.ca, token: callersToken, want: failsOpen},
		{name: "another server name", nodes: misnamed, ca: unnamed.ca, token: callersToken, want: failsOpen},
		{name: "no TLS", nodes: secure, token: callersToken, want: failsOpen},
		{name: "nodes down", nodes: down, want: failsOpen},
		{name: "nodes down and closed", nodes: down, edit: "fails closed", want: "unknown degraded", exhausting: "unknown degraded"},
		{name: "route outside", edit: "skips the route", want: noHeaders, exhausting: neverDenied},
		{name: "no cluster", nodes: apart, want: "not_limited separate_buckets", exhausting: "not_limited separate_buckets"},
		{name: "one node apart", nodes: []string{apart[0], apart[0], apart[1]}, want: "not_limited separate_buckets"},
		{name: "shadow mode", only: servicePrograms, rule: shadowRule, want: noHeaders, exhausting: "not_limited not_enforced"},
		{name: "shadow mode", only: gatewayPrograms, rule: shadowRule, want: noHeaders, exhausting: neverDenied},

		{name: "forged address", edit: "trusts everybody", want: forgedAddress, exhausting: forgedAddress},
		{name: "forged address of a CDN", edit: "trusts the header of a CDN", want: forgedAddress},
		{name: "forged address and exhausted key", edit: "trusts everybody", before: exhaustKey, want: forgedAddress},
		{name: "forged address and hidden headers", edit: "trusts everybody", front: hideHeaders, exhausting: forgedAddress},
		{name: "forged plan", edit: "forwards the plan", rule: planRule, want: "evadable forged_plan"},

		{name: "hidden headers", front: hideHeaders, want: noHeaders, exhausting: "limited denied"},
		{name: "cache", front: cacheAll, want: "unknown cache", exhausting: "unknown cache"},
		{name: "redirect", only: "nginx", front: "return 301 /elsewhere;", want: "unknown redirect", exhausting: "unknown redirect"},
		{name: "exhausted key", before: exhaustKey, want: "unknown exhausted", exhausting: "unknown exhausted"},
		{name: "fast refill", rule: `"rate": "10000/s", "burst": 30`, want: "limited|unknown", exhausting: "limited|unknown"},
		{name: "other traffic", rule: `"rate": "1/h", "burst": 500000`, before: keepCalling, want: limited + "|unknown busy"},
	}, append(nodes, named.Node, unnamed.Node)
}

func exhaustKey(t *testing.T, url string) {
	c := newClient(t, "127.0.0.1")
	for range 30 {
		c.get(url)
	}
	if got := c.get(url); got.Status != http.StatusTooManyRequests {
		t.Fatalf("the exhausted key got %d", got.Status)
	}
}

// keepCalling takes tokens from the probe's bucket until the test ends.
func keepCalling(t *testing.T, url string) {
	var caller sync.WaitGroup
	caller.Go(func() {
		for t.Context().Err() == nil {
			_, _ = harness.Do(t.Context(), http.MethodGet, url, nil, nil) // the last one is cancelled
		}
	})
	t.Cleanup(caller.Wait)
}

func isService(program string) bool { return strings.Contains(servicePrograms, program) }

func (c setup) appliesTo(program string) bool {
	if c.edit != "" {
		return siteEdits[c.edit][program] != nil
	}
	return c.only == "" || slices.Contains(strings.Fields(c.only), program)
}

// start returns the address at which clients reach the site.
func (c setup) start(t *testing.T, p packages.Project, program, limit string) (addr string) {
	if isService(program) {
		addr = c.startService(t, p, program, limit)
	} else {
		addr = c.startGateway(t, program, limit)
	}
	if c.front != "" {
		return startFront(t, addr, c.front)
	}
	return addr
}

func (c setup) startGateway(t *testing.T, program, limit string) string {
	s := map[string]server{"nginx": servers[0], "nginx-proxy": servers[0], "caddy": servers[1], "haproxy": servers[2]}[program]
	changes := s.limit(limit)
	if program == "nginx-proxy" {
		limiter := harness.FreeAddr(t)
		changes["127.0.0.1:8077"] = limiter
		s.files, s.listen = []string{"nginx.conf", "nginx-proxy.conf"}, "include nginx-site.conf;"
		// The header is that of Debian's proxy_params, which keeps what the client has sent.
		s.local = `include nginx-proxy.conf; server { listen 127.0.0.1:%s; location / {
proxy_set_header X-Forwarded-For $proxy_add_x_forwarded_for; proxy_pass http://` + limiter + `; } }`
	}
	if c.ca != "" {
		maps.Copy(changes, s.patientTLS(t, c.ca))
	}
	return s.start(t, slices.Repeat(c.nodes, 3), s.patient, s.probeOnce(), changes, siteEdits[c.edit][program]).addr
}

func (c setup) startService(t *testing.T, p packages.Project, program, limit string) string {
	text, options := flaskSite+inlineCode(t, "python.md", "limiter.limit_all"), `], timeout=60, token=%q or None`
	file, command := limit+".py", "python3 -m flask --app "+limit+" run --port "
	if program == "express" {
		text, options = fmt.Sprintf(expressSite, inlineCode(t, "nodejs.md", "app.use(")), `], timeout: 60000, token: %q || undefined`
		file, command = limit+".cjs", "node "+limit+".cjs "
	}
	for from, to := range siteEdits[c.edit][program] {
		text = replaced(t, text, from, to)
	}
	scheme, urls := map[bool]string{false: "http://", true: "https://"}[c.ca != ""], ""
	for _, node := range c.nodes {
		urls += fmt.Sprintf("%q,", scheme+node)
	}
	text = replaced(t, text, `"http://127.0.0.1:8080"]`, urls+fmt.Sprintf(options, c.token))
	writeFile(t, p.Dir, file, replaced(t, text, `"api"`, `"`+limit+`"`))
	return terminal{dir: p.Dir, env: append(slices.Clone(p.Env), "TOKENRING_CA="+c.ca)}.startOnPort(t, command)
}

// startFront runs an nginx without a limiter in front of a site, and returns its address.
func startFront(t *testing.T, site, directives string) string {
	s, addr, dir := servers[0], harness.FreeAddr(t), readableDir(t)
	s.need(t)
	front := fmt.Sprintf("%s server { listen %s; location / { proxy_pass http://%s; %s } }", replaced(t, nginxCache, "DIR", dir), addr, site, directives)
	s.configure(t, dir, []map[string]string{{"include nginx-site.conf;": front, "/tmp/tokenring-nginx": ownPath(t, dir)}})
	run(t, dir, s.path(), []string{"-c", dir + "/nginx.conf"})
	waitListening(t, s.program, addr)
	return addr
}

// wantVerdict runs tokenring probe.
func wantVerdict(t *testing.T, want string, args ...string) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), harness.Binary(t), append([]string{"probe", "-o", "json"}, args...)...)
	out, err := cmd.Output()
	var report struct {
		Verdict  string
		Findings []struct{ Code string }
	}
	if json.Unmarshal(out, &report) != nil {
		t.Fatalf("probe %q printed no JSON (%v): %s", args, err, out)
	}
	got := []string{report.Verdict}
	for _, f := range report.Findings {
		got = append(got, report.Verdict+" "+f.Code)
	}
	isRight := slices.ContainsFunc(strings.Split(want, "|"), func(right string) bool { return slices.Contains(got, right) })
	status := cmd.ProcessState.ExitCode()
	if !isRight || status != map[string]int{"limited": 0, "unknown": 1, "not_limited": 2, "evadable": 2}[report.Verdict] {
		t.Errorf("probe %q exited with %d and %q, expected %q:\n%s", args, status, got, want, out)
	}
}

func TestProbeVerdicts(t *testing.T) {
	packages.NeedExpress(t)
	project := packages.Linked(t, t.TempDir(), "flask")
	setups, nodes := probeSetups(t)
	for program := range strings.FieldsSeq(gatewayPrograms + " " + servicePrograms) {
		for i, c := range setups {
			if !c.appliesTo(program) {
				continue
			}
			limit := fmt.Sprint(program, "-", i)
			if c.rule != undefined { // not in the subtest, since a node reports its failures to the test that has started it
				for _, n := range nodes {
					n.Operate(http.MethodPut, "/v1/limits/"+limit, "{"+cmp.Or(c.rule, slowRule)+"}")
				}
			}
			t.Run(program+"/"+c.name, func(t *testing.T) {
				t.Parallel()
				if c.nodes == nil {
					c.nodes = []string{nodes[0].HTTP}
				}
				url := "http://" + c.start(t, project, program, limit) + "/"
				if c.before != nil {
					c.before(t, url)
				}
				if c.want != "" {
					wantVerdict(t, c.want, url)
				}
				if c.exhausting != "" {
					wantVerdict(t, c.exhausting, url, "--exhaust", "--max-requests", "120")
				}
			})
		}
	}
}

// aimedAt returns commands of the manual, with the address of a site in place of the example's.
func aimedAt(t *testing.T, commands, addr string) string {
	t.Helper()
	origin := regexp.MustCompile(`https?://[^/\s]+`)
	if !origin.MatchString(commands) {
		t.Fatalf("no URL in %q", commands)
	}
	return origin.ReplaceAllString(commands, "http://"+addr)
}

// Each block that begins with a probe has to succeed with every gateway.
func TestProbesOfTheManual(t *testing.T) {
	term := newTerminal(t, "limits: [{name: default, rate: 1/h, burst: 10}]")
	var sites []*gateway
	for _, s := range servers {
		sites = append(sites, s.start(t, slices.Repeat([]string{term.node.HTTP}, 3), s.patient))
	}
	ingress := []*gateway{startIngress(t, "ingress-nginx.md", term.node.HTTP)}
	pages, err := filepath.Glob(repo.Path("docs/*.md"))
	if err != nil || len(pages) == 0 {
		t.Fatalf("find the manual: %v", err)
	}
	for _, page := range pages {
		for _, b := range manual.Blocks(t, page) {
			hasOwnService := slices.Contains(slices.Concat(languageGuides, taskGuides), filepath.Base(page))
			if !strings.HasPrefix(b.Text, "tokenring probe") || hasOwnService {
				continue
			}
			t.Run(filepath.Base(page)+"/"+b.Heading, func(t *testing.T) {
				for _, g := range map[bool][]*gateway{false: sites, true: ingress}[filepath.Base(page) == "ingress-nginx.md"] {
					term.run(t, "tokenring key reset default 127.0.0.1\n"+aimedAt(t, b.Text, g.addr))
				}
			})
		}
	}
}
