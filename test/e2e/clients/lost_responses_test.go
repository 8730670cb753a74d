//go:build linux

package clients

import (
	"bytes"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/internal/speed"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/long"
	"github.com/tokenring/tokenring/test/support/wait"
)

// A balancer passes requests to a node. It can lose the response to one that the node has applied, and swallows the checks of a key
// that ends with "lost".
type balancer struct {
	*httptest.Server
	lose          atomic.Pointer[http.HandlerFunc] // responds to the next request that is no probe or dry run
	down          atomic.Bool
	loseProbe     atomic.Bool // swallows the next probe
	refuseDelete  atomic.Bool
	conns, probes atomic.Int64
}

func startBalancer(t *testing.T, n *harness.Node) *balancer {
	b, proxy := new(balancer), httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: n.HTTP})
	b.Server = httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body) // the node refuses one that is cut
		r.Body = io.NopCloser(bytes.NewReader(body))
		if r.Method == http.MethodGet {
			b.probes.Add(1)
		}
		lostProbe := r.Method == http.MethodGet && b.loseProbe.Swap(false)
		if lostProbe || bytes.Contains(body, []byte(`lost"`)) {
			<-r.Context().Done()
			return
		}
		if r.Method == http.MethodDelete && b.refuseDelete.Load() {
			w.WriteHeader(http.StatusMethodNotAllowed)
			return
		}
		if b.down.Load() {
			http.Error(w, "no server", http.StatusServiceUnavailable)
			return
		}
		if r.Method != http.MethodGet && !bytes.Contains(body, []byte("dry_run")) {
			if lose := b.lose.Swap(nil); lose != nil {
				proxy.ServeHTTP(httptest.NewRecorder(), r)
				(*lose)(w, r)
				return
			}
		}
		proxy.ServeHTTP(w, r)
	}))
	b.Config.ConnState = func(_ net.Conn, s http.ConnState) {
		if s == http.StateNew {
			b.conns.Add(1)
		}
	}
	b.Start()
	t.Cleanup(b.Close)
	return b
}

func (b *balancer) connect(d *driver, policy string, copies int) client {
	return d.connectWith(command{URLs: []string{b.URL, b.URL + "/"}[:copies], Policy: policy, TimeoutMS: patient.Milliseconds()})
}

var losses = map[string]http.HandlerFunc{
	"closed": func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) },
	"502":    func(w http.ResponseWriter, _ *http.Request) { http.Error(w, "Bad Gateway", http.StatusBadGateway) },
	"cut": func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Length", "99")
		_, _ = io.WriteString(w, `{"allowed":tr`)
	},
}

func TestLostResponses(t *testing.T) {
	long.Only(t)
	n := harness.Start(t, harness.Config{Nodes: 1, Limits: limits}).Nodes()[0]
	each(t, overHTTP, func(t *testing.T, d *driver) {
		b := startBalancer(t, n)
		for name, loss := range losses {
			for copies := 1; copies <= 2; copies++ {
				c, key := b.connect(d, "raise", copies), name+string(rune('0'+copies))
				for _, step := range []struct {
					op      string
					check   check
					failure string
					limit   string
					left    int64
				}{
					{"check", check{Limit: "twenty"}, "", "twenty", 18}, // only a plain rate is repeated
					{"check", check{Limit: "quota"}, "in doubt", "quota", 19},
					{"check", check{Limit: "window"}, "in doubt", "window", 19},
					{"check", check{Limit: "locking"}, "in doubt", "locking", 19},
					{"check", check{Limits: []string{"twenty", "tokens"}}, "in doubt", "tokens", 999},
					{"charge", check{Limit: "twenty", Cost: cost(7)}, "in doubt", "twenty", 10},
					{"refund", check{Limit: "twenty", Cost: cost(2)}, "in doubt", "twenty", 12},
					{"check", check{Limit: "quota", Cost: cost(0)}, "", "quota", 19},
					{"check", check{Limit: "quota", Cost: cost(20)}, "", "quota", 19}, // the dry run is denied
				} {
					b.lose.Store(&loss)
					step.check.Key = key
					r := c.call(step.op, step.check)
					if left := peek(t, n, step.limit, d.key(key)).Remaining; r.Failure != step.failure || left != step.left {
						t.Errorf("%s, %d URLs: %+v failed with %q and left %d", name, copies, step, r.Failure, left)
					}
				}
				b.lose.Store(&loss)
				if r := c.call("check", check{Limit: "quota", Key: key, Cost: cost(19)}); r.Allowed || !r.Degraded {
					t.Errorf("%s: the lost take of the last tokens: %+v, expected a denial that is degraded", name, r)
				}
				entered := c.call("enter", check{Limit: "one", Key: key})
				b.lose.Store(&loss)
				c.leave(entered)
				awaitFree(t, n, "one", d.key(key))
			}
		}
		if strings.Contains(d.log.text(), "a slot") {
			t.Error("a release whose response was lost is logged as a failure")
		}
	})
}

