package node

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/node/ownership"
	"github.com/tokenring/tokenring/ring"
)

const replicatedLimits = `
limits:
  - {name: rate, rate: 1/h, burst: 5}
  - {name: quota, quota: 5/month}
  - {name: billed, quota: 5/month, keep_usage: 32d}
  - {name: window, window: 5/1h}
  - {name: login, rate: 5/s, burst: 5, lockout: 1h}
  - {name: local, quota: 5/month, on_failure: local}
  - {name: redis, quota: 5/month, on_failure: redis}
  - {name: closed, quota: 5/month, on_failure: deny}
  - {name: closed-shadow, quota: 5/month, on_failure: deny, shadow: true}
  - {name: paced, rate: 1/s, burst: 5, max_wait: 10s}
  - {name: fast-rate, rate: 5/s}
  - {name: fast-window, window: 5/1s}
  - {name: fast-quota, quota: 5/1s}
  - {name: slow-rate, rate: 2/m, burst: 5}
  - {name: minute, quota: 5/1m, keep_usage: 1h}
  - {name: planned, rate: 1/h, burst: 5, plans: {pro: {rate: 10/h, burst: 50}, small: {rate: 1/s, burst: 1}}}
  - {name: slots, concurrent: 1, hold: 1h}
  - {name: large, quota: 100000/month}
  - {name: notified, quota: 100000/month, notify_at: [80]}
`

const timeout = 100 * time.Millisecond // the default

// locatingHolders says that one node has all replicas. With boot 0 it does not know which.
type locatingHolders struct {
	*holders
	replica uint64
}

func (h locatingHolders) Replica(int) (uint64, bool) { return h.replica, h.replica != 0 }

// A trio is the node under test, the owner b, and c. Replicas change only by replicate.
type trio struct {
	*testing.T
	peers  *fakePeers
	nodes  map[string]*Node
	stores map[string]*bucket.Store
	keeper string // of the replicas
}

// withTrio runs a test in which the node with an id has all replicas, and the node under test knows that or not.
func withTrio(t *testing.T, keeper string, known bool, test func(*trio)) {
	synctest.Test(t, func(t *testing.T) {
		set, err := limits.Parse([]byte(replicatedLimits), limits.Allow)
		if err != nil {
			t.Fatal(err)
		}
		c := &trio{T: t, peers: newPeers(), nodes: map[string]*Node{}, stores: map[string]*bucket.Store{}, keeper: keeper}
		h := newHolders()
		h.placement = h.placer.Place([]string{"b"})
		for _, id := range []string{"self", "b", "c"} {
			located := locatingHolders{h, bootOf(keeper)}
			if id == "self" && !known {
				located.replica = 0
			}
			c.stores[id] = bucket.New(bucket.Config{Shards: ring.Partitions, Passive: id != "b"})
			n := New(Config{
				ID: id, Boot: bootOf(id), Store: Memory(c.stores[id]), Holders: located, Peers: c.peers, Limits: set,
				Redis: Memory(bucket.New(bucket.Config{Shards: ring.Partitions})),
			})
			c.nodes[id] = n
			c.peers.set(id, n.Take)
		}
		c.nodes["self"].SetPeers([]Peer{{ID: "b", Boot: bootOf("b")}, {ID: "c", Boot: bootOf("c")}}, 3)
		test(c)
	})
}

// atOwner makes a check at the owner, and replicates its bucket.
func (c *trio) atOwner(check Check) {
	c.nodes["b"].one(c.Context(), check)
	partition := ring.Partition(check.Limit, check.Key)
	states, _ := c.stores["b"].Export(partition, -1, 100, nil)
	c.stores[c.keeper].Install(partition, states)
}

