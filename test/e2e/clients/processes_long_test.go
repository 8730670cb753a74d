//go:build linux && long

package clients

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/support/harness"
)

// A fork or an exit could interrupt a probe in the background. Go has no part: it forks nothing, and keeps a stream to each node.
func TestHealthyNodesAreCalledOnlyInTheirTurn(t *testing.T) {
	n := startNode(t)
	each(t, overHTTP, func(t *testing.T, d *driver) {
		wires := []*wire{startWire(t, d, n, "127.0.0.1:0"), startWire(t, d, n, "127.0.0.1:0"), startWire(t, d, n, "127.0.0.1:0")}
		c := d.connectAt("raise", patient, wires[0].addr, wires[1].addr, wires[2].addr)
		for checks := range int64(len(wires)) {
			c.call("check", check{Limit: "large", Key: "k"})
			time.Sleep(200 * time.Millisecond) // for a probe to show
			if conns := wires[0].conns.Load() + wires[1].conns.Load() + wires[2].conns.Load(); conns != checks+1 {
				t.Fatalf("%d checks have opened %d connections", checks+1, conns)
			}
		}
	})
}

// The process ends without notice, as a forked job does.
func TestEachKeptChargeIsLogged(t *testing.T) {
	n := harness.Start(t, harness.Config{Nodes: 1, Limits: workerLimits}).Nodes()[0]
	firstPort := harness.FreePorts(t, len(all))
	each(t, all, func(t *testing.T, d *driver) {
		c := connectForOutage(t, d, n, "allow", firstPort)
		c.during(t, func() { c.call("charge", check{Limit: "hits", Key: "k", Cost: cost(6)}) })
		d.log.await(t, "(?s)a charge of 6 for hits is not counted yet.*a charge of 6 for hits is counted now")
		c.during(t, func() {
			c.call("charge", check{Limit: "hits", Key: "k", Cost: cost(7)})
			c.call("charge", check{Limit: "hits", Key: "k", Cost: cost(8)})
			d.log.await(t, "(?s)a charge of 7 for hits is not counted yet.*a charge of 8 for hits is not counted yet")
		})
	})
}

// The binding of a slot to the process has to outlast the node's response to it.
func TestSlotEndsWithAProcessLongAfterClose(t *testing.T) {
	n := startNode(t)
	each(t, overHTTP, func(t *testing.T, d *driver) {
		c := d.connect("raise", patient, n)
		c.call("enter", check{Limit: "one", Key: "late"})
		c.run(command{Op: "close"})
		time.Sleep(13 * time.Second)
		if fixture.Peek(t, n, "one", d.key("late")).Remaining != 0 {
			t.Error("the slot has ended before its work")
		}
		c.run(command{Op: "kill"})
		awaitFree(t, n, "one", d.key("late"))
	})
}

// Go reads HTTPS_PROXY once, so the test runs in a process of its own. 0.0.0.0 is this machine, but is not exempt as loopback is.
func TestProxyOnlyWhereANodeCannotBeReached(t *testing.T) {
	proxy, ok := os.LookupEnv("PROXY_OF_THE_TEST")
	if !ok {
		proxy = harness.FreeAddr(t)
		again := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$")
		again.Env = append(os.Environ(), "PROXY_OF_THE_TEST="+proxy, "HTTPS_PROXY=http://"+proxy, "HTTP_PROXY=http://"+proxy, "NO_PROXY=none.test")
		if out, err := again.CombinedOutput(); err != nil {
			t.Errorf("%v\n%s", err, out)
		}
		return
	}
	l, err := net.Listen("tcp", proxy)
	must(t, err)
	defer l.Close()
	n, tunnels := startNode(t), new(atomic.Int64)
	go func() {
		for near, err := l.Accept(); err == nil; near, err = l.Accept() {
			tunnels.Add(1)
			go tunnel(near, n.GRPC)
		}
	}()
	expectLimited := func(t *testing.T, d *driver, addr, key string) {
		c := d.connectAt("raise", patient, strings.Replace(addr, "127.0.0.1", "0.0.0.0", 1))
		if allowed, _ := count(t, together(10, func(int) reply { return c.call("check", check{Limit: "default", Key: key}) })); allowed != 3 {
			t.Errorf("%s: %d of 10 are allowed, expected 3", key, allowed)
		}
	}
	each(t, all, func(t *testing.T, d *driver) {
		expectLimited(t, d, strings.TrimPrefix(d.urls(n)[0], "http://"), "direct")
	})
	if tunnels.Load() > 0 {
		t.Error("a client has called the proxy")
	}
	expectLimited(t, startDriver(t, "go"), harness.FreeAddr(t), "proxied")
}

// tunnel answers a CONNECT with a connection to one address.
func tunnel(near net.Conn, addr string) {
	defer near.Close()
	far, err := net.Dial("tcp", addr)
	if _, unread := http.ReadRequest(bufio.NewReader(near)); err != nil || unread != nil {
		return
	}
	_, _ = io.WriteString(near, "HTTP/1.1 200 OK\r\n\r\n") // the client notices a failure
	go pass(far, near, new(sync.RWMutex), new(atomic.Int64))
	pass(near, far, new(sync.RWMutex), new(atomic.Int64))
}

func TestDegradedEstimateOfABilledQuotaIsSettled(t *testing.T) {
	const billed = "limits: [{name: api, quota: 1000000/876000h, keep_usage: 32d}]"
	nodes := harness.Start(t, harness.Config{Nodes: 3, Limits: billed, Flags: []string{"--forward-timeout", "200ms"}}).Nodes()
	owner := nodes[2]
	keyOfOwner := func(prefix string) string {
		for i := 0; ; i++ {
			if a := fixture.Peek(t, owner, "api", fmt.Sprint(prefix, i)); a.Node == owner.ID && !a.Degraded {
				return a.Key
			}
		}
	}
	var clients []client
	var keys []string
	for _, name := range all {
		clients, keys = append(clients, startDriver(t, name).connect("raise", patient, nodes[:2]...)), append(keys, keyOfOwner(name))
		clients[len(clients)-1].call("check", check{Limit: "api", Key: "any"})
	}
	owner.Stop()
	estimates := together(len(all), func(i int) reply {
		return clients[i].run(command{Op: "check", Check: check{Limit: "api", Key: keys[i], Cost: cost(1000)}})
	})
	owner.Continue()
	if !slices.ContainsFunc(estimates, func(r reply) bool { return r.Degraded }) {
		t.Fatalf("no estimate is degraded: %+v", estimates)
	}
	for i, c := range clients {
		c.settle(estimates[i], "api", 10)
		awaitUsed(t, owner, "api", keys[i], 10)
	}
}
