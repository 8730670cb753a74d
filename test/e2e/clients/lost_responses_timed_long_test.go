//go:build linux && long

package clients

import (
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/internal/speed"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/wait"
)

func TestLostResponses(t *testing.T) {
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
					if left := fixture.Peek(t, n, step.limit, d.key(key)).Remaining; r.Failure != step.failure || left != step.left {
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

// A wrong URL is logged and gets no traffic. Alone, it is a failure that leaves no doubt.
func TestWrongURLs(t *testing.T) {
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

func TestConnectionsAreReused(t *testing.T) {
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
