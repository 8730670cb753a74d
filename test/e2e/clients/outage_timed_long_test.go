//go:build linux && long

package clients

import (
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/internal/speed"
	"github.com/tokenring/tokenring/test/support/certs"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/wait"
)

// brief is the timeout of tests that wait for it to pass.
const brief = 2 * time.Second

// decided repeats a call until a node decides it, as it does at once unless the machine is very busy.
func (c client) decided(t *testing.T, op string, check check) (r reply) {
	t.Helper()
	wait.For(t, harness.Slow, "the decision of a node", func() bool {
		r = c.call(op, check)
		return !r.Degraded && r.Failure != "unavailable" && r.Failure != "in doubt"
	})
	return r
}

func (c client) awaitNode(t *testing.T) {
	t.Helper()
	c.decided(t, "check", check{Limit: "rps", Key: "any", Cost: cost(0)})
}

// timed runs an operation, and checks how long it takes.
func (c client) timed(t *testing.T, bound time.Duration, op string, check check) reply {
	t.Helper()
	begin := time.Now()
	r := c.call(op, check)
	speed.Within(t, fmt.Sprintf("%s of %s", op, check.Limit), time.Since(begin), bound)
	return r
}

func awaitUsed(t *testing.T, n *harness.Node, limit, key string, used int64) {
	t.Helper()
	wait.For(t, harness.Slow, fmt.Sprintf("%d tokens of %s to be used", used, limit), func() bool {
		a := fixture.Peek(t, n, limit, key)
		return a.Burst-a.Remaining == used
	})
}

// The response arrives while the application does nothing else but compute, for longer than the timeout.
func TestBusyApplication(t *testing.T) {
	n := startNode(t)
	each(t, all, func(t *testing.T, d *driver) {
		c := d.connect("allow", brief, n) // its first check also has to connect
		r := c.run(command{Op: "check", Check: check{Limit: "quota", Key: d.key("busy")}, BusyMS: (brief * 3 / 2).Milliseconds()})
		if r.Degraded || r.Used != 1 {
			t.Errorf("%+v, expected the decision of the node", r)
		}
	})
}

func TestOneLostCheck(t *testing.T) {
	n := startNode(t)
	each(t, all, func(t *testing.T, d *driver) {
		c := d.connectAt("allow", 2*brief, startLosing(t, d, n))
		c.awaitNode(t)
		if r := c.call("check", check{Limit: "quota", Key: "lost"}); !r.Degraded {
			t.Fatalf("%+v, expected the check to be lost", r)
		}
		if allowed, degraded := count(t, together(100, func(int) reply { return c.call("check", check{Limit: "quota", Key: "next"}) })); allowed != 20 || degraded != 0 {
			t.Errorf("after a lost check, %d of 100 were allowed and %d degraded, expected 20 and none", allowed, degraded)
		}
		if strings.Contains(d.log.text(), "responds again") {
			t.Error("the breaker has opened")
		}
	})
}

func TestOutage(t *testing.T) {
	n := startNode(t)
	each(t, all, func(t *testing.T, d *driver) {
		w := startWire(t, d, n, "127.0.0.1:0")
		c := d.connectAt("allow", brief, w.addr)
		c.awaitNode(t)
		for _, exhaust := range []check{{Limit: "quota", Cost: cost(20)}, {Limit: "quota", Cost: cost(5)}, {Limit: "polled"}, {Limit: "polled"}} {
			exhaust.Key = "denied"
			c.decided(t, "check", exhaust)
		}
		c.decided(t, "check", check{Limit: "quota", Key: "greedy", Cost: cost(21)})
		entered := c.decided(t, "enter", check{Limit: "one", Key: "outage"})
		leased := c.decided(t, "check", check{Limit: "one", Key: "leased"})

		resume := hold(t, &w.requests)
		c.timed(t, brief+100*time.Millisecond, "check", check{Limit: "rps", Key: "first"})
		for _, step := range []struct {
			check   check
			allowed bool
		}{
			{check{Limit: "quota", Key: "denied"}, false},
			{check{Limits: []string{"rps", "quota"}, Key: "denied"}, false},
			{check{Limit: "polled", Key: "denied"}, true}, // its retry time has passed
			{check{Limit: "quota", Key: "greedy"}, true},  // only its cost was too large
			{check{Limit: "quota", Key: "stranger"}, true},
		} {
			r := c.timed(t, 100*time.Millisecond, "check", step.check)
			if r.Allowed != step.allowed || !r.Degraded || !r.Allowed && (r.Limit != "quota" || r.RetryAfterMS < time.Hour.Milliseconds()) {
				t.Errorf("%+v got %+v", step, r)
			}
		}
		begin := time.Now()
		for range 50 {
			c.timed(t, 100*time.Millisecond, "charge", check{Limit: "tokens", Key: "outage", Cost: cost(3)})
		}
		if took := time.Since(begin); took >= 50*brief/2 {
			t.Errorf("50 charges took %v, so they have waited for the node", took)
		}
		c.timed(t, 100*time.Millisecond, "refund", check{Limit: "tokens", Key: "outage", Cost: cost(50)})
		c.leave(entered)
		if r := c.run(command{Op: "release", Of: leased.ID}); r.Failure != "unavailable" {
			t.Errorf("a release got %+v", r)
		}

		resume() // no call follows, so a probe has to notice it
		awaitUsed(t, n, "tokens", d.key("outage"), 100)
		awaitFree(t, n, "one", d.key("outage"))
		awaitFree(t, n, "one", d.key("leased"))
		d.log.await(t, "a node responds again")
		if used := fixture.Peek(t, n, "quota", d.key("stranger")).Used; used != 0 {
			t.Error("a check was sent while the breaker was open")
		}
	})
}

