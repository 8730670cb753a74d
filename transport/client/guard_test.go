package client

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/health"
	healthv1 "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/tokenring/tokenring/test/support/golden"
	"github.com/tokenring/tokenring/transport/identity"
)

// guarded are limits with the replies to their requests. The names of headers are in lower case, as in
// HTTP/2.
var guarded = []struct {
	limit   string
	status  int
	code    codes.Code
	body    string // a part of it
	retry   time.Duration
	headers map[string]string
}{
	{limit: "api", status: 200, headers: map[string]string{
		"x-ratelimit-limit": "20", "x-ratelimit-remaining": "1", "x-ratelimit-reset": "1",
		"ratelimit-policy": `"api";q=20`, "ratelimit": `"api";r=1;t=1`,
	}},
	{limit: "banned", status: 429, code: codes.ResourceExhausted, body: `"code":"rate_limited"`,
		retry: 1500 * time.Millisecond, headers: map[string]string{
			"x-ratelimit-limit": "20", "x-ratelimit-remaining": "1", "x-ratelimit-reset": "12",
			"ratelimit-policy": `"banned";q=20`, "ratelimit": `"banned";r=1;t=2`, "retry-after": "2",
		}},
	{limit: "never", status: 429, code: codes.ResourceExhausted, body: `"code":"rate_limited"`, headers: map[string]string{
		"x-ratelimit-limit": "20", "x-ratelimit-remaining": "1", "ratelimit-policy": `"never";q=20`, "ratelimit": `"never";r=1`,
	}},
	{limit: "partners", status: 200},
	{limit: "lost", status: 429, code: codes.ResourceExhausted, body: `"rate_limited"`, retry: time.Second,
		headers: map[string]string{"retry-after": "1", "x-ratelimit-degraded": "true"}},
	{limit: "shadow", status: 200, headers: map[string]string{"x-ratelimit-shadow-denied": "true"}},
	{limit: "a b", status: 400, code: codes.InvalidArgument, body: `"code":"invalid_argument","message":"no name"`},
	{limit: "apo", status: 200, headers: map[string]string{"x-ratelimit-degraded": "true"}},
	{limit: "half", status: 200, headers: map[string]string{
		"x-ratelimit-limit": "20", "x-ratelimit-remaining": "10", "x-ratelimit-reset": "6",
		"ratelimit-policy": `"half";q=20;w=12`, "ratelimit": `"half";r=10;t=1`,
	}},
	{limit: "unasked", status: 200},
}

// limitHeaders returns the headers that concern limits.
func limitHeaders(all map[string][]string) map[string]string {
	found := map[string]string{}
	for name, values := range all {
		if name = strings.ToLower(name); strings.Contains(name, "ratelimit") || name == "retry-after" {
			found[name] = strings.Join(values, ", ")
		}
	}
	return found
}

func TestMiddleware(t *testing.T) {
	addr, _ := serve(t, listen(t, "127.0.0.1:0"), &fakeNode{})
	c := start(t, patient(addr))
	for _, test := range guarded {
		ran := false
		h := c.Middleware(HTTPConfig{
			Choose: func(_ *http.Request, check *Check) bool { check.Limit = test.limit; return check.Limit != "unasked" },
		})(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { ran = true }))
		w := httptest.NewRecorder()
		h.ServeHTTP(w, httptest.NewRequest("GET", "/", nil))
		if w.Code != test.status || ran != (test.status == 200) || !strings.Contains(w.Body.String(), test.body) {
			t.Errorf("%s: %d %s, handler ran: %v, want %d", test.limit, w.Code, w.Body, ran, test.status)
		}
		if test.status == http.StatusTooManyRequests {
			golden.Text(t, test.limit, w.Body.String())
		}
		if got := limitHeaders(w.Header()); !maps.Equal(got, test.headers) {
			t.Errorf("%s: headers %v, want %v", test.limit, got, test.headers)
		}
	}
}

