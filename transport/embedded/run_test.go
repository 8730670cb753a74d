package embedded_test

import (
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"

	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/test/alloc"
	"github.com/tokenring/tokenring/test/long"
	"github.com/tokenring/tokenring/test/testseed"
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
		`ID: "" is not a name`:                                {},
		`ID: "inline" is reserved`:                            {ID: "inline"},
		`Cluster: "shop eu" is not a name`:                    {ID: "a", Cluster: "shop eu"},
		`Join: "shop-headless" is not a seed`:                 {ID: "a", Join: []string{"shop-headless"}},
		`Advertise: "10.0.0.1:7946" has a port`:               {ID: "a", Advertise: "10.0.0.1:7946"},
		"MaxKeys: -1 is below 0":                              {ID: "a", MaxKeys: -1},
		`Backend: "memory" is unknown`:                        {ID: "a", Backend: "memory"},
		"Backend: redis needs RedisURL":                       {ID: "a", Backend: embedded.BackendRedis},
		"OnFailure: on_failure: redis needs":                  {ID: "a", OnFailure: limits.Redis},
		"Limits: api: on_failure: redis needs":                {ID: "a", Limits: redis},
		"Registry: it has metrics of the process":             {ID: "a", Registry: used},
		"it is not ready: joining the cluster; 127.0.0.1:1: ": {ID: "a", Join: []string{"127.0.0.1:1"}},
	} {
		c.Gossip, c.Ports.Peer, c.Logger = "127.0.0.1:0", listen(), slog.New(slog.DiscardHandler)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		if _, err := embedded.Run(ctx, c); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want %s", err, want)
		}
		cancel()
		if conn, err := net.Dial("tcp", c.Ports.Peer.Addr().String()); err == nil {
			conn.Close()
			t.Errorf("%s: the port is still open", want)
		}
	}
}
