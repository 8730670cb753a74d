package proxy

import (
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/redistest"
	"github.com/tokenring/tokenring/test/support/wait"
)

func TestThreeProxiesAllowTwentyOfAHundred(t *testing.T) {
	var served atomic.Int64
	app := application(t, func(http.ResponseWriter, *http.Request) { served.Add(1) })
	nodes := proxies(t, harness.Config{Nodes: 3}, app, "--rate", "20/24h").Nodes()
	var open []*visitor
	for i := range 100 {
		open = append(open, connect(t, stranger, nodes[i%3].From))
	}
	for i, v := range open {
		v.send("GET /", fmt.Sprint("X-Forwarded-For: 192.0.2.", i))
	}
	statuses := map[int]int{}
	for _, v := range open {
		statuses[v.head().StatusCode]++
	}
	if statuses[200] != 20 || statuses[429] != 80 || served.Load() != 20 {
		t.Errorf("statuses %v and %d served, expected 20 and 80", statuses, served.Load())
	}
	denied := 0.0
	for _, n := range nodes {
		denied += n.Metric(`tokenring_checks_total{limit="default",result="denied"}`)
	}
	if denied != 80 {
		t.Errorf("the metrics have %v denials, expected 80", denied)
	}
}

func TestEachKindAllowsTwentyOfAHundred(t *testing.T) {
	app := application(t, streams)
	for _, kind := range []string{"rate: 20/24h", "quota: 20/876000h", "window: 20/1h", "concurrent: 20, hold: 1h"} {
		t.Run(strings.Split(kind, ":")[0], func(t *testing.T) {
			nodes := proxies(t, harness.Config{Nodes: 2, Limits: "limits: [{name: default, " + kind + "}]"}, app).Nodes()
			var open []*visitor
			for i := range 100 {
				open = append(open, visit(t, nodes[i%2], "GET /events"))
			}
			statuses := map[int]int{}
			for _, v := range open {
				statuses[v.head().StatusCode]++
			}
			if statuses[200] != 20 || statuses[429] != 80 {
				t.Errorf("statuses %v, expected 20 and 80", statuses)
			}
		})
	}
}

func TestKeysPlansAndBans(t *testing.T) {
	n := proxy(t, `limits: [{name: default, rate: 2/24h, identify: "header:X-Api-Key", plan_from: "header:X-Plan", plans: {pro: {rate: 50/24h}}}]`,
		application(t, func(w http.ResponseWriter, r *http.Request) {
			for _, name := range []string{"X-Plan", "X_Plan", "X_Api_Key"} {
				fmt.Fprint(w, r.Header.Get(name))
			}
		}))
	if res := visit(t, n, "GET /", "X-Api-Key: a", "X-Plan: pro", "X_Plan: pro", "X_Api_Key: b").expect(200, "X-RateLimit-Limit", "2"); res.text != "" {
		t.Errorf("the application got a stranger's plan or second key: %q", res.text)
	}
	viaGateway(t, n, "GET /", "X-Api-Key: a").expect(200, "X-RateLimit-Remaining", "0")
	visit(t, n, "GET /", "X-Api-Key: a").expect(429)
	visit(t, n, "GET /", "X-Api-Key: unused", "X-Api-Key: a").expect(429)
	visit(t, n, "GET /").expect(200, "X-RateLimit-Remaining", "1")
	if res := viaGateway(t, n, "GET /", "X-Api-Key: b", "X-Plan: pro", "X_Plan: gold").expect(200, "X-RateLimit-Limit", "50"); res.text != "pro" {
		t.Errorf("the application got the plan %q, expected the gateway's", res.text)
	}
	n.Command("key", "ban", "default", "c")
	visit(t, n, "GET /", "X-Api-Key: c").expect(429)
}

func TestLimitWithMaxWaitDelays(t *testing.T) {
	n := proxy(t, "limits: [{name: default, rate: 2/s, burst: 1, max_wait: 1m}]", application(t, hello))
	begin := time.Now()
	var open []*visitor
	for range 4 {
		open = append(open, visit(t, n, "GET /"))
	}
	for _, v := range open {
		v.expect(200)
	}
	if took := time.Since(begin); took < 1400*time.Millisecond {
		t.Errorf("four requests at 2/s have passed in %v", took)
	}
}

func TestSlotIsHeldUntilTheStreamEnds(t *testing.T) {
	for _, path := range []string{"/events", "/socket"} {
		t.Run(path[1:], func(t *testing.T) {
			t.Parallel()
			const hold = 3 * time.Second
			n := proxy(t, fmt.Sprintf("limits: [{name: default, concurrent: 1, hold: %v}]", hold), application(t, streams))
			stream := openStream(t, n, path)
			time.Sleep(hold + time.Second) // only renewals keep the slot beyond its hold
			visit(t, n, "GET /").expect(429)
			_ = stream.Close()
			wait.For(t, harness.Slow, "the stream has ended", func() bool { return running(n) == 0 })
			visit(t, n, "GET /").expect(200, "X-RateLimit-Lease", "")
		})
	}
}

