package embedded_test

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"

	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/test/support/alloc"
	"github.com/tokenring/tokenring/test/support/golden"
	"github.com/tokenring/tokenring/test/support/long"
	"github.com/tokenring/tokenring/test/support/testseed"
	"github.com/tokenring/tokenring/transport/client"
	"github.com/tokenring/tokenring/transport/embedded"
)

// A replica is one process of a service, with the requests that it is answering.
type replica struct {
	node     *embedded.Node
	client   *client.Client
	requests sync.WaitGroup
}

// A service has three replicas, whose load balancer asks those that are ready.
type service struct {
	t        *testing.T
	random   *rand.Rand
	started  int
	mu       sync.Mutex // guards replicas, and new requests to them
	replicas []*replica
}

func (s *service) start() {
	s.t.Helper()
	set, err := limits.Parse([]byte("limits: [{name: default, rate: 0, burst: 10}]"), limits.Allow)
	if err != nil {
		s.t.Fatal(err)
	}
	s.started++
	c := embedded.Config{
		ID: fmt.Sprintf("replica-%d", s.started), Limits: set, Gossip: "127.0.0.1:0", Ports: embedded.Ports{Peer: listen()},
		ForwardTimeout: time.Minute, Logger: slog.New(slog.DiscardHandler),
	}
	for _, r := range s.replicas {
		c.Join = append(c.Join, r.node.GossipAddr())
	}
	n, err := embedded.Run(s.t.Context(), c)
	if err != nil {
		s.t.Fatal(err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.replicas = append(s.replicas, &replica{node: n, client: n.Client()})
}

// stop ends the oldest replica, which gets no new requests before.
func (s *service) stop() {
	s.t.Helper()
	s.mu.Lock()
	r := s.replicas[0]
	s.replicas = s.replicas[1:]
	s.mu.Unlock()
	r.requests.Wait()
	if err := r.node.Stop(context.Background()); err != nil {
		s.t.Error(err)
	}
}

func (s *service) ask(key string) client.Answer {
	s.mu.Lock()
	r := s.replicas[s.random.IntN(len(s.replicas))]
	r.requests.Add(1)
	s.mu.Unlock()
	defer r.requests.Done()
	a, err := r.client.Allow(s.t.Context(), "", key)
	if err != nil || a.Degraded {
		s.t.Errorf("a check of %s: %+v, %v", key, a, err)
	}
	return a
}

// All replicas of a service are replaced under load, one by one. Each bucket gives exactly its burst.
func TestReplicasAreReplaced(t *testing.T) {
	long.Only(t)
	// With the race detector, a busy machine cannot hand over all partitions within the fixed handoverTimeout. The
	// simulation runs handovers with the detector, on the virtual clock.
	alloc.SkipUnderRace(t)
	s := &service{t: t, random: testseed.Rand(t)}
	for range 3 {
		s.start()
	}
	const keys, callers = 200, 4
	var allowed [keys]atomic.Int64
	var load sync.WaitGroup
	done := make(chan struct{})
	for range callers {
		load.Go(func() {
			for {
				select {
				case <-done:
					return
				case <-time.After(2 * time.Millisecond): // callers that never pause would take the CPU from the handover
				}
				if key := s.random.IntN(keys); s.ask(fmt.Sprint(key)).Allowed {
					allowed[key].Add(1)
				}
			}
		})
	}
	for range 3 {
		s.start()
		s.stop()
	}
	close(done)
	load.Wait()
	wrong := 0
	for key := range allowed {
		for s.ask(fmt.Sprint(key)).Allowed {
			allowed[key].Add(1)
		}
		if allowed[key].Load() != 10 {
			wrong++
		}
	}
	if wrong > 0 {
		t.Errorf("%d of %d buckets did not give exactly 10", wrong, keys)
	}
	for range 3 {
		s.stop()
	}
}

// A node that cannot run says why, and closes its ports.
func TestRunErrors(t *testing.T) {
	redis, err := limits.Parse([]byte("limits: [{name: api, rate: 1/s, on_failure: redis}]"), limits.Allow)
	if err != nil {
		t.Fatal(err)
	}
	used := prometheus.NewRegistry()
	used.MustRegister(collectors.NewGoCollector())
	for want, c := range map[string]embedded.Config{
		`ID: ""`:                     {},
		`ID: "inline"`:               {ID: "inline"},
		`Cluster: "shop eu"`:         {ID: "a", Cluster: "shop eu"},
		`Join: "shop-headless"`:      {ID: "a", Join: []string{"shop-headless"}},
		`Advertise: "10.0.0.1:7946"`: {ID: "a", Advertise: "10.0.0.1:7946"},
		"MaxKeys: -1":                {ID: "a", MaxKeys: -1},
		`Backend: "memory"`:          {ID: "a", Backend: "memory"},
		"Backend: redis":             {ID: "a", Backend: embedded.BackendRedis},
		"OnFailure:":                 {ID: "a", OnFailure: limits.Redis},
		"Limits: api:":               {ID: "a", Limits: redis},
		"Registry:":                  {ID: "a", Registry: used},
		"it is not ready: joining the cluster; 127.0.0.1:1: ": {ID: "a", Join: []string{"127.0.0.1:1"}},
	} {
		c.Gossip, c.Ports.Peer, c.Logger = "127.0.0.1:0", listen(), slog.New(slog.DiscardHandler)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		_, err := embedded.Run(ctx, c)
		if !strings.Contains(want, "127.0.0.1:1") { // the error of a connection depends on the system
			golden.Error(t, want, err)
		}
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want %s", err, want)
		}
		cancel()
		if conn, err := net.Dial("tcp", c.Ports.Peer.Addr().String()); err == nil {
			conn.Close()
			t.Errorf("%s: the port is still open", want)
		}
	}
}

// firstStatus starts a node that has a check waiting at its port, and returns the status of the response.
func firstStatus(t *testing.T, seed string) int {
	t.Helper()
	c := quietConfig("new")
	c.Join = []string{seed}
	c.Ports.HTTP = listen()
	conn, err := net.Dial("tcp", c.Ports.HTTP.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	fmt.Fprint(conn, "GET /v1/authorize/default HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n")
	n, err := embedded.Run(t.Context(), c)
	if err != nil {
		t.Fatal(err)
	}
	defer n.Stop(context.Background())
	response, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	return response.StatusCode
}

func quietConfig(id string) embedded.Config {
	return embedded.Config{
		ID: id, Gossip: "127.0.0.1:0", Ports: embedded.Ports{Peer: listen()}, ForwardTimeout: time.Minute, Logger: slog.New(slog.DiscardHandler),
	}
}

func TestFirstCheckOfAJoiningNodeKnowsTheBans(t *testing.T) {
	seed, err := embedded.Run(t.Context(), quietConfig("seed"))
	if err != nil {
		t.Fatal(err)
	}
	defer seed.Stop(context.Background())
	if _, err := seed.Limits().PutLayer("", limits.Ban, limits.ID{Limit: limits.DefaultName, Key: "127.0.0.1"}, 0, time.Time{}); err != nil {
		t.Fatal(err)
	}
	if status := firstStatus(t, seed.GossipAddr()); status != http.StatusTooManyRequests {
		t.Errorf("a banned client gets the status %d", status)
	}
}

// A load balancer diverts only new connections, so a leaving node ends the open ones with its responses.
func TestLeavingNodeEndsConnections(t *testing.T) {
	t.Parallel()
	ports := embedded.Ports{Peer: listen(), HTTP: listen(), Admin: listen()}
	n := succeed(embedded.Run(t.Context(), embedded.Config{ID: "a", Gossip: "127.0.0.1:0", Ports: ports, Logger: slog.New(slog.DiscardHandler)}))
	defer n.Close(t.Context())
	paths := map[net.Listener]string{ports.HTTP: "/v1/check", ports.Admin: "/v1/limits"}
	dial := func(port net.Listener) net.Conn {
		c := succeed(net.Dial("tcp", port.Addr().String()))
		t.Cleanup(func() { c.Close() })
		return c
	}
	ends := func(c net.Conn, path string) bool {
		succeed(io.WriteString(c, "GET "+path+" HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n"))
		r := succeed(http.ReadResponse(bufio.NewReader(c), nil))
		defer r.Body.Close()
		if body := succeed(io.ReadAll(r.Body)); r.StatusCode != http.StatusOK {
			t.Errorf("%s: status %d, %s", path, r.StatusCode, body)
		}
		return r.Close
	}
	open := map[net.Listener]net.Conn{}
	for port, path := range paths {
		open[port] = dial(port)
		if ends(open[port], path) {
			t.Errorf("%s: a running node ends the connection", path)
		}
	}
	n.Leave(t.Context())
	for port, path := range paths {
		if old, fresh := ends(open[port], path), ends(dial(port), path); !old || !fresh {
			t.Errorf("%s: a leaving node ends an old connection: %t, and a new one: %t", path, old, fresh)
		}
	}
}

// An error of Stop becomes an exit status, which a supervisor takes for a crash.
func TestAnOpenScrapeDoesNotFailTheStop(t *testing.T) {
	long.Only(t)
	t.Parallel()
	port := listen()
	n, err := embedded.Run(t.Context(), embedded.Config{
		ID: "a", Gossip: "127.0.0.1:0", Ports: embedded.Ports{Peer: listen(), Metrics: port}, Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		t.Fatal(err)
	}
	scraper := succeed(net.Dial("tcp", port.Addr().String()))
	defer scraper.Close()
	// The response starts before the server waits for the rest of the body, which never comes.
	succeed(io.WriteString(scraper, "GET /metrics HTTP/1.1\r\nHost: a\r\nExpect: 100-continue\r\nContent-Length: 20\r\n\r\n"))
	defer succeed(http.ReadResponse(bufio.NewReader(scraper), nil)).Body.Close()
	if err := n.Stop(t.Context()); err != nil {
		t.Error(err)
	}
}
