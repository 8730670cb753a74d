package client

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"net"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tokenring/tokenring/test/support/memnet"
	"github.com/tokenring/tokenring/test/support/wait"
)

// allow fails the test unless the named node answers.
func allow(t *testing.T, c *Client, node string) {
	t.Helper()
	if a, err := c.Allow(t.Context(), "api", "k"); err != nil || a.Node != node {
		t.Errorf("%+v, %v, want an answer of node %q", a, err, node)
	}
}

// within fails the test if do takes longer than the limit.
func within(t *testing.T, limit time.Duration, do func()) {
	t.Helper()
	begin := time.Now()
	do()
	if took := time.Since(begin); took > limit {
		t.Errorf("took %v, want at most %v", took, limit)
	}
}

// awaitUse asks until the named node answers.
func awaitUse(t *testing.T, c *Client, node string) {
	t.Helper()
	wait.For(t, 30*time.Second, "node "+node+" to be used", func() bool {
		a, err := c.Allow(t.Context(), "api", "k")
		return err == nil && a.Node == node
	})
}

// serveSilence accepts connections and sends nothing. It returns the address.
func serveSilence(t *testing.T, l net.Listener) string {
	t.Cleanup(func() { l.Close() })
	go func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			defer c.Close()
		}
	}()
	return l.Addr().String()
}

// When a node dies, callers that wait for its answer get that of another node.
func TestNodeDies(t *testing.T) {
	first := &fakeNode{name: "a"}
	addrA, stopA := serve(t, listen(t, "127.0.0.1:0"), first)
	addrB, _ := serve(t, listen(t, "127.0.0.1:0"), &fakeNode{name: "b"})
	c := start(t, patient(addrA, addrB))
	awaitUse(t, c, "a")
	awaitUse(t, c, "b")
	resume := first.stall()
	before := first.messages.Load()
	var waiting sync.WaitGroup
	for range 20 {
		waiting.Go(func() { allow(t, c, "b") })
	}
	wait.For(t, 30*time.Second, "the first node to be asked", func() bool { return first.messages.Load() > before })
	within(t, 10*time.Second, func() { // a call that goes on waiting for the dead node would take 15 s
		stopA()
		waiting.Wait()
	})
	resume()
	for range 20 {
		allow(t, c, "b")
	}
}

// A node that stops for a while costs a few calls a part of their time, and the others nothing. It is used
// again when it goes on.
func TestNodeIsStopped(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		first := &fakeNode{name: "a"}
		c := startPair(t, first, &fakeNode{name: "b"}, Config{Timeout: 4 * time.Second, OnFailure: Fail})
		awaitUse(t, c, "a")
		awaitUse(t, c, "b")
		resume := first.stall()
		within(t, 10*time.Second, func() { // a second for each call in the turn of that node would take 50 s
			for range 100 {
				allow(t, c, "b")
			}
		})
		resume()
		awaitUse(t, c, "a")
	})
}

// A node that accepts connections and sends nothing does not even delay the first call. A node that starts
// later is used as soon as it listens.
func TestNodeIsNotThereYet(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := new(memnet.Network)
		silent := serveSilence(t, network.Listen(2))
		addr, _ := serve(t, network.Listen(3), &fakeNode{name: "a"})
		var c *Client
		within(t, 0, func() { // in the queue of the silent node, each call would wait for a second
			for range 10 {
				c = startOn(t, network, patient("127.0.0.1:1", silent, addr))
				allow(t, c, "a")
			}
		})
		serve(t, network.Listen(1), &fakeNode{name: "b"})
		awaitUse(t, c, "b")
	})
}

// If there is only one address and its node restarts, the node is asked again.
func TestOnlyNodeRestarts(t *testing.T) {
	n := &fakeNode{name: "a"}
	addr, _ := serve(t, listen(t, "127.0.0.1:0"), n)
	c := start(t, patient(addr))
	for range 5 {
		n.restarts.Store(1)
		allow(t, c, "a")
	}
}