func TestMiddlewareAsksForTheClient(t *testing.T) {
	n := &fakeNode{}
	addr, _ := serve(t, listen(t, "127.0.0.1:0"), n)
	c := start(t, patient(addr))
	proxies := identity.New(identity.Config{TrustedProxies: []netip.Prefix{netip.MustParsePrefix("192.0.2.0/24")}})
	local := identity.New(identity.Config{TrustedProxies: []netip.Prefix{netip.MustParsePrefix("127.0.0.1/32")}})
	for _, test := range []struct {
		name, remote string
		config       HTTPConfig
		want         string
	}{
		{"IPv4", "192.0.2.1:80", HTTPConfig{}, "192.0.2.1"},
		{"IPv6", "[2001:db8:1:2:3::4]:80", HTTPConfig{}, "2001:db8:1:2::/64"},
		{"mapped", "[::ffff:192.0.2.1]:80", HTTPConfig{}, "192.0.2.1"},
		{"Unix socket", "@", HTTPConfig{}, ""},
		{"proxy on a Unix socket", "@", HTTPConfig{Identity: local}, "203.0.113.9"},
		{"trusted proxy", "192.0.2.1:80", HTTPConfig{Identity: proxies}, "203.0.113.9"},
		{"empty", "192.0.2.1:80", HTTPConfig{Choose: func(_ *http.Request, c *Check) bool { *c = Check{}; return true }}, "192.0.2.1"},
		{"chosen", "192.0.2.1:80", HTTPConfig{Choose: func(r *http.Request, c *Check) bool { c.Key = r.URL.Path; return true }}, "/path"},
	} {
		r := httptest.NewRequest("GET", "/path", nil)
		r.RemoteAddr = test.remote
		r.Header.Set("X-Forwarded-For", "203.0.113.9")
		c.Middleware(test.config)(http.NotFoundHandler()).ServeHTTP(httptest.NewRecorder(), r)
		if got := n.last.Load(); got.GetKey() != test.want || got.GetCost() != 1 {
			t.Errorf("%s: asked %v, want key %q and cost 1", test.name, got, test.want)
		}
	}
}

func TestStackedMiddlewareListsAllLimits(t *testing.T) {
	addr, _ := serve(t, listen(t, "127.0.0.1:0"), &fakeNode{})
	c, w := start(t, patient(addr)), httptest.NewRecorder()
	inner := c.Middleware(HTTPConfig{Limit: "half", Counts: func(int) bool { return true }})(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.(http.Flusher).Flush()
	}))
	c.Middleware(HTTPConfig{Limit: "api"})(inner).ServeHTTP(w, httptest.NewRequest("GET", "/", nil))
	if got := w.Header().Get("RateLimit"); got != `"half";r=10;t=1, "api";r=1;t=1` || !w.Flushed {
		t.Errorf("RateLimit is %s, flushed: %v", got, w.Flushed)
	}
}

func TestNegativeCostIsNoRefund(t *testing.T) {
	n := &fakeNode{}
	addr, _ := serve(t, listen(t, "127.0.0.1:0"), n)
	c := start(t, patient(addr))
	for _, chosen := range []Check{{Cost: -5}, {Limits: []string{"a", "b"}, Costs: []int64{0, -5}}} {
		w, choose := httptest.NewRecorder(), func(_ *http.Request, c *Check) bool { *c = chosen; return true }
		c.Middleware(HTTPConfig{Choose: choose})(http.NotFoundHandler()).ServeHTTP(w, httptest.NewRequest("GET", "/", nil))
		if w.Code != http.StatusBadRequest || n.messages.Load() != 0 {
			t.Errorf("%+v got %d, and the node %d messages", chosen, w.Code, n.messages.Load())
		}
	}
}

func TestWrongSettingsOfAGuard(t *testing.T) {
	var log strings.Builder
	c := NewLocal(nil, Config{Logger: slog.New(slog.NewTextHandler(&log, nil))})
	for proxies, warnings := range map[string]int{"10.0.0.0/8": 0, "0.0.0.0/0": 1, "::/0": 1} {
		log.Reset()
		c.Middleware(HTTPConfig{Identity: identity.New(identity.Config{TrustedProxies: []netip.Prefix{netip.MustParsePrefix(proxies)}})})
		if strings.Count(log.String(), "trusts every address") != warnings {
			t.Errorf("trusting %s logs %q", proxies, log.String())
		}
	}
	defer func() {
		message, _ := recover().(string)
		golden.Text(t, "a rate in place of a name", message)
		if !strings.Contains(message, `"5/minute"`) {
			t.Errorf("a rate in place of a name: %q", message)
		}
	}()
	c.StreamInterceptor(GRPCConfig{Limit: "5/minute"})
}

func TestInterceptorCountsSomeCodes(t *testing.T) {
	n := &fakeNode{}
	addr, _ := serve(t, listen(t, "127.0.0.1:0"), n)
	calls := healthServer(t, start(t, patient(addr)), GRPCConfig{Limit: "api", Counts: func(code codes.Code) bool { return code == codes.NotFound }})
	for _, service := range []string{"", "unknown", ""} {
		_, _ = calls.Check(t.Context(), &healthv1.HealthCheckRequest{Service: service}) // the second fails
	}
	if spent := n.spent.Load(); spent != 1 {
		t.Errorf("%d tokens are spent, expected that of the call that has failed", spent)
	}
}