func TestDegradedEstimates(t *testing.T) {
	n := harness.Start(t, harness.Config{Nodes: 1, Limits: limits}).Nodes()[0]
	each(t, overHTTP, func(t *testing.T, d *driver) {
		b, loss := startBalancer(t, n), losses["502"]
		c, take := b.connect(d, "allow", 1), check{Limit: "tokens", Key: "k", Cost: cost(100)}
		expect := func(what string, used int64) {
			t.Helper()
			if got := peek(t, n, "tokens", d.key("k")).Used; got != used {
				t.Errorf("%s: %d used, expected %d", what, got, used)
			}
		}
		b.lose.Store(&loss)
		c.settle(c.call("check", take), "tokens", 30)
		expect("an estimate in doubt is not refunded", 100)
		b.lose.Store(&loss)
		c.settle(c.call("check", take), "tokens", 130)
		expect("only its excess is charged", 230)
		d.log.await(t, "the usage of tokens may be wrong: 30 were used")

		addr := b.Listener.Addr().String()
		b.Close()
		c.call("check", take) // this one may still meet a connection that was just closed
		for range 2 {
			c.call("charge", take)
		}
		d.log.await(t, "charges and refunds are kept")
		unsent := c.call("check", take)
		c.settle(unsent, "tokens", 30) // it is kept too, so its repeat below must not count
		l, err := net.Listen("tcp", addr)
		must(t, err)
		defer l.Close()
		go func() { _ = http.Serve(l, b.Config.Handler) }()
		c.settle(unsent, "tokens", 30)
		c.run(command{Op: "close"})
		expect("the kept charges, and all that was used if the estimate was never sent", 460)
	})
}

// A wrong URL is logged and gets no traffic. Alone, it is a failure that leaves no doubt.
func TestWrongURLs(t *testing.T) {
	long.Only(t)
	n := harness.Start(t, harness.Config{Nodes: 1, Limits: limits}).Nodes()[0]
	unknownCA := httptest.NewUnstartedServer(http.NotFoundHandler())
	unknownCA.Config.ErrorLog = log.New(io.Discard, "", 0)
	unknownCA.StartTLS()
	defer unknownCA.Close()
	moved := httptest.NewServer(http.RedirectHandler("http://"+n.HTTP, http.StatusPermanentRedirect))
	defer moved.Close()
	each(t, overHTTP, func(t *testing.T, d *driver) {
		for _, wrong := range []string{"http://" + n.Admin, unknownCA.URL, strings.Replace(moved.URL, "http", "https", 1), moved.URL} {
			options, take := command{URLs: []string{wrong}, Policy: "raise", TimeoutMS: patient.Milliseconds()}, check{Limit: "quota", Key: wrong}
			if r := d.connectWith(options).call("check", take); r.Failure != "unavailable" {
				t.Errorf("%s: %+v", wrong, r)
			}
			options.URLs = append(options.URLs, "http://"+n.HTTP)
			c := d.connectWith(options)
			if allowed, _ := count(t, together(30, func(int) reply { return c.call("check", take) })); allowed != 20 {
				t.Errorf("beside %s: %d allowed, expected 20", wrong, allowed)
			}
			d.log.await(t, wrong+" is skipped")
		}
	})
}

