//go:build linux

package clients

import (
	"bytes"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/wait"
)

// This file tests waits for several limits, and pauses, in the clients that use HTTP. Times have only lower bounds.

const vendorLimits = `limits:
  - {name: tokens, rate: 1000/s, burst: 100, max_wait: 1m, max_pause: 1h}
  - {name: requests, rate: 20/s, burst: 1, max_wait: 1m, colocate_with: tokens}
  - {name: hourly, rate: 1/h, burst: 5, max_wait: 1m, max_pause: 1h, colocate_with: tokens}
  - {name: crowded, rate: 200/s, burst: 100, max_wait: 20ms, colocate_with: tokens}
  - {name: roomy, rate: 1000/s, max_wait: 1m, max_pause: 1h, colocate_with: tokens}
  - {name: apart, rate: 1000/s, max_wait: 1m}
  - {name: trial, rate: 1000/s, max_wait: 1m, max_pause: 1h, shadow: true}
`

func (c client) pause(of check, length time.Duration) reply {
	of.Key = c.key(of.Key)
	return c.run(command{Op: "pause", Check: of, PauseMS: length.Milliseconds()})
}

// joint returns a check of one request and some tokens.
func joint(key string, tokens int64) check {
	return check{Limits: []string{"requests", "tokens"}, Costs: []int64{1, tokens}, Key: key}
}

// waitTogether runs n waits at once, and expects that all are allowed, and that the last one does not start before a time.
func (c client) waitTogether(t *testing.T, n int, w check, earliest time.Time) (degraded int) {
	t.Helper()
	allowed, degraded := count(t, together(n, func(int) reply { return c.call("wait", w) }))
	if early := time.Until(earliest); allowed != n || early > 5*time.Millisecond {
		t.Errorf("%+v: %d of %d were allowed, and the last one %v early", w, allowed, n, early)
	}
	return degraded
}

func TestVendorLimits(t *testing.T) {
	n := harness.Start(t, harness.Config{Nodes: 1, Limits: vendorLimits}).Nodes()[0]
	scenarios := map[string]scenario{
		"one wait": oneWait, "refused waits": refusedWaits, "large call": largeCall, "waits in an outage": waitsInAnOutage,
		"one pause": onePause, "failed pauses": failedPauses, "pause in an outage": pauseInAnOutage, "reserved before a pause": reservedBeforeAPause,
		"pause in shadow mode": pauseInShadowMode, "stalled peek": stalledPeek,
	}
	each(t, overHTTP, func(t *testing.T, d *driver) {
		var running sync.WaitGroup
		for name, run := range scenarios {
			running.Go(func() { t.Run(name, func(t *testing.T) { run(t, d.connect("allow", patient, n), n) }) })
		}
		running.Wait()
	})
}

func oneWait(t *testing.T, c client, _ *harness.Node) {
	c.waitTogether(t, 5, joint("by requests", 1), time.Now().Add(200*time.Millisecond))
	c.waitTogether(t, 5, joint("by tokens", 100), time.Now().Add(400*time.Millisecond))
}

func refusedWaits(t *testing.T, c client, n *harness.Node) {
	both := []string{"tokens", "hourly"}
	c.call("check", check{Limit: "hourly", Key: "refused", Cost: cost(4)})
	for _, w := range []struct {
		check          check
		failure, limit string
		never          bool
	}{
		{check{Limits: both, Costs: []int64{101, 1}}, "limited", "tokens", true},
		{check{Limits: both, Costs: []int64{100, 6}}, "limited", "hourly", true},
		{check{Limits: both, Costs: []int64{1, 2}, MaxWaitMS: 60_000}, "limited", "hourly", false},
		{check{Limits: both, Costs: []int64{0, 0}}, "invalid_argument", "", false},
		{check{Limits: []string{"apart", "hourly"}}, "invalid_argument", "", false}, // not colocated
	} {
		w.check.Key = "refused"
		if r := c.call("wait", w.check); r.Failure != w.failure || r.Limit != w.limit || (r.RetryAfterMS == -1) != w.never {
			t.Errorf("%+v: %+v", w, r)
		}
	}
	if a := fixture.Peek(t, n, "hourly", c.key("refused")); a.Remaining != 1 {
		t.Errorf("waits that failed have left %d tokens, expected 1", a.Remaining)
	}
}

