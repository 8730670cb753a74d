package client_test

import (
	"context"
	"fmt"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/health"
	healthv1 "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node"
	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/ring"
	"github.com/tokenring/tokenring/transport/client"
	"github.com/tokenring/tokenring/transport/grpcapi"
	"github.com/tokenring/tokenring/transport/identity"
)

const limitsFile = `
limits:
  - {name: default, rate: 1/h, burst: 1}
  - {name: api, rate: 100/h, burst: 20}
  - {name: tenant, rate: 1/h, burst: 1}
  - {name: monthly, quota: 2/month, anchor_day: 1, plans: {pro: {quota: 1000/month}}}
  - {name: llm-tokens, quota: 10000/month}
  - {name: llm-calls, concurrent: 2}
  - {name: vendor, rate: 50/s, burst: 1, max_wait: 5s}
  - {name: login, window: 3/15m, lockout: 30m}
`

func Example() {
	addr, stop := startNode()
	defer stop()

	c, err := client.New(client.Config{
		Addrs:   []string{addr}, // with several nodes, one may fail
		Timeout: time.Minute,    // for a busy test machine; a service leaves it out
	})
	if err != nil {
		log.Fatal(err)
	}
	c.Start()
	defer c.Close(context.Background())

	a, err := c.Allow(context.Background(), "api", "user:123")
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("allowed:", a.Allowed)
	fmt.Println("left:", a.Remaining, "of", a.Burst)
	// Output:
	// allowed: true
	// left: 19 of 20
}

// Each request counts for its user and for the user's tenant. If one of them has no tokens left, the request
// is denied and takes none from the other.
func ExampleClient_Check_severalLimits() {
	c, stop := connect()
	defer stop()

	for range 2 {
		a, err := c.Check(context.Background(), client.Check{
			Limits: []string{"api", "tenant"},
			Keys:   []string{"user:123", "tenant:7"},
		})
		if err != nil {
			log.Fatal(err)
		}
		fmt.Println("allowed:", a.Allowed)
	}
	// Output:
	// allowed: true
	// allowed: false
}

// Plans share the bucket of a key, so an upgrade applies at once and keeps the usage.
func ExampleClient_Check_plans() {
	c, stop := connect()
	defer stop()

	for _, plan := range []string{"", "", "", "pro"} { // the customer upgrades after the denial
		a, err := c.Check(context.Background(), client.Check{Limit: "monthly", Key: "acme", Plan: plan, AnchorDay: 17})
		if err != nil {
			log.Fatal(err)
		}
		fmt.Printf("allowed: %v, plan %q, %d of %d used\n", a.Allowed, a.Plan, a.Used, a.Burst)
	}
	// Output:
	// allowed: true, plan "", 1 of 2 used
	// allowed: true, plan "", 2 of 2 used
	// allowed: false, plan "", 2 of 2 used
	// allowed: true, plan "pro", 3 of 1000 used
}

// A call of an LLM needs one request, a concurrency slot, and a number of tokens that is only known afterwards. One
// check reserves all three, with an estimate for the tokens. A second one settles the difference. The settlement and
// the release take place even if the user has left, and the request's context has ended.
func ExampleClient_Check_llmBudget() {
	c, stop := connect()
	defer stop()

	complete := func(ctx context.Context, customer string, estimate int64, model func() (tokens int64)) error {
		check := client.Check{Limits: []string{"api", "llm-tokens", "llm-calls"}, Costs: []int64{1, estimate, 1}, Key: customer}
		reserved, err := c.Check(ctx, check)
		if err != nil {
			return err
		}
		if !reserved.Allowed {
			return fmt.Errorf("denied by %s, with %d tokens left", reserved.Limit, reserved.Results()[1].Remaining)
		}
		if reserved.Lease != "" {
			defer c.Release(ctx, reserved.Lease)
		}
		settled, err := c.Settle(ctx, check, &reserved, "llm-tokens", model())
		fmt.Println("used:", settled.Used)
		return err
	}
	for _, tokens := range []int64{1500, 6000, 100} {
		browser, leave := context.WithCancel(context.Background())
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			model := func() int64 {
				leave() // the user closes the page while the model runs
				<-r.Context().Done()
				return tokens
			}
			if err := complete(r.Context(), "acme", 4000, model); err != nil {
				fmt.Println(err)
				http.Error(w, err.Error(), http.StatusTooManyRequests)
			}
		}))
		request, _ := http.NewRequestWithContext(browser, http.MethodGet, server.URL, nil)
		if response, err := server.Client().Do(request); err == nil {
			response.Body.Close()
		}
		server.Close() // waits for the handler
		leave()
	}
	calls, _ := c.Check(context.Background(), client.Check{Limit: "llm-calls", Key: "acme", Look: true})
	fmt.Println("free slots:", calls.Remaining)
	// Output:
	// used: 1500
	// used: 7500
	// denied by llm-tokens, with 2500 tokens left
	// free slots: 2
}