func TestEndlessResponse(t *testing.T) {
	slow := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		for ; r.Context().Err() == nil; time.Sleep(10 * time.Millisecond) {
			_, _ = io.WriteString(w, " ")
			w.(http.Flusher).Flush()
		}
	}))
	defer slow.Close()
	each(t, overHTTP, func(t *testing.T, d *driver) {
		if r := d.connectWith(command{URLs: []string{slow.URL}, Policy: "deny", TimeoutMS: 300}).call("check", check{Limit: "a", Key: "k"}); !r.Degraded {
			t.Errorf("%+v, expected the failure policy", r)
		}
	})
}

func TestConnectionsAreReused(t *testing.T) {
	long.Only(t)
	n := harness.Start(t, harness.Config{Nodes: 1, Limits: limits}).Nodes()[0]
	each(t, overHTTP, func(t *testing.T, d *driver) {
		b := startBalancer(t, n)
		c := b.connect(d, "raise", 1)
		for range 50 {
			c.call("check", check{Limit: "twenty", Key: "k"})
			c.call("check", check{Limit: "apo", Key: "k"})
		}
		if conns := b.conns.Load(); conns > 5 {
			t.Errorf("100 calls have opened %d connections", conns)
		}
	})
}

// A node that has failed is used again, and a wait keeps the pace that it has learned while none responds.
func TestOutageAndReturn(t *testing.T) {
	long.Only(t)
	n := harness.Start(t, harness.Config{Nodes: 1, Limits: limits}).Nodes()[0]
	each(t, overHTTP, func(t *testing.T, d *driver) {
		a, b := startBalancer(t, n), startBalancer(t, n)
		c := d.connectWith(command{URLs: []string{a.URL, b.URL}, Policy: "allow", TimeoutMS: patient.Milliseconds()})
		c.call("wait", check{Limit: "paced", Key: "k"})
		a.down.Store(true)
		b.down.Store(true)
		begin := time.Now()
		_, degraded := count(t, together(11, func(int) reply { return c.call("wait", check{Limit: "paced", Key: "k", MaxWaitMS: 9000}) }))
		if took := time.Since(begin); degraded != 11 || took < 995*time.Millisecond {
			t.Errorf("%d of 11 waits were degraded, in %v: expected 100 ms between them", degraded, took)
		}
		speed.Within(t, "11 waits", time.Since(begin), 1500*time.Millisecond)

		a.down.Store(false)
		probes := b.probes.Load()
		wait.For(t, harness.Slow, "probes that fail", func() bool {
			return c.call("check", check{Limit: "twenty", Key: "k", Cost: cost(0)}).Allowed && b.probes.Load() >= probes+3
		})
		b.down.Store(false)
		var used atomic.Bool
		note := http.HandlerFunc(func(http.ResponseWriter, *http.Request) { used.Store(true) })
		b.lose.Store(&note)
		wait.For(t, harness.Slow, "the node to be used again", func() bool {
			return c.call("check", check{Limit: "twenty", Key: "k", Cost: cost(0)}).Allowed && used.Load()
		})
	})
}

// Such a node ignores the header Prefer.
func TestClientsBesideAnOldNode(t *testing.T) {
	long.Only(t)
	cluster := harness.New(t, harness.Config{Nodes: 1, Limits: limits})
	n := cluster.Nodes()[0]
	n.Program = harness.Released(t, "56d3547")
	n.Start()
	cluster.WaitReady()
	each(t, overHTTP, func(t *testing.T, d *driver) {
		b, loss := startBalancer(t, n), losses["502"]
		c := b.connect(d, "raise", 2)
		for _, run := range []scenario{plansAndCosts, dryRun, waiting, estimates, renewal} {
			run(t, c, n)
		}
		lenient, both := b.connect(d, "allow", 1), check{Limits: []string{"rps", "twenty"}, Key: "old"}
		paused, waited := lenient.pause(both, time.Minute), lenient.call("wait", both)
		if paused.Failure != "invalid_argument" || waited.Failure != "invalid_argument" || peek(t, n, "rps", d.key("old")).Remaining != 5 {
			t.Errorf("a pause: %+v, and a wait for two limits: %+v, expected refusals that take nothing", paused, waited)
		}
		b.lose.Store(&loss)
		if r := c.call("check", check{Limit: "quota", Key: "k"}); r.Failure != "in doubt" || peek(t, n, "quota", d.key("k")).Used != 1 {
			t.Errorf("a take whose response was lost: %+v, expected it to count once", r)
		}
	})
}