func TestOnlyCertainTakesAreRefunded(t *testing.T) {
	check := Check{Limits: strings.Fields("a b c d e f g"), Key: "k", Cost: 2}
	parts := []Answer{{}, {Period: "day"}, {Period: "month"}, {Lease: "l"}, {Degraded: true}, {ShadowDenied: true}, {ShadowDenied: true, Used: 9, Burst: 5, Period: "day"}}
	var got []string
	for _, r := range refundsOf(&check, &Answer{Allowed: true, results: &parts}) {
		got = append(got, fmt.Sprint(r.Period, r.Costs))
	}
	if want := "day[-2 -2 0 0 0 0 -2] month[0 0 -2 0 0 0 0]"; strings.Join(got, " ") != want {
		t.Errorf("the refunds are %v, expected %s", got, want)
	}
}

// healthServer runs a service behind the interceptors, and returns a client of it.
func healthServer(t *testing.T, c *Client, config GRPCConfig) healthv1.HealthClient {
	t.Helper()
	l := listen(t, "127.0.0.1:0")
	s := grpc.NewServer(grpc.UnaryInterceptor(c.UnaryInterceptor(config)), grpc.StreamInterceptor(c.StreamInterceptor(config)))
	healthv1.RegisterHealthServer(s, health.NewServer())
	var running sync.WaitGroup
	running.Go(func() { _ = s.Serve(l) }) // ends with Stop
	t.Cleanup(func() { s.Stop(); running.Wait() })
	return healthClient(t, l)
}

func healthClient(t *testing.T, l net.Listener) healthv1.HealthClient {
	t.Helper()
	conn, err := grpc.NewClient(l.Addr().String(), grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	return healthv1.NewHealthClient(conn)
}

func TestInterceptors(t *testing.T) {
	n := &fakeNode{}
	addr, _ := serve(t, listen(t, "127.0.0.1:0"), n)
	c := start(t, patient(addr))
	for _, test := range guarded {
		service := healthServer(t, c, GRPCConfig{Choose: func(_ context.Context, method string, check *Check) bool {
			check.Limit = test.limit
			return check.Limit != "unasked" && strings.HasPrefix(method, "/grpc.health.v1.Health/")
		}})
		for kind, call := range map[string]func(context.Context) (metadata.MD, error){
			"unary": func(ctx context.Context) (headers metadata.MD, err error) {
				_, err = service.Check(ctx, &healthv1.HealthCheckRequest{}, grpc.Header(&headers))
				return headers, err
			},
			"stream": func(ctx context.Context) (metadata.MD, error) {
				stream, err := service.Watch(ctx, &healthv1.HealthCheckRequest{})
				if err != nil {
					return nil, err
				}
				_, err = stream.Recv()
				headers, _ := stream.Header() // none if the call failed without headers, as err says
				return headers, err
			},
		} {
			ctx, cancel := context.WithCancel(t.Context())
			headers, err := call(ctx)
			cancel()
			s := status.Convert(err)
			if s.Code() != test.code {
				t.Errorf("%s, %s: %v, want %v", test.limit, kind, err, test.code)
			}
			if got := limitHeaders(headers); !maps.Equal(got, test.headers) {
				t.Errorf("%s, %s: headers %v, want %v", test.limit, kind, got, test.headers)
			}
			var retry time.Duration
			for _, detail := range s.Details() {
				retry = detail.(*errdetails.RetryInfo).RetryDelay.AsDuration()
			}
			if retry != test.retry {
				t.Errorf("%s, %s: retry after %v, want %v", test.limit, kind, retry, test.retry)
			}
		}
	}
	if got := n.last.Load(); got.GetKey() != "127.0.0.1" || got.GetCost() != 1 {
		t.Errorf("asked %v, want the client's address and cost 1", got)
	}
}

// If a limit is not defined, that is a mistake of this service and not of its clients. So their requests
// pass, unless OnFailure says otherwise, and the log says what to do.
func TestUncheckedRequests(t *testing.T) {
	addr, _ := serve(t, listen(t, "127.0.0.1:0"), &fakeNode{})
	for policy, want := range map[Policy]int{Allow: 200, Deny: 503, Fail: 503} {
		var logged strings.Builder
		config := patient(addr)
		config.OnFailure, config.Logger = policy, slog.New(slog.NewTextHandler(&logged, nil))
		c := start(t, config)
		h := c.Middleware(HTTPConfig{Limit: "apo"})(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
		passed := uint64(0)
		for range 3 {
			w := httptest.NewRecorder()
			h.ServeHTTP(w, httptest.NewRequest("GET", "/", nil))
			if w.Code != want {
				t.Errorf("policy %d: %d, want %d", policy, w.Code, want)
			}
			if want == 200 {
				passed++
			}
		}
		if got := c.Unchecked(); got != passed {
			t.Errorf("policy %d: %d are counted, want %d", policy, got, passed)
		}
		if text := logged.String(); strings.Count(text, "\n") != 1 || !strings.Contains(text, "tokenring limits set") {
			t.Errorf("policy %d logged %q, want one line with what to do", policy, text)
		}
		_, message, _ := strings.Cut(logged.String(), " msg=")
		golden.Text(t, fmt.Sprint("status ", want), message)
	}
}