func TestSlotIsFreeWhenTheResponseHasArrived(t *testing.T) {
	page := strings.Repeat("x", 100_000)
	nodes := proxies(t, harness.Config{Nodes: 2, Limits: "limits: [{name: default, concurrent: 1, hold: 1h}]"}, application(t, func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Length", strconv.Itoa(len(page)))
		fmt.Fprint(w, page)
	})).Nodes()
	for i := range 200 {
		visit(t, nodes[i%2], "GET /").expect(200)
	}
}

// statusOfPath responds with the status that the path names.
func statusOfPath(w http.ResponseWriter, r *http.Request) {
	status, _ := strconv.Atoi(r.URL.Path[1:])
	w.WriteHeader(status)
}

func TestCountsProtectsALogin(t *testing.T) {
	for _, backend := range []string{"cluster", "redis"} {
		t.Run(backend, func(t *testing.T) {
			flags := []string{"--limit", "web,login", "--counts", "401,5xx", "--backend", backend}
			if backend == "redis" {
				flags = append(flags, "--redis-url", redistest.Start(t).URL())
			}
			c := harness.New(t, harness.Config{
				Nodes: 2, Limits: "limits: [{name: web, rate: 100/24h}, {name: login, window: 3/15m, lockout: 30m}]",
				Flags: append(flags, "--to", application(t, statusOfPath)),
			})
			nodes := c.Nodes()
			nodes[0].From, nodes[1].From = harness.FreeAddr(t), harness.FreeAddr(t)
			c.StartAll()
			c.WaitReady()
			for i, status := range []int{200, 302, 401, 200, 200, 500, 200, 404, 200, 401} {
				visit(t, nodes[i%2], fmt.Sprint("POST /", status)).expect(status)
			}
			visit(t, nodes[0], "POST /200").expect(429, "Retry-After", "1800")
		})
	}
}

// Otherwise a visitor could have the application work without being counted.
func TestRequestThatItsVisitorCutsOffStaysCounted(t *testing.T) {
	arrived := make(chan struct{})
	n := proxy(t, billed, application(t, func(_ http.ResponseWriter, r *http.Request) {
		close(arrived)
		<-r.Context().Done()
	}), "--counts", "2xx")
	v := visit(t, n, "GET /")
	<-arrived
	_ = v.Close()
	wait.For(t, harness.Slow, "the request has ended", func() bool { return running(n) == 0 })
	expectInvoice(t, n, 1)
}

func TestHeadersOfTheApplicationAreMerged(t *testing.T) {
	n := proxy(t, "limits: [{name: default, rate: 100/100h}]", application(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/export" {
			w.Header().Set("X-RateLimit-Limit", "1")
			w.Header().Set("X-RateLimit-Remaining", "0")
			w.Header().Set("RateLimit", `"exports";r=0;t=60`)
			w.Header().Set("RateLimit-Policy", `"exports";q=1`)
			w.Header().Set("Retry-After", "60")
			w.WriteHeader(429)
		}
	}))
	visit(t, n, "GET /export").expect(429, "X-RateLimit-Limit", "1", "X-RateLimit-Remaining", "0", "X-RateLimit-Reset", "", "Retry-After", "60",
		"RateLimit", `"exports";r=0;t=60, "default";r=99;t=3600`, "RateLimit-Policy", `"exports";q=1, "default";q=100;w=360000`)
	visit(t, n, "GET /").expect(200, "X-RateLimit-Limit", "100", "X-RateLimit-Remaining", "98")
}

func TestOnlyARealPreflightIsFree(t *testing.T) {
	n := proxy(t, `limits: [{name: default, rate: 0, burst: 0, identify: "header:X-Customer"}]`, application(t, func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Access-Control-Allow-Origin", "https://shop.example")
		w.Header().Set("X-Result", "secret")
		hello(w, r)
	}))
	const origin, method = "Origin: https://shop.example", "Access-Control-Request-Method: PUT"
	if res := visit(t, n, "OPTIONS /", origin, method).expect(200, "Access-Control-Allow-Origin", "https://shop.example", "X-Result", ""); res.text != "" {
		t.Errorf("a preflight got the content %q", res.text)
	}
	visit(t, n, "GET /", origin, method).expect(429)
	visit(t, n, "OPTIONS /", origin).expect(429)
	visit(t, n, "OPTIONS /", method).expect(429)
	for _, more := range []string{"Cookie: a=b", "Authorization: Bearer a", "X-Customer: a", "Content-Length: 2", "Transfer-Encoding: chunked"} {
		visit(t, n, "OPTIONS /", origin, method, more).write("0\r\n\r\n").expect(429)
	}
}

