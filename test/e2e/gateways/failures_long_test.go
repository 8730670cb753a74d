//go:build linux && long

package gateways

import (
	"fmt"
	"net"
	"net/http"
	"sync"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/wait"
)

// late is when a request has taken too long. The configurations say half a second, the
// servers' own defaults are 30 s and more, and the machine may be busy.
const late = 10 * time.Second

// Gateways that let requests through when no node answers, and others that refuse them, have
// clients that ask all the time while nodes are stopped and killed.
func TestFailures(t *testing.T) {
	cluster := harness.Start(t, harness.Config{Nodes: 3, Hasty: true, Limits: limits, Flags: trustGateways})
	nodes := cluster.Nodes()
	var watches []*watch
	for _, s := range servers {
		t.Run(s.program, func(t *testing.T) { s.need(t) }) // names what is skipped
		if s.path() == "" {
			continue
		}
		open, closed := s.start(t, addrs(cluster), s.limit("large")), s.start(t, addrs(cluster), s.limit("large"), s.closed)
		watches = append(watches, &watch{name: s.program, gateway: open}, &watch{name: s.program + ", closed", gateway: closed, closed: true})
	}
	for _, event := range []struct {
		name    string
		happen  func()
		decided bool // in the end
	}{
		{"nothing happens", func() {}, true},
		{"all nodes are stopped", func() { each(nodes, (*harness.Node).Stop) }, false},
		{"they go on", func() { each(nodes, (*harness.Node).Continue) }, true},
		{"one node is stopped", nodes[0].Stop, true},
		{"another one is killed", nodes[1].Kill, true},
		{"all are killed", func() { nodes[0].Kill(); nodes[2].Kill() }, false},
	} {
		observe(t, watches, event.name, event.happen, event.decided)
	}
}

func each(nodes []*harness.Node, do func(*harness.Node)) {
	for _, n := range nodes {
		do(n)
	}
}

// A watch is a client that asks one gateway without a pause, and what it has seen.
type watch struct {
	name    string
	gateway *gateway
	closed  bool

	mu        sync.Mutex // guards what follows
	row       int        // answers in a row that were all decided, or all not
	decided   bool       // those in the row
	undecided int
	longest   time.Duration
	settled   time.Duration // when the row began
}

// enough answers of one kind in a row are taken for the state that lasts.
const enough = 50

// observe runs the clients while something happens, until all of them see what is expected.
func observe(t *testing.T, watches []*watch, name string, happen func(), decided bool) {
	t.Helper()
	for _, w := range watches {
		w.row, w.undecided, w.longest = 0, 0, 0
	}
	var clients sync.WaitGroup
	stop := make(chan struct{})
	happen()
	began := time.Now()
	for _, w := range watches {
		clients.Go(func() { w.run(t, began, stop) })
	}
	err := wait.Until(harness.Slow, func() bool {
		for _, w := range watches {
			if !w.sees(decided) {
				return false
			}
		}
		return true
	})
	close(stop)
	clients.Wait()
	if err != nil {
		t.Errorf("%s: after %v not all requests are what they should be", name, harness.Slow)
	}
	for _, w := range watches {
		t.Logf("%s: %-15s settled after %3d ms, longest request %3d ms, %d undecided", name, w.name,
			w.settled.Milliseconds(), w.longest.Milliseconds(), w.undecided)
		if w.longest > late {
			t.Errorf("%s: a request to %s took %v", name, w.name, w.longest)
		}
	}
}

func (w *watch) sees(decided bool) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.row >= enough && w.decided == decided
}

func (w *watch) run(t *testing.T, began time.Time, stop chan struct{}) {
	c := newClient(t, "127.0.0.2")
	pace := time.NewTicker(5 * time.Millisecond)
	defer pace.Stop()
	for {
		select {
		case <-stop:
			return
		case <-pace.C:
		}
		sent := time.Now()
		got := c.get(w.gateway.url("/"))
		w.add(sent.Sub(began), time.Since(sent), got.Header.Get("X-RateLimit-Limit") != "")
		if err := w.wrong(got); err != nil {
			t.Error(err)
		}
	}
}

// wrong says what is wrong with an answer, whatever happens to the nodes.
func (w *watch) wrong(got harness.Reply) error {
	passed := got.Header.Get("X-Application") != ""
	refused := w.closed && !passed && got.Status >= http.StatusBadGateway && got.Status <= http.StatusGatewayTimeout
	if (!passed || got.Status != http.StatusOK) && !refused {
		return fmt.Errorf("%s answered %d %v", w.name, got.Status, got.Header)
	}
	if decided := got.Header.Get("X-RateLimit-Limit") != ""; w.closed && passed && !decided && got.Header.Get("X-RateLimit-Degraded") == "" {
		return fmt.Errorf("%s let a request through that no node has decided", w.name)
	}
	return nil
}

func (w *watch) add(at, took time.Duration, decided bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if decided != w.decided || w.row == 0 {
		w.row, w.decided, w.settled = 0, decided, at
	}
	w.row++
	w.longest = max(w.longest, took)
	if !decided {
		w.undecided++
	}
}

// Requests that wait in a gateway's queue also fail open when the nodes go silent.
func TestQueuedRequestsFailOpen(t *testing.T) {
	const clients = 400
	patientWithItself := map[string]map[string]string{
		"haproxy": {"timeout = 6000": "timeout = 20000"},
	}
	node := harness.Start(t, harness.Config{Nodes: 1, Limits: denyingLimits, Flags: trustGateways}).Nodes()[0]
	for _, s := range servers[1:] {
		t.Run(s.program, func(t *testing.T) {
			g := s.start(t, []string{node.HTTP, node.HTTP, node.HTTP}, patientWithItself[s.program])
			conns, statuses := make([]*net.TCPConn, clients), map[int]int{}
			for i := range conns {
				conns[i] = g.dial(t)
			}
			node.Stop()
			defer node.Continue()
			plainWave.send(conns, statuses)
			if statuses[http.StatusOK] != clients {
				t.Errorf("the numbers of responses by status are %v, expected only 200", statuses)
			}
		})
	}
}

// A stalled node accepts connections, but does not finish their handshakes. Afterwards, these take longer than the connect
// timeouts without TLS, as in a burst. The gateways have the shipped timeouts.
func TestStalledNodeWithTLS(t *testing.T) {
	node, c := startTLSNode(t, commonNameCA(t)), newClient(t, "127.0.25.9")
	p := startSlowTap(t, node.HTTP, 120*time.Millisecond)
	node.Stop()
	gateways := map[string]*gateway{}
	for _, s := range servers {
		g := s.start(t, []string{p.addr, p.addr, p.addr}, s.tls(t, node.ca), s.limit("large"))
		gateways[s.program] = g
		sent := time.Now()
		got := c.get(g.url("/"))
		took := time.Since(sent)
		t.Logf("%s responded after %v", s.program, took)
		if got.Status != http.StatusOK || took > late {
			t.Errorf("%s responded with %d, expected it to fail open soon", s.program, got.Status)
		}
	}
	node.Continue()
	for program, g := range gateways {
		wait.For(t, harness.Slow, program+" to return to the node", func() bool { return isDecided(c.get(g.url("/"))) })
	}
}