// exhaust uses all tokens of a key, and is then denied. A lockout stays when its tokens have come back.
func (c *trio) exhaust(limit, key string) {
	c.atOwner(Check{Limit: limit, Key: key, Cost: c.nodes["b"].Limits().Resolve(limit, key).Limit.Burst()})
	c.atOwner(Check{Limit: limit, Key: key, Cost: 1})
	time.Sleep(2 * timeout) // see TestTakeIsNotDeniedForItsOwnTokens
}

// check makes checks at the node under test, and returns the response to the first.
func (c *trio) check(checks ...Check) Answer {
	c.Helper()
	begin, answers := time.Now(), make([]Answer, len(checks))
	c.nodes["self"].Check(c.Context(), 0, checks, answers)
	if took := time.Since(begin); took > timeout {
		c.Errorf("%+v took %v, longer than the timeout", checks, took)
	}
	return answers[0]
}

func (c *trio) want(allowed bool, checks ...Check) {
	c.Helper()
	if a := c.check(checks...); a.Allowed != allowed || !a.Degraded || a.Err != nil {
		c.Errorf("%+v: %+v, want a degraded response with allowed %v", checks, a, allowed)
	}
}

type responder = func(context.Context, []bucket.Take, []bucket.Outcome)

// after returns a node that needs some time for each response.
func after(d time.Duration, respond responder) responder {
	return func(ctx context.Context, takes []bucket.Take, outs []bucket.Outcome) {
		select {
		case <-time.After(d):
			respond(ctx, takes, outs)
		case <-ctx.Done():
			setErr(outs, ErrLate)
		}
	}
}

func TestReplicaDeniesWhenTheOwnerFails(t *testing.T) {
	failures := map[string]responder{
		"silent": silent, "down": failing(ErrDown), "frozen": failing(bucket.ErrFrozen), "below its minimum": failing(ErrBelowMinNodes),
	}
	for failure, owner := range failures {
		for _, replica := range []struct {
			id    string
			known bool
		}{{"self", true}, {"c", true}, {"c", false}} {
			t.Run(fmt.Sprint(failure, replica), func(t *testing.T) {
				withTrio(t, replica.id, replica.known, func(c *trio) {
					names := []string{"rate", "quota", "billed", "window", "login", "local", "redis"}
					operations := map[string]Check{"take": {Cost: 1}, "charge": {Cost: 1, Charge: true}, "dry run": {DryCost: 1}}
					for _, limit := range names {
						for key := range operations {
							c.exhaust(limit, key)
						}
						c.atOwner(Check{Limit: limit, Key: "one left", Cost: 4})
					}
					time.Sleep(2 * time.Second)
					c.peers.set("b", owner)
					for _, limit := range names { // the breaker opens meanwhile
						for key, check := range operations {
							check.Limit, check.Key = limit, key
							c.want(false, check)
						}
						c.want(true, Check{Limit: limit, Key: "one left", Cost: 1})
						c.want(true, Check{Limit: limit, Key: "new", Cost: 1})
						c.want(true, Check{Limit: limit, Key: "take"}) // a peek is never denied
					}
					c.want(false, Check{Limit: "quota", Key: "one left", Cost: 2})
				})
			})
		}
	}
}

// Envoy and CL.THROTTLE bring their limit along, and it replaces that of the bucket.
func TestReplicaDeniesInlineLimits(t *testing.T) {
	withTrio(t, "c", true, func(c *trio) {
		inline := func(burst, cost int64) Check {
			rule, err := bucket.NewLimit(1, time.Hour, burst)
			if err != nil {
				t.Fatal(err)
			}
			return Check{Inline: true, Bucket: "own", Limit: "own", Key: "k", Rule: rule, Cost: cost}
		}
		c.atOwner(inline(5, 5))
		time.Sleep(time.Second)
		c.peers.set("b", silent)
		c.want(false, inline(5, 1))
		c.want(true, inline(6, 1))
	})
}