// Small calls keep the queue longer than max_wait. They name the limits in the other order.
func largeCall(t *testing.T, c client, _ *harness.Node) {
	const workers, mostSmall = 4, 100
	var small atomic.Int64
	var served atomic.Bool
	var running sync.WaitGroup
	for range workers {
		running.Go(func() {
			for !served.Load() && small.Add(1) < mostSmall {
				c.call("wait", check{Limits: []string{"roomy", "crowded"}, Costs: []int64{1, 20}, Key: "large"})
			}
		})
	}
	wait.For(t, harness.Slow, "small calls to use up the burst", func() bool { return small.Load() > 2*workers })
	r := c.call("wait", check{Limits: []string{"crowded", "roomy"}, Costs: []int64{100, 1}, Key: "large"})
	served.Store(true)
	if running.Wait(); !r.Allowed || small.Load() >= mostSmall {
		t.Errorf("%+v after %d small calls, expected it before they end", r, small.Load())
	}
}

func waitsInAnOutage(t *testing.T, c client, n *harness.Node) {
	b := startBalancer(t, n)
	c = b.connect(c.driver, "allow", 1)
	for _, key := range []string{"outage by requests", "outage by tokens"} {
		c.call("wait", joint(key, 1))
	}
	b.down.Store(true)
	degraded := c.waitTogether(t, 5, joint("outage by requests", 1), time.Now().Add(200*time.Millisecond))
	degraded += c.waitTogether(t, 5, joint("outage by tokens", 100), time.Now().Add(400*time.Millisecond))
	if degraded != 10 {
		t.Errorf("%d of 10 waits were degraded", degraded)
	}
	hasty := joint("outage by requests", 1)
	hasty.MaxWaitMS = 900 // a rate that is unknown allows one call per second
	if allowed, _ := count(t, together(3, func(int) reply { return c.call("wait", hasty) })); allowed != 3 {
		t.Errorf("%d of 3 were allowed, expected the pace of both rates", allowed)
	}
	if r := c.call("wait", joint("outage by tokens", 101)); r.Failure != "limited" || r.Limit != "tokens" || r.RetryAfterMS != -1 {
		t.Errorf("a cost above the burst: %+v", r)
	}
}

func onePause(t *testing.T, c client, n *harness.Node) {
	both := check{Limits: []string{"requests", "hourly"}, Key: "paused"}
	for _, r := range []reply{c.pause(both, 2*time.Hour), c.pause(both, time.Second), c.pause(both, 0)} {
		if left := time.Duration(r.PausedForMS) * time.Millisecond; r.Failure != "" || left > time.Hour || left < 50*time.Minute {
			t.Errorf("%+v, expected the longest pause, capped by max_pause", r)
		}
	}
	both.MaxWaitMS = 60_000
	if r := c.call("wait", both); r.Failure != "limited" || r.Limit != "hourly" || r.PausedForMS == 0 || r.Locked {
		t.Errorf("a wait that is shorter than the pause: %+v", r)
	}
	n.Command("key", "reset", "hourly", c.key("paused"))
	if r := c.call("wait", both); !r.Allowed || r.PausedForMS != 0 {
		t.Errorf("after a reset: %+v", r)
	}

	begin := time.Now()
	c.pause(check{Limit: "tokens", Key: "resumed"}, 300*time.Millisecond)
	c.waitTogether(t, 4, joint("resumed", 100), begin.Add(699*time.Millisecond)) // the rate resumes with one token
}

func failedPauses(t *testing.T, c client, n *harness.Node) {
	if r := c.pause(check{Limit: "requests", Key: "failed"}, time.Hour); r.Failure != "invalid_argument" {
		t.Errorf("a limit without max_pause: %+v", r)
	}
	b, loss, one := startBalancer(t, n), losses["502"], check{Limit: "hourly", Key: "failed"}
	b.lose.Store(&loss)
	if r := b.connect(c.driver, "raise", 2).pause(one, time.Hour); r.Failure != "" || r.PausedForMS == 0 || b.lose.Load() != nil {
		t.Errorf("a pause whose response was lost: %+v, expected a repeat", r)
	}
	b.lose.Store(new(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_, _ = io.WriteString(w, `{"allowed":true,"degraded":true}`)
	})))
	holder := b.connect(c.driver, "raise", 1)
	holder.pause(one, time.Hour)
	n.Command("key", "reset", "hourly", c.key("failed"))
	if r := holder.call("check", one); r.Allowed || r.PausedForMS == 0 {
		t.Errorf("after a degraded pause that the owner does not have: %+v", r)
	}
	b.down.Store(true)
	if r := b.connect(c.driver, "raise", 1).pause(one, time.Hour); r.Failure != "in doubt" {
		t.Errorf("a balancer without nodes: %+v", r)
	}
	b.Close()
	if r := b.connect(c.driver, "raise", 1).pause(one, time.Hour); r.Failure != "unavailable" {
		t.Errorf("no node: %+v", r)
	}
}