func TestUndeliveredUsageIsLogged(t *testing.T) {
	n := startNode(t)
	each(t, all, func(t *testing.T, d *driver) {
		w := startWire(t, d, n, "127.0.0.1:0")
		c := d.connectAt("allow", brief, w.addr)
		c.awaitNode(t)
		hold(t, &w.requests)
		c.call("charge", check{Limit: "tokens", Key: "hush", Cost: cost(7)})
		c.call("charge", check{Limit: "tokens", Key: "hush", Cost: cost(8)})
		c.run(command{Op: "close"})
		d.log.await(t, "a charge of 7 for tokens may not have been counted")
		d.log.await(t, "a charge of 8 for tokens was not counted")
		if strings.Contains(d.log.text(), "hush") {
			t.Error("the log has the key")
		}
	})
}

// Nodes that respond slowly keep the breaker closed. The calls that wait for a turn must end in time all the same, and lose nothing.
func TestSlowNode(t *testing.T) {
	n := startNode(t)
	each(t, all, func(t *testing.T, d *driver) {
		w := startWire(t, d, n, "127.0.0.1:0")
		c := d.connectAt("allow", 2*brief, w.addr)
		c.awaitNode(t)
		w.delay.Store(int64(brief / 2))
		replies := together(500, func(int) reply { // they would take 16 s
			return c.timed(t, 2*brief+500*time.Millisecond, "charge", check{Limit: "tokens", Key: "slow", Cost: cost(1)})
		})
		if _, degraded := count(t, replies); degraded == len(replies) {
			t.Error("no call has got its response")
		}
		w.delay.Store(0)
		awaitUsed(t, n, "tokens", d.key("slow"), 500)
	})
}

// Failover is no use if all nodes are slower than a quarter of the timeout. It would leave each take of a quota in doubt.
func TestAllNodesAreSlow(t *testing.T) {
	n := startNode(t)
	each(t, all, func(t *testing.T, d *driver) {
		wires := []*wire{startWire(t, d, n, "127.0.0.1:0"), startWire(t, d, n, "127.0.0.1:0")}
		c := d.connectAt("deny", 2*brief, wires[0].addr, wires[1].addr)
		c.awaitNode(t)
		for _, w := range wires {
			w.delay.Store(int64(1100 * time.Millisecond))
		}
		if r := c.decided(t, "check", check{Limit: "tokens", Key: "all-slow"}); !r.Allowed {
			t.Errorf("%+v", r)
		}
	})
}

func TestEachAddressIsANode(t *testing.T) {
	resolveInProcess(t)
	// Finding a port opens it for a moment, and a driver that is being forked would keep it open. So that comes first.
	firstPort := harness.FreePorts(t, len(all))
	n := startNode(t)
	each(t, all, func(t *testing.T, d *driver) {
		port := fmt.Sprint(firstPort + slices.Index(all, d.name))
		var wires []*wire
		for _, ip := range severalAddresses {
			wires = append(wires, startWire(t, d, n, net.JoinHostPort(ip, port)))
		}
		for _, stalled := range [][]*wire{wires[:1], wires[1:]} {
			c := d.connectAt("raise", 2*brief, net.JoinHostPort(severalNodes, port))
			c.awaitNode(t)
			var resumes []func()
			for _, w := range stalled {
				resumes = append(resumes, hold(t, &w.requests))
			}
			for i := range 6 {
				if r := c.call("check", check{Limit: "rps", Key: fmt.Sprint("name-", i), Cost: cost(0)}); r.Failure != "" {
					t.Errorf("with %d of 3 addresses stalled: %+v", len(stalled), r)
				}
			}
			for _, resume := range resumes {
				resume()
			}
		}
	})
}