func TestReplicaDeniesMultiLimitChecks(t *testing.T) {
	for _, names := range [][2]string{{"quota", "rate"}, {"login", "window"}, {"large", "notified"}, {"notified", "large"}} {
		for exhausted := range names {
			withTrio(t, "c", true, func(c *trio) {
				c.exhaust(names[exhausted], "k")
				c.peers.set("b", silent)
				c.want(false, Check{Limit: names[0], Key: "k", Cost: 1, Joint: true}, Check{Limit: names[1], Key: "k", Cost: 1})
			})
		}
	}
}

// A quota with thresholds is asked last. A late owner of another limit must leave time for that.
func TestLateOwnerLeavesTimeForLaterTurns(t *testing.T) {
	withTrio(t, "c", true, func(c *trio) {
		c.exhaust("notified", "k")
		c.nodes["self"].owners.(locatingHolders).move(ring.Partition("large", "k"), ownership.Epoch{Counter: 2, Boot: bootOf("c")})
		c.peers.set("c", silent)
		if a := c.check(Check{Limit: "large", Key: "k", Cost: 1, Joint: true}, Check{Limit: "notified", Key: "k", Cost: 1}); a.Allowed {
			c.Errorf("%+v, want the denial of the owner that responds", a)
		}
	})
}

// Before a failover, checks are routed to the node with the replica, which decides nothing yet.
func TestReplicaDeniesBeforeItTakesOver(t *testing.T) {
	for _, id := range []string{"self", "c"} {
		withTrio(t, id, true, func(c *trio) {
			c.exhaust("quota", "k")
			c.nodes["self"].owners.(locatingHolders).move(ring.Partition("quota", "k"), ownership.Epoch{Counter: 2, Boot: bootOf(id)})
			c.want(false, Check{Limit: "quota", Key: "k", Cost: 1})
		})
	}
}

func TestReplicaLeavesWaitsAndSlotsToThePolicy(t *testing.T) {
	withTrio(t, "c", true, func(c *trio) {
		c.exhaust("paced", "k")
		c.exhaust("slots", "k")
		c.peers.set("b", silent)
		c.want(true, Check{Limit: "paced", Key: "k", Cost: 3, MaxWait: 5 * time.Second})
		c.want(false, Check{Limit: "paced", Key: "k", Cost: 3, MaxWait: time.Second})
		c.want(true, Check{Limit: "slots", Key: "k", Cost: 1})
	})
}

// The owner applies the take and replicates it, but its response is lost.
func TestTakeIsNotDeniedForItsOwnTokens(t *testing.T) {
	for _, keeper := range []string{"self", "c"} {
		for _, limit := range []string{"rate", "billed", "window", "login"} {
			withTrio(t, keeper, true, func(c *trio) {
				c.atOwner(Check{Limit: limit, Key: "known", Cost: 1})
				c.exhaust(limit, "exhausted")
				for _, want := range []struct {
					Check
					allowed bool
				}{
					{Check{Key: "new", Cost: 5}, true},
					{Check{Key: "known", Cost: 4}, true},
					{Check{Key: "charged", Cost: 5, Charge: true}, true},
					{Check{Key: "exhausted", Cost: 4, Charge: true}, false}, // which changes the bucket too
				} {
					want.Limit = limit
					c.peers.set("b", c.nodes["b"].Take)
					c.check(Check{Limit: limit, Key: "so that the owner is not slow"})
					c.peers.set("b", func(ctx context.Context, _ []bucket.Take, outs []bucket.Outcome) {
						c.atOwner(want.Check)
						<-ctx.Done()
						setErr(outs, ErrLate)
					})
					c.want(want.allowed, want.Check)
				}
			})
		}
	}
}

// The timeout has room for one round trip to the owner, but not for a peek and a take.
func TestMultiLimitCheckOverSlowLinks(t *testing.T) {
	withTrio(t, "c", true, func(c *trio) {
		c.exhaust("quota", "k")
		for _, id := range []string{"b", "c"} {
			c.peers.set(id, after(timeout*3/4, c.nodes[id].Take))
		}
		c.check(Check{Limit: "quota", Key: "other", Cost: 1})
		checks := []Check{{Limit: "rate", Key: "k", Cost: 1, Joint: true}, {Limit: "quota", Key: "k", Cost: 1}}
		answers := make([]Answer, len(checks))
		c.nodes["self"].Check(c.Context(), 0, checks, answers)
		if answers[0].Allowed {
			c.Errorf("%+v, want a denial", answers[0])
		}
	})
}