func pauseInAnOutage(t *testing.T, c client, n *harness.Node) {
	b := startBalancer(t, n)
	c = b.connect(c.driver, "allow", 1)
	long, lifted, short := check{Limit: "tokens", Key: "long"}, check{Limit: "tokens", Key: "lifted"}, check{Limit: "tokens", Key: "short"}
	c.pause(long, time.Hour)
	c.pause(lifted, time.Hour)
	n.Command("key", "reset", "tokens", c.key("lifted"))
	c.call("check", lifted)
	c.call("wait", short)
	begin := time.Now()
	c.pause(short, 500*time.Millisecond)
	b.down.Store(true)
	short.Cost = cost(100)
	c.waitTogether(t, 3, short, begin.Add(799*time.Millisecond))
	long.Plan = "any"
	if r := c.call("check", long); r.Allowed || !r.Degraded || r.PausedForMS == 0 || r.RetryAfterMS != r.PausedForMS {
		t.Errorf("a key that is paused: %+v", r)
	}
	if r := c.call("check", lifted); !r.Allowed || !r.Degraded {
		t.Errorf("a key whose pause has ended: %+v", r)
	}
}

// A proxy holds the response with the reservation until the client has paused the key.
func reservedBeforeAPause(t *testing.T, c client, n *harness.Node) {
	var reserved atomic.Bool
	paused := make(chan struct{})
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: n.HTTP})
	proxy.ModifyResponse = func(r *http.Response) error {
		if r.Request.Method == http.MethodPost && !reserved.Swap(true) {
			<-paused
		}
		return nil
	}
	server := httptest.NewServer(proxy)
	defer server.Close()
	resume := sync.OnceFunc(func() { close(paused) })
	defer resume()
	c = c.connectWith(command{URLs: []string{server.URL}, Policy: "allow", TimeoutMS: patient.Milliseconds()})

	both, sleeper := joint("reserved", 1), make(chan reply, 1)
	both.MaxWaitMS = 600_000
	go func() { sleeper <- c.call("wait", both) }()
	wait.For(t, harness.Slow, "the reservation", reserved.Load)
	c.pause(check{Limit: "tokens", Key: both.Key}, time.Hour)
	resume()
	if r := <-sleeper; r.Failure != "limited" || r.PausedForMS == 0 {
		t.Errorf("%+v, expected it to reserve again, and to find a pause that is longer than its timeout", r)
	}
}

// A proxy adds a sleep to the node's reservation, and holds the peek that follows until the wait has returned.
func stalledPeek(t *testing.T, c client, n *harness.Node) {
	var checks atomic.Int64
	var stalled atomic.Bool
	returned := make(chan struct{})
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: n.HTTP})
	proxy.ModifyResponse = func(r *http.Response) error {
		if r.Request.Method != http.MethodPost {
			return nil
		}
		if checks.Add(1) > 2 {
			stalled.Store(true)
			<-returned
			return nil
		}
		defer r.Body.Close()
		body, err := io.ReadAll(r.Body)
		body = bytes.Replace(body, []byte("{"), []byte(`{"wait_ms":300,`), 1)
		r.Body = io.NopCloser(bytes.NewReader(body))
		r.Header.Set("Content-Length", strconv.Itoa(len(body)))
		return err
	}
	server := httptest.NewServer(proxy)
	defer server.Close()
	defer close(returned)
	c = c.connectWith(command{URLs: []string{server.URL}, Policy: "raise", TimeoutMS: time.Hour.Milliseconds()})

	if r := c.call("wait", check{Limit: "requests", Key: "no max_pause"}); !r.Allowed || checks.Load() != 1 {
		t.Fatalf("%+v after %d checks, expected no peek", r, checks.Load())
	}
	c.waitTogether(t, 1, joint("stalled", 1), time.Now().Add(300*time.Millisecond))
	wait.For(t, harness.Slow, "the peek", stalled.Load)
}

func pauseInShadowMode(t *testing.T, c client, n *harness.Node) {
	one := check{Limit: "trial", Key: "shadow"}
	c.pause(one, 50*time.Second)
	if r := c.call("wait", one); !r.Allowed {
		t.Errorf("%+v", r)
	}
	if a, err := n.Check(t.Context(), check{Limit: "trial", Key: c.key("shadow")}); err != nil || !a.ShadowDenied {
		t.Errorf("%+v, %v, expected the wait to have returned during the pause", a, err)
	}
}