// The service looks up the plan and the billing day in its own records. A client cannot choose them.
func ExampleClient_Middleware_plans() {
	c, stop := connect()
	defer stop()

	type account struct {
		id, plan   string
		billingDay int
	}
	accounts := map[string]account{"key-1": {"acme", "pro", 17}, "key-2": {"initech", "", 3}} // by API key
	limited := c.Middleware(client.HTTPConfig{
		Choose: func(r *http.Request, check *client.Check) bool {
			if a, ok := accounts[r.Header.Get("X-Api-Key")]; ok { // others get the default limit, by IP address
				check.Limit, check.Key, check.Plan, check.AnchorDay = "monthly", a.id, a.plan, a.billingDay
			}
			return true
		},
	})(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { fmt.Fprintln(w, "hello") }))

	for _, key := range []string{"key-1", "key-2"} {
		w, r := httptest.NewRecorder(), httptest.NewRequest("GET", "/", nil)
		r.Header.Set("X-Api-Key", key)
		r.Header.Set("X-Plan", "pro") // has no effect
		limited.ServeHTTP(w, r)
		fmt.Println(key, w.Code, "left:", w.Header().Get("X-RateLimit-Remaining"))
	}
	// Output:
	// key-1 200 left: 999
	// key-2 200 left: 1
}

// Requests with an API key are limited by that key, and all others by their IP address. Health checks of load
// balancers are not limited.
func ExampleClient_Middleware() {
	c, stop := connect()
	defer stop()

	limited := c.Middleware(client.HTTPConfig{
		Choose: func(r *http.Request, check *client.Check) bool {
			if key := r.Header.Get("X-Api-Key"); key != "" {
				check.Limit, check.Key = "api", key
			}
			return r.URL.Path != "/healthz"
		},
	})
	server := httptest.NewServer(limited(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprintln(w, "hello")
	})))
	defer server.Close()

	for _, path := range []string{"/", "/", "/healthz"} {
		r, err := http.Get(server.URL + path)
		if err != nil {
			log.Fatal(err)
		}
		r.Body.Close()
		fmt.Println(path, r.Status, r.Header.Get("RateLimit"))
	}
	// Output:
	// / 200 OK "default";r=0;t=3600
	// / 429 Too Many Requests "default";r=0;t=3600
	// /healthz 200 OK
}

func ExampleClient_UnaryInterceptor() {
	c, stop := connect()
	defer stop()

	config := client.GRPCConfig{Limit: "tenant"}
	server := grpc.NewServer(
		grpc.UnaryInterceptor(c.UnaryInterceptor(config)),
		grpc.StreamInterceptor(c.StreamInterceptor(config)),
	)
	healthv1.RegisterHealthServer(server, health.NewServer()) // stands for a service of yours
	ln := listen()
	go server.Serve(ln)
	defer server.Stop()

	conn, err := grpc.NewClient(ln.Addr().String(), grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		log.Fatal(err)
	}
	defer conn.Close()
	for range 2 {
		_, err := healthv1.NewHealthClient(conn).Check(context.Background(), &healthv1.HealthCheckRequest{})
		fmt.Println(status.Code(err))
	}
	// Output:
	// OK
	// ResourceExhausted
}

// connect starts a node and a client of it.
func connect() (c *client.Client, stop func()) {
	addr, stopNode := startNode()
	c, err := client.New(client.Config{Addrs: []string{addr}, Timeout: time.Minute})
	if err != nil {
		log.Fatal(err)
	}
	c.Start()
	return c, func() {
		c.Close(context.Background())
		stopNode()
	}
}

// startNode runs a single node in this process. In production, the command tokenring serve does so.
func startNode() (addr string, stop func()) {
	set, err := limits.Parse([]byte(limitsFile), limits.Allow)
	if err != nil {
		log.Fatal(err)
	}
	n := node.New(node.Config{
		ID: "node-1", Store: node.Memory(bucket.New(bucket.Config{Shards: ring.Partitions})), Limits: set, Budget: time.Minute,
	})
	n.Start()
	loopback := []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8")}
	server := grpcapi.New(grpcapi.Config{Limiter: n, Leases: n, Identity: identity.New(identity.Config{TrustedCallers: loopback})})
	ln := listen()
	server.Start(ln)
	return ln.Addr().String(), func() {
		server.Close(context.Background())
		n.Close(context.Background())
	}
}

func listen() net.Listener {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		log.Fatal(err)
	}
	return ln
}