func TestDenialIsReadableAndNotStored(t *testing.T) {
	const closed = "limits: [{name: default, rate: 0, burst: 0}]"
	n := proxy(t, closed, application(t, hello), "--cors-origins", "https://Shop.example:443/")
	res := visit(t, n, "GET /", "Origin: https://shop.example").expect(429, "Cache-Control", "no-store", "Vary", "*",
		"Access-Control-Allow-Origin", "https://shop.example", "Access-Control-Allow-Credentials", "true")
	if !strings.Contains(res.Header.Get("Access-Control-Expose-Headers"), "Retry-After") || !strings.Contains(res.text, `"rate_limited"`) {
		t.Errorf("the denial is %v %s", res.Header, res.text)
	}
	visit(t, n, "GET /", "Origin: https://other.example").expect(429, "Access-Control-Allow-Origin", "")
	n = proxy(t, closed, application(t, hello), "--cors-origins", "*")
	visit(t, n, "GET /", "Origin: https://other.example").expect(429, "Access-Control-Allow-Origin", "*", "Access-Control-Allow-Credentials", "")
}

// In a cluster, a command may define the limit after the start.
func TestUndefinedLimitFollowsTheFailurePolicy(t *testing.T) {
	for policy, status := range map[string]int{"allow": 200, "deny": 503} {
		n := proxy(t, "", application(t, hello), "--limit", "web", "--on-failure", policy)
		n.WaitLogged(`level=WARN.*--limit.*web`)
		visit(t, n, "GET /").expect(status, "X-RateLimit-Degraded", "true")
		n.Command("limits", "set", "web", "--rate", "7/m")
		visit(t, n, "GET /").expect(200, "X-RateLimit-Limit", "7")
	}
}

func TestUndefinedLimitLeavesTheOthersInForce(t *testing.T) {
	n := proxy(t, "limits: [{name: web, rate: 2/24h}]", application(t, hello), "--limit", "typo,web,monthyl")
	visit(t, n, "GET /").expect(200, "X-RateLimit-Degraded", "true", "X-RateLimit-Remaining", "1")
	visit(t, n, "GET /").expect(200)
	visit(t, n, "GET /").expect(429)
}

func TestEachPortHasItsApplicationAndLimits(t *testing.T) {
	web, login := harness.FreeAddr(t), harness.FreeAddr(t)
	config := filepath.Join(t.TempDir(), "proxy.yaml")
	text := fmt.Sprintf("proxies:\n- {from: %q, to: %q, limit: web}\n- {from: %q, to: %q, limit: login, counts: [401]}\n",
		web, application(t, hello), login, application(t, statusOfPath))
	if err := os.WriteFile(config, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	c := harness.New(t, harness.Config{Nodes: 1, Limits: "limits: [{name: web, rate: 9/h}, {name: login, window: 1/h}]"})
	c.Nodes()[0].Proxy = true
	c.Nodes()[0].Start("--config", config)
	c.WaitReady()
	v := connect(t, stranger, login)
	v.send("POST /204").expect(204)
	v.send("POST /401").expect(401)
	v.send("POST /204").expect(429)
	connect(t, stranger, web).send("POST /401").expect(200, "X-RateLimit-Remaining", "8")
}

func TestProbeAndDoctorUnderstandTheProxy(t *testing.T) {
	n := harness.New(t, harness.Config{Nodes: 1}).Nodes()[0]
	n.From = harness.FreeAddr(t)
	n.Start("--to", application(t, hello), "--rate", "100/h", "--trusted-proxies", ",")
	wait.For(t, harness.Slow, "the proxy to be ready", n.Ready)
	run := func(args ...string) (string, error) {
		out, err := exec.Command(harness.Binary(t), args...).CombinedOutput()
		return string(out), err
	}
	if out, err := run("probe", "http://"+n.From); err != nil {
		t.Errorf("probe: %v\n%s", err, out)
	}
	doctor := []string{"doctor", "--admin", n.Admin, "--ignore", "data"}
	if out, err := run(doctor...); err != nil {
		t.Errorf("doctor: %v\n%s", err, out)
	}
	for i := range 20 {
		visit(t, n, "GET /", fmt.Sprint("X-Forwarded-For: 192.0.2.", i)).expect(200)
	}
	if out, err := run(doctor...); err == nil || !strings.Contains(out, stranger) {
		t.Errorf("doctor with an untrusted gateway: %v\n%s", err, out)
	}
}