// If tokens may have been put back already, no other node is asked to put them back again.
func TestRefundIsSentOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		first := &fakeNode{name: "a"}
		c := startPair(t, first, &fakeNode{name: "b"}, Config{Timeout: time.Second})
		awaitUse(t, c, "a")
		awaitUse(t, c, "b")
		defer first.stall()()
		wait.For(t, 30*time.Second, "a refund without an answer", func() bool {
			a, err := c.Check(t.Context(), Check{Cost: -1})
			return err == nil && a.Degraded
		})
	})
}

func TestOnFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := new(memnet.Network)
		silent, closed := serveSilence(t, network.Listen(2)), "127.0.0.1:1"
		stopped := &fakeNode{}
		defer stopped.stall()()
		up, _ := serve(t, network.Listen(3), stopped)
		for _, test := range []struct {
			policy Policy
			want   Answer
			err    []string
		}{
			{Allow, Answer{Allowed: true, Limit: "api", Key: "k", Degraded: true}, nil},
			{Deny, Answer{Limit: "api", Key: "k", Degraded: true, RetryAfter: time.Second}, nil},
			{Fail, Answer{}, []string{closed + ": ", "connection refused", up + ": no answer in time", silent + ": no answer in time"}},
		} {
			var log bytes.Buffer
			c := startOn(t, network, Config{
				Addrs: []string{closed, silent, up}, Timeout: 200 * time.Millisecond, OnFailure: test.policy, Logger: slog.New(slog.NewTextHandler(&log, nil)),
			})
			within(t, 3*200*time.Millisecond, func() {
				for range 3 {
					got, err := c.Allow(t.Context(), "api", "k")
					if got != test.want || (err != nil) != (test.err != nil) {
						t.Errorf("policy %d: %+v, %v, want %+v", test.policy, got, err, test.want)
					}
					for _, part := range test.err {
						if err != nil && !strings.Contains(err.Error(), part) {
							t.Errorf("error %v, want one with %q", err, part)
						}
					}
				}
			})
			if lines := strings.Count(log.String(), "connection refused"); lines != 1 && test.policy != Fail {
				t.Errorf("policy %d: want the reason once in the log:\n%s", test.policy, &log)
			}
			ctx, cancel := context.WithCancel(t.Context())
			cancel()
			if a, err := c.Allow(ctx, "api", "k"); !errors.Is(err, context.Canceled) {
				t.Errorf("policy %d: a caller that has gone got %+v, %v", test.policy, a, err)
			}
		}
	})
}

// If no node listens at all, no call waits for its timeout.
func TestNobodyThere(t *testing.T) {
	if _, err := New(Config{Addrs: []string{"127.0.0.1"}}); err == nil || !strings.Contains(err.Error(), "such as 127.0.0.1:8081") {
		t.Errorf("an address without a port: %v", err)
	}
	if _, err := New(Config{}); err == nil {
		t.Error("a client without an address was made")
	}
	c := start(t, patient("127.0.0.1:1", "127.0.0.1:2"))
	within(t, 10*time.Second, func() {
		if a, err := c.Allow(t.Context(), "api", "k"); err != nil || !a.Degraded {
			t.Errorf("%+v, %v, want an answer of the policy", a, err)
		}
	})
}

// A service that shuts down may still have requests. A closed client does not delay them.
func TestClosed(t *testing.T) {
	c, err := New(patient("127.0.0.1:1"))
	if err != nil {
		t.Fatal(err)
	}
	if _, err := c.Allow(t.Context(), "api", "k"); err == nil || !strings.Contains(err.Error(), "call Start first") {
		t.Errorf("before the start: %v", err)
	}
	c.Start()
	if err := c.Close(t.Context()); err != nil {
		t.Fatal(err)
	}
	within(t, 10*time.Second, func() {
		if a, err := c.Allow(t.Context(), "api", "k"); err != nil || !a.Degraded {
			t.Errorf("%+v, %v, want an answer of the policy", a, err)
		}
	})
}
