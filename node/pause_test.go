package node

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/protocol"
	"github.com/tokenring/tokenring/test/support/golden"
)

func pauseOf(d time.Duration, names ...string) []Check {
	return edited(jointly("k", 0, names...), func(c *Check) { c.Pause = d })
}

// wantPaused compares how long the owner says that the key "k" is paused under each limit.
func (c *trio) wantPaused(want time.Duration, names ...string) {
	c.Helper()
	for _, name := range names {
		if a := c.nodes["b"].one(c.Context(), Check{Limit: name, Key: "k"}); a.Paused != (want > 0) || a.LockedFor != want {
			c.Errorf("%s: %+v, want a pause of %v", name, a, want)
		}
	}
}

func TestManyReportsCauseOnePause(t *testing.T) {
	withColocation(t, func(c *trio) {
		var began lockEvents
		for _, n := range c.nodes {
			n.config.Observer = &began
		}
		for range 40 {
			time.Sleep(time.Millisecond)
			if a := c.check(pauseOf(time.Hour, "tokens")...); !a.Allowed || !a.Paused || a.LockedFor != 10*time.Minute {
				t.Fatalf("%+v, want a pause of max_pause", a)
			}
		}
		if !slices.Equal(began, lockEvents{"tokens"}) {
			t.Errorf("pauses have begun for %q", began)
		}
		if a := c.check(jointly("k", 1, "requests", "tokens")...); a.Allowed || !a.Paused || a.RetryAfter != 10*time.Minute {
			t.Errorf("%+v, want a denial until the pause ends", a)
		}
		time.Sleep(10*time.Minute - 5*time.Second)
		for i := range 3 {
			want := time.Duration(5+i) * time.Second
			if a := c.check(waitingFor(jointly("k", 1, "requests", "tokens"))...); !a.Allowed || a.Wait != want {
				t.Errorf("%+v, want a wait of %v", a, want)
			}
		}
	})
}

func TestPauseOfSeveralLimits(t *testing.T) {
	for _, other := range []string{"window", "apart"} { // in one step, and in stages
		withColocation(t, func(c *trio) {
			if a := c.check(pauseOf(time.Second, "rate", "quota", "slots", other)...); !a.Allowed || !a.Paused || a.Err != nil {
				t.Errorf("%+v", a)
			}
			c.wantPaused(time.Second, "quota", other)
			c.wantPaused(0, "rate", "slots")
		})
	}
}

func TestPausesThatAreRefused(t *testing.T) {
	refused := func(n *Node, label string, checks ...Check) {
		t.Helper()
		a := n.all(context.Background(), checks)[0]
		golden.Error(t, label, a.Err)
		if a.Paused {
			t.Errorf("%s: %+v, want no pause", label, a)
		}
	}
	withColocation(t, func(c *trio) {
		n := c.nodes["self"]
		refused(n, "no max_pause", pauseOf(time.Second, "rate")...)
		refused(n, "no max_pause on either limit", pauseOf(time.Second, "rate", "slots")...)
		refused(n, "unknown limit", pauseOf(time.Second, "tokens", "typo")...)
		refused(n, "with a cost", Check{Limit: "tokens", Key: "k", Cost: 1, Pause: time.Second})
		n.SetProtocol(protocol.Pauses - 1)
		refused(n, "older nodes", pauseOf(time.Second, "tokens")...)
		refused(n, "older nodes, two limits", pauseOf(time.Second, "tokens", "apart")...)
		c.wantPaused(0, "tokens", "apart", "rate")
	})
	refused(withSharedStore(t), "shared store", pauseOf(time.Second, "tokens")...)
}

func TestKeysWithoutABucketReportNoPause(t *testing.T) {
	withColocation(t, func(c *trio) {
		for _, key := range []string{"blocked", "vip"} {
			if a := c.check(Check{Limit: "planned", Key: key, Pause: time.Second}); a.Paused || a.LockedFor != 0 || a.Err != nil {
				t.Errorf("%s: %+v", key, a)
			}
		}
	})
}

func TestUnlockEndsAPauseAlsoAfterMaxPauseIsRemoved(t *testing.T) {
	for _, file := range []string{colocatedLimits, strings.ReplaceAll(colocatedLimits, " max_pause: 1m,", "")} {
		withColocation(t, func(c *trio) {
			c.check(jointly("k", 2, "window")...)
			c.check(pauseOf(time.Minute, "window")...)
			setLimits(t, c.nodes["self"], file)
			c.check(Check{Limit: "window", Key: "k", Cost: bucket.Unlock})
			c.wantPaused(0, "window")
			c.wantUsed("k", 2, "window")
		})
	}
}

