//go:build long

package compose

import (
	"context"
	"encoding/json"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	pb "github.com/tokenring/tokenring/proto/tokenring/v1"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/wait"
)

var nodes = []string{"node-1", "node-2", "node-3"}

func TestCompose(t *testing.T) {
	tool := needEngine(t)
	needImages(t)
	ports := freePorts(t, 3)
	d := newDeployment(t, tool, "HTTP_PORT="+ports[0], "GRPC_PORT="+ports[1], "ADMIN_PORT="+ports[2],
		// The time budget is long, so that a busy machine makes no answer degraded. The drain only has to
		// outlast two health checks of HAProxy.
		"TOKENRING_FORWARD_TIMEOUT=2s", "TOKENRING_DRAIN=2s",
		"VERSION=test") // make up then reuses the image built here
	started := time.Now()
	d.run(t, buildLimit, "build")
	t.Logf("image built in %v", time.Since(started).Round(time.Second))
	d.run(t, upLimit, "up", "--detach")
	c := newCallers(t, "127.0.0.1:"+ports[0], "127.0.0.1:"+ports[1])

	t.Run("nodes are healthy and confined", func(t *testing.T) {
		d.waitHealthy(t)
		for _, node := range nodes {
			testConfined(t, d.container(t, node))
		}
	})
	t.Run("all nodes are asked", func(t *testing.T) {
		for protocol, ask := range c.asks {
			waitForAll(t, protocol, ask)
		}
	})
	t.Run("the client is known by its address", func(t *testing.T) { testIdentity(t, c) })
	t.Run("a stream stays open", func(t *testing.T) { testStream(t, c) })
	t.Run("a slow client is waited for", func(t *testing.T) { testSlowBody(t, "127.0.0.1:"+ports[1]) })
	t.Run("one bucket for all nodes", func(t *testing.T) { testOneBucket(t, c) })
	t.Run("a node is killed and comes back", func(t *testing.T) { testKill(t, d, c) })
	t.Run("a node is stopped", func(t *testing.T) { testStop(t, d, c) })
	t.Run("two nodes more", func(t *testing.T) { testMore(t, d, c) })
	t.Run("nodes get a new setting one by one", func(t *testing.T) { testUpdate(t, d, c) })
	t.Run("make up", func(t *testing.T) { testMakeUp(t, d) })
	t.Run("redis", func(t *testing.T) { testRedis(t, d, c) })
}

// The nodes of docker-compose.yml run without HAProxy and form one cluster. They are asked in turn, and of 30
// checks a bucket of 20 tokens allows exactly 20. It stays empty when all containers are removed and made
// again.
func TestNodesInContainers(t *testing.T) {
	tool := needEngine(t)
	buildFromHere(t)
	d := newDeployment(t, tool, "TOKENRING_FORWARD_TIMEOUT=2s", "TOKENRING_DRAIN=0s",
		"LIMITS_DIR=./test/compose/limits") // the released path, which is a symbolic link
	d.run(t, upLimit, append([]string{"up", "--detach", "--no-build"}, nodes...)...)
	d.waitHealthy(t)
	var containers []string
	for _, node := range nodes {
		id := d.container(t, node)
		testConfined(t, id)
		waitForMembers(t, d, node, len(nodes))
		containers = append(containers, id)
	}
	allowed := 0
	for i := range 30 {
		// The exit code of the command is 1 if the check is denied.
		out, err := command(t.Context(), askLimit, nil, "docker", "exec", containers[i%len(containers)], "/tokenring", "check", "somebody", "--limit", "trial", "-o", "json")
		var a struct{ Allowed, Degraded bool }
		if decoded := json.Unmarshal([]byte(out), &a); decoded != nil || a.Degraded {
			t.Fatalf("check %d: %s, %v", i, out, err)
		}
		if a.Allowed {
			allowed++
		}
	}
	if allowed != 20 {
		t.Errorf("%d of 30 checks were allowed, want 20", allowed)
	}
	d.run(t, upLimit, "down", "--timeout", "30")
	d.run(t, upLimit, append([]string{"up", "--detach", "--no-build"}, nodes...)...)
	d.waitHealthy(t)
	_, err := command(t.Context(), askLimit, nil, "docker", "exec", d.container(t, nodes[0]), "/tokenring", "check", "somebody", "--limit", "trial")
	if err == nil || !strings.Contains(err.Error(), "exit status 1") {
		t.Errorf("after all containers were removed and made again, the empty bucket allows a check: %v", err)
	}
}

// testConfined makes sure that an attacker who takes over a node finds little there: no root, no file to
// write to, no shell. /bin has only the program, under its own name and the one that Envoy Gateway calls.
func testConfined(t *testing.T, container string) {
	t.Helper()
	const format = "{{.Config.User}} {{.HostConfig.ReadonlyRootfs}} {{.HostConfig.CapDrop}} {{.HostConfig.SecurityOpt}}"
	const want = "65532:65532 true [ALL] [no-new-privileges:true]"
	if got := docker(t, "inspect", "--format", format, container); got != want {
		t.Errorf("a node runs with %s, want %s", got, want)
	}
	_, err := command(t.Context(), askLimit, nil, "docker", "exec", container, "/bin/sh", "-c", "true")
	if err == nil || !strings.Contains(err.Error(), "no such file") {
		t.Errorf("a shell in a node ended with %v", err)
	}
	docker(t, "exec", container, "tokenring", "version") // on the PATH
	if help := docker(t, "exec", container, "/bin/ratelimit", "--help"); !strings.Contains(help, "envoyproxy/ratelimit") {
		t.Errorf("/bin/ratelimit --help says %s", help)
	}
}

