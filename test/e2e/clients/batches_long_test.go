//go:build linux && long

package clients

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/released"
	"github.com/tokenring/tokenring/test/support/wait"
)

var batching = []string{"asyncio", "nodejs"}

// splitBatches returns a client behind a load balancer that gives lone checks and empty batches to one node, and batches to another.
func splitBatches(t *testing.T, d *driver, lone, batched *harness.Node) (c client, batches *atomic.Int64) {
	batches = new(atomic.Int64)
	server := httptest.NewServer(&httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) {
		target := lone
		if r.In.URL.Path == "/v1/checks" && r.In.ContentLength > int64(len(`{"checks":[]}`)) {
			batches.Add(1)
			target = batched
		}
		r.SetURL(&url.URL{Scheme: "http", Host: target.HTTP})
	}})
	t.Cleanup(server.Close)
	return d.connectAt("raise", patient, server.Listener.Addr().String()), batches
}

// wantOwnVerdicts sends parallel checks of several kinds, in rounds until some have shared a request.
func wantOwnVerdicts(t *testing.T, c client, batches *atomic.Int64) {
	wait.For(t, harness.Slow, "a batch", func() bool {
		key := fmt.Sprint("batch-", lastID.Add(1))
		kinds := []check{{Limit: "twenty", Key: key}, {Limit: "missing", Key: key}, {Limit: "twenty", Key: key, Cost: cost(1 << 50)}}
		verdicts := map[string]int{}
		for i, r := range together(300, func(i int) reply { return c.call("check", kinds[i%3]) }) {
			verdicts[fmt.Sprint(i%3, r.Allowed, r.Failure)]++
		}
		if want := "map[0 false:80 0 true:20 1 falseunknown_limit:100 2 falseinvalid_argument:100]"; fmt.Sprint(verdicts) != want {
			t.Errorf("got %v, expected %s", verdicts, want)
		}
		return batches.Load() > 0
	})
}

func TestEachCheckOfABatchHasItsOwnVerdict(t *testing.T) {
	n := startNode(t)
	each(t, batching, func(t *testing.T, d *driver) {
		c, batches := splitBatches(t, d, n, n)
		wantOwnVerdicts(t, c, batches)
	})
}

// An older node must take nothing from a batch, since it would ignore the preferences.
func TestBatchMeetsAnOlderNode(t *testing.T) {
	n := startNode(t)
	for _, commit := range released.Commits(t) {
		cluster := harness.New(t, harness.Config{Nodes: 1, Limits: "limits: [{name: twenty, rate: 1/h, burst: 20}]"})
		cluster.StartAllAs(harness.Released(t, commit))
		cluster.WaitReady()
		each(t, batching, func(t *testing.T, d *driver) {
			c, batches := splitBatches(t, d, n, cluster.Nodes()[0])
			wantOwnVerdicts(t, c, batches)
		})
	}
}

// The gateway also sends an informational response.
func TestGatewayThatLosesBatches(t *testing.T) {
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: startNode(t).HTTP})
	each(t, batching, func(t *testing.T, d *driver) {
		for name, lose := range losses {
			var batches atomic.Int64
			gateway := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if r.URL.Path == "/v1/checks" {
					batches.Add(1)
					lose(w, r)
					return
				}
				w.WriteHeader(http.StatusEarlyHints)
				proxy.ServeHTTP(w, r)
			}))
			defer gateway.Close()
			flood := func(c client) (allowed int, batched bool) {
				allowed, _ = count(t, together(100, func(int) reply { return c.call("check", check{Limit: "large", Key: "k"}) }))
				return allowed, batches.Swap(0) > 0
			}
			if _, batched := flood(d.connectAt("deny", 999*time.Millisecond, gateway.Listener.Addr().String())); batched {
				t.Error("a client with a short timeout has sent a batch")
			}
			c := d.connectAt("deny", patient, gateway.Listener.Addr().String())
			wait.For(t, harness.Slow, "a batch", func() bool {
				allowed, batched := flood(c)
				if allowed != 100 {
					t.Errorf("%s: %d of 100 were allowed while the client tried a batch", name, allowed)
				}
				return batched
			})
			if allowed, batched := flood(c); allowed != 100 || batched {
				t.Errorf("%s: after a lost batch, %d of 100 were allowed, and batches were sent: %t", name, allowed, batched)
			}
		}
	})
}

func TestLateBatchesAreNotBilled(t *testing.T) {
	for _, name := range batching {
		for _, late := range []string{"request", "response"} {
			t.Run(name+"/"+late, func(t *testing.T) {
				n, d := startNode(t), startDriver(t, name)
				w := startWire(t, d, n, "127.0.0.1:0")
				c := d.connectAt("deny", brief, w.addr)
				c.awaitNode(t)
				together(30, func(int) reply { return c.call("check", check{Limit: "large", Key: "k"}) }) // the client then tries an empty batch
				c.awaitNode(t)
				resume := n.Continue
				if late == "request" {
					n.Stop()
				} else {
					resume = hold(t, &w.responses)
				}
				billed := check{Limits: []string{"slots", "tokens"}, Key: "late"}
				if allowed, _ := count(t, together(30, func(int) reply { return c.call("check", billed) })); allowed != 0 {
					t.Errorf("%d checks were allowed without a response", allowed)
				}
				if late == "response" {
					awaitUsed(t, n, "tokens", d.key("late"), 30)
				}
				resume()
				c.awaitNode(t)
				awaitUsed(t, n, "tokens", d.key("late"), 0)
				awaitFree(t, n, "slots", d.key("late"))
			})
		}
	}
}

// The node that is killed does not own the key, so the only doubt is about the checks that were in flight there.
func TestParallelCallersThroughAKill(t *testing.T) {
	for _, name := range batching {
		t.Run(name, func(t *testing.T) {
			cluster := harness.Start(t, harness.Config{Nodes: 2, Limits: "limits: [{name: api, quota: 1000000/month}]"})
			cluster.WaitSettled(true)
			c := startDriver(t, name).connect("raise", patient, cluster.Nodes()...)
			owner, victim := cluster.Nodes()[0], cluster.Nodes()[1]
			if fixture.Peek(t, owner, "api", c.key("k")).Node != owner.ID {
				owner, victim = victim, owner
			}
			var served, inDoubt atomic.Int64
			together(64, func(caller int) bool {
				for i := range 30 {
					if caller == 0 && i == 10 {
						victim.Kill()
					}
					switch r := c.call("check", check{Limit: "api", Key: "k"}); {
					case r.Allowed:
						served.Add(1)
					case r.Failure == "in doubt":
						inDoubt.Add(1)
					default:
						t.Errorf("%+v", r)
					}
				}
				return true
			})
			used := fixture.Peek(t, owner, "api", c.key("k")).Used
			t.Logf("%d served, %d in doubt, %d billed", served.Load(), inDoubt.Load(), used)
			if used < served.Load() || used > served.Load()+inDoubt.Load() {
				t.Error("expected each check to count at most once, and each served one to count")
			}
		})
	}
}

func TestBatchIgnoresPreferWithoutItsQuery(t *testing.T) {
	n := startNode(t)
	const body = `{"checks":[{"limit":"twenty","key":"k","cost":0}]}`
	var responses []string
	for _, prefer := range []string{"", "details, inline-headers"} {
		reply, err := harness.Do(t.Context(), http.MethodPost, "http://"+n.HTTP+"/v1/checks", []byte(body), http.Header{"Prefer": {prefer}})
		must(t, err)
		responses = append(responses, string(reply.Body))
	}
	if responses[0] != responses[1] {
		t.Errorf("the responses differ: %q", responses)
	}
}