// The node reads the checks only after its stall, when the application has refused their requests.
func TestRefusedChecksDoNotCount(t *testing.T) {
	each(t, all, func(t *testing.T, d *driver) {
		n := startNode(t)
		clients := []client{d.connect("deny", brief, n), d.connect("raise", brief, n)}
		for _, c := range clients {
			c.awaitNode(t)
		}
		n.Stop()
		for _, r := range together(60, func(i int) reply {
			return clients[i%2].call("check", check{Limits: []string{"locking", "tokens"}, Key: "refused"})
		}) {
			if r.Allowed {
				t.Errorf("%+v during the stall", r)
			}
		}
		// Node.js closes the sockets at the end of the turn of its event loop in which the calls have returned.
		d.connect("deny", brief, n) // takes another turn, and sends nothing
		n.Continue()
		for _, c := range clients {
			c.awaitNode(t)
		}
		// 30 takes of one client would have begun the lockout.
		if r := clients[0].decided(t, "check", check{Limits: []string{"locking", "tokens"}, Key: "refused"}); !r.Allowed || r.Results[1].Used != 1 {
			t.Errorf("after the stall: %+v, expected it to be the first check that counts", r)
		}
	})
}

// The node has applied the checks in time, and only its responses are late.
func TestLateTakesAreRefunded(t *testing.T) {
	n := startNode(t)
	each(t, all, func(t *testing.T, d *driver) {
		w := startWire(t, d, n, "127.0.0.1:0")
		c := d.connectAt("deny", 2*brief, w.addr)
		c.awaitNode(t)
		take := check{Limits: []string{"tokens", "monthly", "window", "slots"}, Costs: []int64{10, 5, 1, 1}, Key: "late", AnchorDay: billingDay()}
		c.decided(t, "check", take)
		resume := hold(t, &w.responses)
		if allowed, _ := count(t, together(3, func(int) reply { return c.call("check", take) })); allowed != 0 {
			t.Errorf("%d were allowed without a response", allowed)
		}
		awaitUsed(t, n, "tokens", d.key("late"), 40)
		time.AfterFunc(100*time.Millisecond, resume)
		c.run(command{Op: "close"}) // which waits for them
		for i, limit := range take.Limits {
			awaitUsed(t, n, limit, d.key("late"), take.Costs[i])
		}
	})
}

func TestCAFromTheEnvironment(t *testing.T) {
	cert, key, ca := certs.New(t).Issue(t, t.TempDir(), "node")
	_, _, otherCA := certs.New(t).Issue(t, t.TempDir(), "other")
	n := harness.New(t, harness.Config{Nodes: 1, Limits: limits, Flags: []string{"--tls-cert", cert, "--tls-key", key}}).Nodes()[0]
	n.Start()
	wait.For(t, harness.Slow, "the node to be ready", func() bool { return strings.Contains(n.Log(), "msg=ready") })
	for file, failure := range map[string]string{ca: "", otherCA: "unavailable"} {
		t.Setenv("TOKENRING_CA", file)
		each(t, all, func(t *testing.T, d *driver) {
			url := strings.Replace(d.urls(n)[0], "http:", "https:", 1)
			c := d.connectWith(command{URLs: []string{url}, Policy: "raise", TimeoutMS: patient.Milliseconds()})
			for range 3 { // the later ones reuse the connection
				if r := c.call("check", check{Limit: "twenty", Key: "tls"}); r.Failure != failure {
					t.Errorf("%+v, expected the failure %q", r, failure)
				}
			}
		})
	}
	pem, err := os.ReadFile(ca)
	dir := t.TempDir()
	empty, cut := filepath.Join(dir, "empty.crt"), filepath.Join(dir, "cut.crt")
	if err := errors.Join(err, os.WriteFile(empty, nil, 0o600), os.WriteFile(cut, pem[:len(pem)/2], 0o600)); err != nil {
		t.Fatal(err)
	}
	for _, file := range []string{key, empty, cut, filepath.Join(dir, "missing.crt")} {
		t.Setenv("TOKENRING_CA", file)
		each(t, all, func(t *testing.T, d *driver) {
			url := strings.Replace(d.urls(n)[0], "http:", "https:", 1)
			if r := d.do(command{Op: "new", ID: lastID.Add(1), URLs: []string{url}, Policy: "allow", TimeoutMS: 1000}); !strings.Contains(r.Failure, "TOKENRING_CA") {
				t.Errorf("%s has no certificate: %+v", file, r)
			}
		})
	}
}