// freePorts returns free ports of 127.0.0.1.
func freePorts(t *testing.T, n int) []string {
	t.Helper()
	var ports []string
	for range n {
		ports = append(ports, strconv.Itoa(harness.FreePorts(t, 1)))
	}
	return ports
}

// waitForAll asks until every node has answered. HAProxy may find the nodes ready a moment later than Docker
// does.
func waitForAll(t *testing.T, protocol string, ask ask) {
	t.Helper()
	seen := map[string]bool{}
	wait.For(t, waitLimit, protocol+" answers of all nodes", func() bool {
		if a, err := ask(t.Context(), check{limit: "default"}); err == nil {
			seen[a.via] = true
		}
		return slices.Equal(slices.Sorted(maps.Keys(seen)), nodes)
	})
}

func testIdentity(t *testing.T, c callers) {
	refused := answer{code: "permission_denied"}
	tests := []struct {
		name  string
		check check
		want  answer
	}{
		{"plain", check{}, answer{key: gateway}},
		{"claims another address", check{forwardedFor: "203.0.113.7"}, answer{key: gateway}},
		{"claims to be behind HAProxy", check{forwardedFor: "203.0.113.7, " + subnet + ".2"}, answer{key: gateway}},
		{"sends a key", check{key: "user:123"}, refused},
		{"sends a key and claims a trusted address", check{key: "user:123", forwardedFor: "127.0.0.1"}, refused},
	}
	for protocol, ask := range c.asks {
		for _, test := range tests {
			t.Run(protocol+" "+test.name, func(t *testing.T) {
				// There are more checks than nodes, so that each node is asked.
				for range 2 * len(nodes) {
					test.check.limit = "default"
					got, err := ask(t.Context(), test.check)
					if err != nil {
						t.Fatal(err)
					}
					if got.key != test.want.key || got.code != test.want.code {
						t.Errorf("%s: got key %q, code %q, want key %q, code %q",
							got.via, got.key, got.code, test.want.key, test.want.code)
					}
				}
			})
		}
	}
}

func testStream(t *testing.T, c callers) {
	ctx, cancel := context.WithTimeout(t.Context(), waitLimit)
	defer cancel()
	stream, err := c.grpc.CheckStream(ctx)
	if err != nil {
		t.Fatal(err)
	}
	for id := range uint64(5) {
		a, err := streamOne(ctx, stream, id)
		if err != nil {
			t.Fatal(err)
		}
		if a.Error != nil || a.Key != gateway {
			t.Errorf("check %d got %v", id, a)
		}
	}
}

// testSlowBody sends the body of a gRPC call some time after its headers, as a busy or distant client does.
func testSlowBody(t *testing.T, addr string) {
	conn, err := grpc.NewClient(addr, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	ctx, cancel := context.WithTimeout(t.Context(), askLimit)
	defer cancel()
	call, err := conn.NewStream(ctx, &grpc.StreamDesc{}, pb.RateLimitService_Check_FullMethodName) // sends the headers
	if err != nil {
		t.Fatal(err)
	}
	<-time.After(500 * time.Millisecond)
	if err := call.SendMsg(&pb.CheckRequest{}); err != nil { // the default limit, for this client
		t.Fatal(err)
	}
	if err := call.RecvMsg(&pb.CheckResponse{}); err != nil {
		t.Error(err)
	}
}

// testOneBucket sends 100 checks at once to a bucket of 20 tokens that does not refill, over both protocols
// and through all nodes.
func testOneBucket(t *testing.T, c callers) {
	const checks, burst = 100, 20
	var (
		wg      sync.WaitGroup
		allowed atomic.Int64
	)
	for i := range checks {
		ask := c.asks["HTTP"]
		if i%2 == 1 {
			ask = c.asks["gRPC"]
		}
		wg.Go(func() {
			a, err := ask(t.Context(), check{limit: "trial"})
			switch {
			case err != nil:
				t.Error(err)
			case a.degraded || a.code != "":
				t.Errorf("got %+v", a)
			case a.allowed:
				allowed.Add(1)
			}
		})
	}
	wg.Wait()
	if got := allowed.Load(); got != burst {
		t.Errorf("%d of %d checks were allowed, want %d", got, checks, burst)
	}
}

// testRedis runs the same nodes with Redis. They also trust the test as a caller, which may therefore send a
// key.
func testRedis(t *testing.T, d *deployment, c callers) {
	d.env = append(d.env, redisProfile, "TOKENRING_BACKEND=redis", "TOKENRING_REDIS_URL=redis://redis:6379",
		"TOKENRING_TRUSTED_CALLERS="+gateway)
	d.run(t, upLimit, "up", "--detach")
	d.waitHealthy(t)
	for protocol, ask := range c.asks {
		waitForAll(t, protocol, ask)
		a, err := ask(t.Context(), check{limit: "default", key: "user:123"})
		if err != nil || a.key != "user:123" {
			t.Errorf("%s check with a key got %+v, %v", protocol, a, err)
		}
	}
	testOneBucket(t, c)
	if size := d.run(t, askLimit, "exec", "-T", "redis", "redis-cli", "DBSIZE"); size == "0" {
		t.Error("Redis holds no bucket")
	}
}