func TestPeekOfAMultiLimitCheckDeniesALateTake(t *testing.T) {
	withTrio(t, "c", true, func(c *trio) {
		c.exhaust("quota", "k")
		c.peers.set("c", silent)
		c.peers.set("b", func(ctx context.Context, takes []bucket.Take, outs []bucket.Outcome) {
			c.nodes["b"].Take(ctx, takes, outs)
			c.peers.set("b", silent)
		})
		c.want(false, Check{Limit: "rate", Key: "k", Cost: 1, Joint: true}, Check{Limit: "quota", Key: "k", Cost: 1})
	})
}

func TestCostAboveTheCapacityNeverFailsOpen(t *testing.T) {
	withTrio(t, "c", true, func(c *trio) {
		c.peers.set("b", silent)
		for _, limit := range []string{"rate", "quota", "window"} {
			c.want(true, Check{Limit: limit, Key: "new", Cost: 5})
			c.want(false, Check{Limit: limit, Key: "new", Cost: 6})
			c.want(false, Check{Limit: limit, Key: "new", Cost: 6, Charge: true})
		}
	})
}

func TestRollbackKeepsTheCallersDeadline(t *testing.T) {
	withTrio(t, "c", true, func(c *trio) {
		c.peers.set("b", after(timeout*2/5, c.nodes["b"].Take)) // for the peeks, the takes, and the confirmation of the lockout
		begin := time.Now()
		checks := []Check{{Limit: "login", Key: "a", Cost: 1, Joint: true}, {Limit: "login", Key: "b", Cost: 1}}
		c.nodes["self"].CheckWithin(c.Context(), timeout, checks, make([]Answer, len(checks)))
		if took := time.Since(begin); took > timeout {
			c.Errorf("the check took %v", took)
		}
	})
}

func TestPausedOwnerDeniesWithoutItsReplica(t *testing.T) {
	withTrio(t, "c", true, func(c *trio) {
		c.exhaust("quota", "k")
		c.peers.set("c", silent)
		owner := c.nodes["b"]
		owner.replicas = locatingHolders{replica: bootOf("b")}
		c.stores["b"].Freeze(ring.Partition("quota", "k"))
		c.peers.set("b", func(ctx context.Context, takes []bucket.Take, outs []bucket.Outcome) {
			ctx, cancel := context.WithTimeout(ctx, timeout/2) // as package peer does
			defer cancel()
			owner.Later(ctx, takes, outs)
		})
		c.want(false, Check{Limit: "quota", Key: "k", Cost: 1})
	})
}

func TestTakesThatFailClosedAreMarked(t *testing.T) {
	withTrio(t, "c", true, func(c *trio) {
		marked := map[string]bool{}
		c.peers.set("b", func(ctx context.Context, takes []bucket.Take, outs []bucket.Outcome) {
			marked[takes[0].Name] = takes[0].DropIfLate
			silent(ctx, takes, outs)
		})
		c.want(false, Check{Limit: "closed", Key: "k", Cost: 1})
		c.nodes["self"].peers.Load().byIncarnation[bootOf("b")].breaker.Record(nil)
		c.want(true, Check{Limit: "closed-shadow", Key: "k", Cost: 1})
		if drop, sent := marked["closed-shadow"]; !marked["closed"] || drop || !sent {
			c.Errorf("DropIfLate by limit: %v, want it only for the one that is enforced", marked)
		}
	})
}