func TestReplicaDeniesAPausedKey(t *testing.T) {
	for _, checks := range [][]Check{
		jointly("k", 1, "tokens"), waitingFor(jointly("k", 1, "tokens")), jointly("k", 1, "quota"), jointly("k", 1, "redis"),
		jointly("k", 1, "requests", "tokens"), waitingFor(jointly("k", 1, "requests", "tokens")),
	} {
		withColocation(t, func(c *trio) {
			c.check(pauseOf(10*time.Second, "tokens", "quota", "redis")...)
			c.replicate()
			c.peers.set("b", silent)
			c.want(false, checks...)
			time.Sleep(12 * time.Second)
			c.want(true, checks...)
		})
	}
}

// pauseInOutage sends pauses while the owner is down, none of which may claim to be applied.
func (c *trio) pauseInOutage(name string, lengths ...time.Duration) {
	c.Helper()
	c.peers.set("b", failing(ErrDown))
	for _, d := range lengths {
		if a := c.check(pauseOf(d, name)...); !a.Degraded || a.Paused || a.LockedFor != 0 || a.Err != nil {
			c.Errorf("%+v, want a degraded response without a pause", a)
		}
	}
}

func TestOwedPauses(t *testing.T) {
	for name, tc := range map[string]struct {
		meanwhile func(*trio)
		end       time.Duration // after the first report; 0 for no pause
	}{
		"the longest is delivered": {func(*trio) {}, 40 * time.Second},
		"it has ended":             {func(*trio) { time.Sleep(time.Minute) }, 0},
		"an unlock overtakes it": {func(c *trio) {
			c.nodes["b"].all(c.Context(), pauseOf(40*time.Second, "quota"))
			c.nodes["b"].one(c.Context(), Check{Limit: "quota", Key: "k", Cost: bucket.Unlock})
		}, 0},
	} {
		t.Run(name, func(t *testing.T) {
			withColocation(t, func(c *trio) {
				n, begin := c.nodes["self"], time.Now()
				c.pauseInOutage("quota", 40*time.Second, 10*time.Second)
				if n.owed.Len() != 1 {
					t.Errorf("%d operations are owed, want one", n.owed.Len())
				}
				time.Sleep(time.Second)
				tc.meanwhile(c)
				c.heal()
				// The pause is owed from the end of its timeout.
				c.wantPaused(max(time.Until(begin.Add(tc.end+timeout)), 0), "quota")
				if n.owed.Len() != 0 || n.owed.Dropped() != 0 {
					t.Errorf("%d operations are owed, and %d were dropped", n.owed.Len(), n.owed.Dropped())
				}
			})
		})
	}
}

// Only this node knows the pause, so no failure policy may start a call in it. Once the owner has it, an unlock there counts.
func TestOwedPauseHoldsOnItsNode(t *testing.T) {
	for _, name := range []string{"tokens", "quota", "redis"} {
		withColocation(t, func(c *trio) {
			c.pauseInOutage(name, time.Minute)
			c.want(false, jointly("k", 1, name)...)
			c.want(false, jointly("k", 1, "requests", name)...)
			if name == "tokens" {
				c.want(false, Check{Limit: name, Key: "k", Cost: 1, MaxWait: time.Second})
			}
			c.heal()
			c.nodes["b"].one(c.Context(), Check{Limit: name, Key: "k", Cost: bucket.Unlock})
			c.peers.set("b", failing(ErrDown))
			c.want(true, jointly("k", 1, name)...)
		})
	}
}

// depositInStore stands for the nodes that keep what a leaving node owes.
type depositInStore struct{ stash *bucket.Store }

func (d depositInStore) Deposit(_ context.Context, takes []bucket.Take) error {
	for i := range takes {
		d.stash.Record(&takes[i])
	}
	return nil
}

func TestOwedPauseIsDepositedAtShutdown(t *testing.T) {
	withColocation(t, func(c *trio) {
		c.pauseInOutage("quota", time.Minute)
		time.Sleep(10 * time.Second)
		stash := c.stores["self"].NewStash()
		if left := c.nodes["self"].deposit(c.Context(), depositInStore{stash}); left != 0 {
			t.Errorf("%d operations are left", left)
		}
		stash.JoinInto(vendorPartition, c.stores["b"])
		c.wantPaused(50*time.Second, "quota")
	})
}
