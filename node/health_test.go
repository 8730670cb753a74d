package node

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tokenring/tokenring/bucket"
)

func TestBreakerSparesTheWaitAndLetsGo(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPeers()
		p.set("b", silent)
		n := cluster(t, Config{Peers: p, Budget: 60 * time.Millisecond}, "b")
		key := keyOf(t, n, "api", "b")
		ask := func() (Answer, time.Duration) {
			begin := time.Now()
			a := n.one(t.Context(), Check{Limit: "api", Key: key, Cost: 1})
			return a, time.Since(begin)
		}
		begin := time.Now()
		for !n.peers.Load().byIncarnation[bootOf("b")].breaker.IsOpen() {
			if _, took := ask(); took != 60*time.Millisecond {
				t.Fatalf("took %v before the breaker opened", took)
			}
		}
		if opened := time.Since(begin); opened < breakerOpensAfter || opened > 3*breakerOpensAfter {
			t.Errorf("the breaker opened after %v of silence, want a little more than %v", opened, breakerOpensAfter)
		}
		for range 1000 {
			if a, took := ask(); took != 0 || !a.Degraded {
				t.Fatalf("%+v after %v, want a degraded answer at once", a, took)
			}
			time.Sleep(time.Millisecond)
		}
		// b recovers while there are no checks. Then many come at the same time, and b must decide all of
		// them.
		p.set("b", func(_ context.Context, _ []bucket.Take, outs []bucket.Outcome) { clear(outs) })
		time.Sleep(2*probeInterval + 60*time.Millisecond)
		var all sync.WaitGroup
		for range 60 {
			all.Go(func() {
				if a, _ := ask(); a.Degraded || a.Node != "b" {
					t.Errorf("%+v, want answers of b again", a)
				}
			})
		}
		all.Wait()
	})
}

// If a process stands still for a moment, all checks that wait for it fail at the same time. That must not
// open the breaker.
func TestOneStallOpensNoBreaker(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPeers()
		p.set("b", silent)
		n := cluster(t, Config{Peers: p, Budget: 60 * time.Millisecond}, "b")
		key := keyOf(t, n, "api", "b")
		var stalled sync.WaitGroup
		for range 100 {
			stalled.Go(func() { n.one(t.Context(), Check{Limit: "api", Key: key, Cost: 1}) })
		}
		stalled.Wait()
		p.set("b", func(_ context.Context, _ []bucket.Take, outs []bucket.Outcome) { clear(outs) })
		if a := n.one(t.Context(), Check{Limit: "api", Key: key, Cost: 1}); a.Degraded {
			t.Errorf("%+v, want b's answer", a)
		}
	})
}

func TestGuardBoundsASlowStore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var calls, slow atomic.Int64
		slow.Store(1)
		g := Guard(store(func(ctx context.Context, takes []bucket.Take, outs []bucket.Outcome) {
			calls.Add(1)
			if slow.Load() == 1 {
				silent(ctx, takes, outs)
			} else {
				clear(outs)
			}
		}), 40*time.Millisecond)
		n := cluster(t, Config{Peers: newPeers(), Store: g, Budget: 40 * time.Millisecond})
		begin := time.Now()
		for range 1000 {
			if a := n.one(t.Context(), Check{Limit: "api", Key: "k", Cost: 1}); !a.Degraded {
				t.Fatal("a silent store has decided")
			}
		}
		// Only the first few checks wait. Then the breaker is open.
		if took := time.Since(begin); took > 2*breakerOpensAfter || calls.Load() > 10 {
			t.Errorf("1000 checks of a silent store took %v and %d calls", took, calls.Load())
		}
		slow.Store(0)
		time.Sleep(2*probeInterval + 40*time.Millisecond)
		if a := n.one(t.Context(), Check{Limit: "api", Key: "k", Cost: 1}); a.Degraded {
			t.Errorf("the store has recovered, but a check gets %+v", a)
		}
	})
}

// If a client brings a limit that the store cannot represent, it gets an error, and the breaker stays closed
// for other clients.
func TestLimitsBeyondTheStoreAreTheClientsFault(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		beyond := fmt.Errorf("%w: too large", bucket.ErrLimit)
		shared := Guard(store(func(_ context.Context, takes []bucket.Take, outs []bucket.Outcome) {
			for i := range takes {
				outs[i] = bucket.Outcome{}
				if takes[i].Key == "beyond" {
					outs[i].Err = beyond
				}
			}
		}), time.Second)
		n := cluster(t, Config{Peers: newPeers(), Store: shared})
		for begin := time.Now(); time.Since(begin) < 2*breakerOpensAfter; time.Sleep(time.Millisecond) {
			if a := n.one(t.Context(), Check{Limit: "api", Key: "beyond", Cost: 1}); !errors.Is(a.Err, bucket.ErrLimit) || a.Degraded {
				t.Fatalf("%+v, want the client's own error", a)
			}
		}
		if a := n.one(t.Context(), Check{Limit: "api", Key: "victim", Cost: 1}); a.Err != nil || a.Degraded {
			t.Errorf("another client gets %+v", a)
		}
	})
}

// If a node answers a part of a batch in time, it works, so its breaker stays closed.
func TestBusyNodeKeepsItsBreakerClosed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPeers()
		p.set("b", func(ctx context.Context, takes []bucket.Take, outs []bucket.Outcome) {
			<-ctx.Done()
			setErr(outs, ctx.Err())
			outs[0] = bucket.Outcome{Decision: bucket.Decision{Allowed: true}}
		})
		n := cluster(t, Config{Peers: p, Budget: 10 * time.Millisecond}, "b")
		key := keyOf(t, n, "api", "b")
		checks, answers := []Check{{Limit: "api", Key: key}, {Limit: "api", Key: key}}, make([]Answer, 2)
		const rounds = 100
		for range rounds {
			n.Check(t.Context(), 0, checks, answers)
			if answers[0].Degraded || !answers[1].Degraded {
				t.Fatalf("%+v, want the first decided and the second degraded", answers)
			}
		}
		if got := p.count("b"); got != rounds {
			t.Errorf("asked %d times of %d: the breaker has opened", got, rounds)
		}
	})
}