func TestTakesThatWillBeDeniedAreMarked(t *testing.T) {
	withTrio(t, "c", true, func(c *trio) {
		c.exhaust("window", "k")
		marked := map[string]bool{}
		c.peers.set("b", func(ctx context.Context, takes []bucket.Take, outs []bucket.Outcome) {
			marked[takes[0].Key] = takes[0].DropIfLate
			silent(ctx, takes, outs)
		})
		c.want(false, Check{Limit: "window", Key: "k", Cost: 1})
		c.nodes["self"].peers.Load().byIncarnation[bootOf("b")].breaker.Record(nil)
		c.want(false, Check{Limit: "window", Key: "k", Cost: 1})
		c.want(true, Check{Limit: "window", Key: "new", Cost: 1})
		if drop, sent := marked["new"]; !marked["k"] || drop || !sent {
			c.Errorf("DropIfLate by key: %v, want it only for the exhausted one", marked)
		}
	})
}

func TestTimelyOwnerCostsNoQuestion(t *testing.T) {
	withTrio(t, "c", true, func(c *trio) {
		c.exhaust("quota", "k")
		c.peers.set("b", after(timeout/2-time.Millisecond, c.nodes["b"].Take))
		for _, key := range []string{"k", "new"} {
			c.check(Check{Limit: "quota", Key: key, Cost: 1})
		}
		time.Sleep(time.Second)
		if questions := c.peers.count("c"); questions > 0 {
			c.Errorf("the replica got %d messages", questions)
		}
	})
}

func TestOwnerWinsWithinTheTimeout(t *testing.T) {
	withTrio(t, "c", true, func(c *trio) {
		c.exhaust("quota", "k")
		c.nodes["b"].one(c.Context(), Check{Limit: "quota", Key: "k", Cost: bucket.Reset}) // the replica lags
		c.peers.set("b", after(timeout-time.Millisecond, c.nodes["b"].Take))
		if a := c.check(Check{Limit: "quota", Key: "k", Cost: 1}); !a.Allowed || a.Degraded || c.peers.count("c") != 1 {
			c.Errorf("%+v after %d questions, want the owner's decision after one", a, c.peers.count("c"))
		}
	})
}

// A replica that needs more than half of the timeout is of use from the second check on.
func TestDistantReplicaIsAskedAtOnceAfterAFailure(t *testing.T) {
	withTrio(t, "c", true, func(c *trio) {
		c.exhaust("quota", "k")
		c.peers.set("b", silent)
		c.peers.set("c", after(timeout*3/4, c.nodes["c"].Take))
		c.check(Check{Limit: "quota", Key: "other", Cost: 1})
		c.want(false, Check{Limit: "quota", Key: "k", Cost: 1})
	})
}

func TestSilentReplicaLeavesItToThePolicy(t *testing.T) {
	withTrio(t, "c", true, func(c *trio) {
		c.exhaust("quota", "k")
		c.peers.set("b", silent)
		c.peers.set("c", silent)
		for range 10 {
			c.want(true, Check{Limit: "quota", Key: "k", Cost: 1})
		}
		c.peers.set("c", c.nodes["c"].Take) // its breaker is open by now
		c.want(false, Check{Limit: "quota", Key: "k", Cost: 1})
	})
}

func TestOwnerIsAskedDespiteItsBreakerIfTheReplicaIsLate(t *testing.T) {
	withTrio(t, "c", true, func(c *trio) {
		c.exhaust("quota", "k")
		c.peers.set("b", silent)
		for range 5 {
			c.want(true, Check{Limit: "quota", Key: "new", Cost: 1})
		}
		c.nodes["b"].replicas = locatingHolders{replica: bootOf("b")}
		c.peers.set("b", c.nodes["b"].Take)
		c.peers.set("c", silent)
		c.want(false, Check{Limit: "quota", Key: "k", Cost: 1})
	})
}

// The client keeps calling, which would keep a recent denial alive.
func TestResetThroughAnotherNodeEndsTheDenials(t *testing.T) {
	for _, limit := range []string{"rate", "quota", "window", "login"} {
		withTrio(t, "c", true, func(c *trio) {
			check := Check{Limit: limit, Key: "k", Cost: 1}
			c.exhaust(limit, "k")
			c.check(check)
			c.peers.set("b", silent)
			c.want(false, check)
			c.atOwner(Check{Limit: limit, Key: "k", Cost: bucket.Reset})
			time.Sleep(25 * time.Millisecond)
			c.want(true, check)
		})
	}
}

func TestLaggingReplicaDoesNotUndoTheOwnersDenial(t *testing.T) {
	withTrio(t, "c", true, func(c *trio) {
		check := Check{Limit: "quota", Key: "k", Cost: 5}
		c.check(check)
		c.check(check)
		c.peers.set("b", silent)
		for range 5 {
			c.want(false, check)
		}
	})
}

func TestFormerReplicaGivesNoVerdict(t *testing.T) {
	withTrio(t, "c", true, func(c *trio) {
		c.exhaust("quota", "k")
		c.nodes["c"].replicas = locatingHolders{replica: bootOf("d")}
		c.peers.set("b", silent)
		c.want(true, Check{Limit: "quota", Key: "k", Cost: 1})
	})
}

func TestDeniedBilledCheckIsNotOwed(t *testing.T) {
	withTrio(t, "c", true, func(c *trio) {
		c.exhaust("billed", "k")
		c.peers.set("b", silent)
		c.want(false, Check{Limit: "billed", Key: "k", Cost: 1})
		if owed := c.nodes["self"].owed.Len(); owed != 0 {
			c.Errorf("%d operations are owed", owed)
		}
	})
}

func TestQuestionsDoNotDeepenAnOverload(t *testing.T) {
	t.Run("an overloaded node reads only its own replicas", func(t *testing.T) {
		for keeper, allowed := range map[string]bool{"self": false, "c": true} {
			withTrio(t, keeper, true, func(c *trio) {
				c.exhaust("quota", "k")
				answers := make([]Answer, 1)
				c.nodes["self"].Check(c.Context(), overloadedAfter, []Check{{Limit: "quota", Key: "k", Cost: 1}}, answers)
				if messages := c.peers.count("b") + c.peers.count("c"); answers[0].Allowed != allowed || messages > 0 {
					c.Errorf("replica at %s: %+v after %d messages", keeper, answers[0], messages)
				}
			})
		}
	})
	t.Run("a flood of one key", func(t *testing.T) {
		withTrio(t, "c", true, func(c *trio) {
			c.exhaust("quota", "k")
			c.peers.set("b", failing(ErrBelowMinNodes))
			for range 1000 {
				c.want(false, Check{Limit: "quota", Key: "k", Cost: 1})
				time.Sleep(time.Millisecond)
			}
			if questions := c.peers.count("c"); questions > 50 {
				c.Errorf("%d questions in a second, want one in 20 ms at most", questions)
			}
		})
	})
	t.Run("questions in flight", func(t *testing.T) {
		withTrio(t, "c", true, func(c *trio) {
			c.exhaust("quota", "k")
			var inFlight atomic.Int64
			c.peers.set("b", silent)
			c.peers.set("c", func(ctx context.Context, takes []bucket.Take, outs []bucket.Outcome) {
				if now := inFlight.Add(int64(len(takes))); now > maxDryRunsInFlight {
					c.Errorf("%d questions are in flight", now)
				}
				after(time.Millisecond, c.nodes["c"].Take)(ctx, takes, outs)
				inFlight.Add(-int64(len(takes)))
			})
			var callers sync.WaitGroup
			for range 10 { // those that have to wait for room are still denied
				callers.Go(func() {
					c.want(false, slices.Repeat([]Check{{Limit: "quota", Key: "k", Cost: 1}}, maxDryRunsInFlight/2)...)
				})
			}
			callers.Wait()
		})
	})
}
