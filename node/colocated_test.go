package node

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/node/ownership"
	"github.com/tokenring/tokenring/node/protocol"
	"github.com/tokenring/tokenring/ring"
	"github.com/tokenring/tokenring/test/support/alloc"
)

const colocatedLimits = `
limits:
  - {name: tokens, rate: 1/s, burst: 10, max_wait: 1m, max_pause: 10m}
  - {name: requests, rate: 1/s, burst: 2, max_wait: 30s, colocate_with: tokens}
  - {name: rate, rate: 1/h, burst: 5, colocate_with: tokens}
  - {name: quota, quota: 5/month, max_pause: 1m, colocate_with: tokens}
  - {name: window, window: 5/1h, max_pause: 1m, colocate_with: tokens}
  - {name: slots, concurrent: 1, hold: 1h, colocate_with: tokens}
  - {name: seats, concurrent: 1, hold: 1h, colocate_with: tokens}
  - {name: login, window: 5/1h, lockout: 2h, colocate_with: tokens}
  - {name: local, quota: 6/month, on_failure: local, colocate_with: tokens}
  - {name: redis, quota: 2/month, on_failure: redis, max_pause: 1m, colocate_with: tokens}
  - {name: closed, quota: 5/month, on_failure: deny, colocate_with: tokens}
  - {name: shadow, rate: 1/h, burst: 1, shadow: true, colocate_with: tokens}
  - {name: metered, quota: 1/month, shadow: true, colocate_with: tokens}
  - {name: notified, quota: 5/month, notify_at: [20], colocate_with: tokens}
  - name: planned
    quota: 1/month
    max_pause: 1m
    colocate_with: tokens
    plans: {pro: {quota: 3/month}}
    overrides: [{key: blocked, burst: 0}, {key: vip, unlimited: true}]
  - {name: apart, rate: 1/h, burst: 3, max_wait: 1m, max_pause: 1m}
  - {name: keys, rate: 1/h, burst: 5, secret: true}
  - {name: keys-daily, quota: 1/day, secret: true, colocate_with: keys}
`

// vendorPartition has the buckets of the key "k" under tokens, and under the limits that are colocated with it.
var vendorPartition = ring.Partition("tokens", "k")

// withColocation runs a test in which b owns all partitions, c has their replicas, and receivers deduplicate.
func withColocation(t *testing.T, test func(*trio)) {
	withTrio(t, "c", true, func(c *trio) {
		for _, n := range c.nodes {
			setLimits(c.T, n, colocatedLimits)
			n.config.Peers = peersWithIDs{c.peers}
		}
		c.stores["b"].Claim(vendorPartition)
		test(c)
	})
}

// replicate copies the buckets of the key "k" to the replica.
func (c *trio) replicate() {
	states, _ := c.stores["b"].Export(vendorPartition, -1, 100, nil)
	c.stores["c"].Install(vendorPartition, states)
}

// failOver makes the replica the owner of the key "k".
func (c *trio) failOver() {
	c.stores["b"].Release(vendorPartition)
	c.stores["c"].Claim(vendorPartition)
	c.stores["c"].Hold(vendorPartition)
	c.nodes["self"].owners.(locatingHolders).move(vendorPartition, ownership.Epoch{Counter: 9, Boot: bootOf("c")})
}

// wantUsed delivers what is owed, and compares the usage of a key under each limit.
func (c *trio) wantUsed(key string, want int64, names ...string) {
	c.Helper()
	c.nodes["self"].sendAllOwed(c.Context())
	for _, name := range names {
		if a := c.check(Check{Limit: name, Key: key}); a.Err != nil || a.Degraded || a.Burst-a.Remaining != want {
			c.Errorf("%s: %+v, want %d used", name, a, want)
		}
	}
}

// edited returns the checks after a change to each.
func edited(checks []Check, change func(*Check)) []Check {
	for i := range checks {
		change(&checks[i])
	}
	return checks
}

func waitingFor(checks []Check) []Check {
	return edited(checks, func(c *Check) { c.MaxWait = time.Hour })
}

// forPairsOfKinds runs a test for each ordered pair of colocated limits, which have all kinds.
func forPairsOfKinds(t *testing.T, test func(c *trio, first, second string)) {
	names := []string{"rate", "quota", "window", "slots", "seats", "login"}
	for _, first := range names {
		for _, second := range names {
			if first != second {
				t.Run(first+" "+second, func(t *testing.T) { withColocation(t, func(c *trio) { test(c, first, second) }) })
			}
		}
	}
}

// useUp takes all tokens or slots of the key "k" under a limit.
func (c *trio) useUp(name string) {
	c.nodes["b"].one(c.Context(), Check{Limit: name, Key: "k", Cost: c.nodes["b"].Limits().Resolve(name, "k").Limit.Burst()})
	c.replicate()
}

func TestOneStepIsOneMessage(t *testing.T) {
	withColocation(t, func(c *trio) {
		names := []string{"rate", "quota", "window", "slots", "login", "notified"}
		for i, want := range []bool{true, false} {
			if a := c.check(jointly("k", 1, names...)...); a.Allowed != want || a.Node != "b" || c.peers.count("b") != i+1 {
				t.Errorf("%+v after %d messages, want allowed %v after %d", a, c.peers.count("b"), want, i+1)
			}
		}
		c.wantUsed("k", 1, names...)
	})
}

// Each fault hits the first message of a check, which its second limit allows or denies.
func TestOneStepCountsOnceOrNotAtAll(t *testing.T) {
	alloc.SkipUnderRace(t)
	for name, fault := range map[string]func(c *trio, decide func()) error{
		"lost request":             func(*trio, func()) error { return ErrLost },
		"lost response":            func(_ *trio, decide func()) error { decide(); return ErrLost },
		"failover before":          func(c *trio, _ func()) error { c.failOver(); return ErrLost },
		"failover without replica": func(c *trio, decide func()) error { decide(); c.failOver(); return ErrLost },
		"handover":                 func(c *trio, decide func()) error { c.failOver(); decide(); return nil },
	} {
		for _, allowed := range []bool{true, false} {
			t.Run(fmt.Sprint(name, " ", allowed), func(t *testing.T) {
				forPairsOfKinds(t, func(c *trio, first, second string) {
					var before int64 // usage of the first limit, so that a refund of nothing would show
					if !allowed {
						if first != "slots" && first != "seats" {
							before = 1
						}
						c.nodes["b"].one(c.Context(), Check{Limit: first, Key: "k", Cost: before})
						c.useUp(second)
					}
					c.peers.set("b", func(ctx context.Context, takes []bucket.Take, outs []bucket.Outcome) {
						c.peers.set("b", c.nodes["b"].Take)
						if err := fault(c, func() { c.nodes["b"].Take(ctx, takes, outs) }); err != nil {
							setErr(outs, err)
						}
					})
					if a := c.check(jointly("k", 1, first, second)...); a.Allowed != allowed || a.Err != nil {
						c.Fatalf("%+v", a)
					}
					switch {
					case !allowed:
						c.wantUsed("k", before, first)
					case strings.HasPrefix(name, "failover"): // an operation in doubt is never sent to another owner
						c.wantAtMostOne(first, second)
					default:
						c.wantUsed("k", 1, first, second)
					}
				})
			})
		}
	}
}

func (c *trio) wantAtMostOne(names ...string) {
	c.nodes["self"].sendAllOwed(c.Context())
	for _, name := range names {
		if a := c.check(Check{Limit: name, Key: "k"}); a.Degraded || a.Burst-a.Remaining > 1 {
			c.Errorf("%s: %+v, want at most 1 used", name, a)
		}
	}
}

// The old owner has replicated the slot. The new one denies the retry, because another caller has taken the last tokens.
func TestSlotOfADeniedRetryIsReleased(t *testing.T) {
	withColocation(t, func(c *trio) {
		c.peers.set("b", func(ctx context.Context, takes []bucket.Take, outs []bucket.Outcome) {
			c.nodes["b"].Take(ctx, takes, outs)
			c.nodes["b"].one(ctx, Check{Limit: "rate", Key: "k", Cost: 4})
			c.replicate()
			c.failOver()
			setErr(outs, ErrLost)
		})
		if a := c.check(jointly("k", 1, "slots", "rate")...); a.Allowed || a.Lease != "" {
			t.Errorf("%+v, want a denial", a)
		}
		c.wantUsed("k", 0, "slots")
	})
}

// A former owner confirms the repeated quota, while the slot waits for the partition next to another caller's take.
func TestWaitingTakeIsNotLinkedWithAnotherCaller(t *testing.T) {
	withColocation(t, func(c *trio) {
		owner := c.nodes["b"]
		takeOf := func(name string, cost int64) bucket.Take {
			l := owner.Limits().Resolve(name, "k").Limit
			return bucket.Take{Name: name, Key: "k", Limit: l, Cost: cost, Partition: vendorPartition, Colocated: true}
		}
		takes := []bucket.Take{takeOf("slots", 1), takeOf("quota", 1), takeOf("rate", 6)}
		takes[0].Lease, takes[0].Linked, takes[1].ID = bucket.LeaseID{1}, true, bucket.OpID{Stream: 1, Seq: 1}
		outs := make([]bucket.Outcome, len(takes))
		owner.Take(c.Context(), takes[:2], outs[:2])
		c.stores["b"].Freeze(vendorPartition)
		time.AfterFunc(time.Millisecond, func() {
			owner.owners.(locatingHolders).change(func() { c.stores["b"].Hold(vendorPartition) })
		})
		owner.Later(c.Context(), takes, outs)
		if !outs[0].Allowed || outs[0].Withheld || outs[2].Allowed {
			t.Errorf("%+v, want only the last take to be denied", outs)
		}
	})
}

func TestFailurePoliciesOfOneStep(t *testing.T) {
	for limit, want := range map[string]int{"quota": 4, "closed": 0, "local": 2, "redis": 2} {
		withColocation(t, func(c *trio) {
			c.peers.set("b", failing(ErrDown))
			allowed := 0
			for range 4 {
				a := c.check(jointly("k", 1, "rate", limit)...)
				if !a.Degraded {
					t.Errorf("%s: %+v, want a degraded response", limit, a)
				}
				if a.Allowed {
					allowed++
				}
			}
			if allowed != want {
				t.Errorf("%s allows %d checks, want %d", limit, allowed, want)
			}
		})
	}
}

func TestPolicyThatDeniesOneStepRollsTheOthersBack(t *testing.T) {
	withColocation(t, func(c *trio) {
		c.peers.set("b", silent)
		for range 3 {
			c.want(false, jointly("k", 1, "local", "redis", "closed")...)
		}
		c.want(true, jointly("k", 2, "local", "redis")...)
		c.heal()
		c.wantUsed("k", 2, "local")
	})
}

func TestReplicaDeniesOneStep(t *testing.T) {
	for _, exhausted := range []string{"rate", "quota", "window", "login"} {
		withColocation(t, func(c *trio) {
			c.useUp(exhausted)
			time.Sleep(time.Second)
			c.peers.set("b", silent)
			c.want(false, jointly("k", 1, "tokens", exhausted)...)
			c.want(true, jointly("k", 1, "tokens", "requests")...)
		})
	}
}

func TestOneWait(t *testing.T) {
	withColocation(t, func(c *trio) {
		for i, step := range []struct {
			tokens int64
			wait   time.Duration
		}{{10, 0}, {10, 10 * time.Second}, {1, 11 * time.Second}, {10, 21 * time.Second}} {
			checks := waitingFor(jointly("k", 1, "tokens", "requests"))
			checks[0].Cost = step.tokens
			if a := c.check(checks...); !a.Allowed || a.Wait != step.wait || c.peers.count("b") != i+1 {
				t.Errorf("check %d: %+v, want a wait of %v", i, a, step.wait)
			}
		}
		checks := waitingFor(jointly("k", 1, "tokens", "requests"))
		checks[0].Cost = 10
		if a := c.check(checks...); a.Allowed || a.Wait != 0 || a.RetryAfter != 31*time.Second {
			t.Errorf("%+v, want a denial beyond the max_wait of requests", a)
		}

		c.peers.set("b", func(ctx context.Context, takes []bucket.Take, outs []bucket.Outcome) {
			c.peers.set("b", c.nodes["b"].Take)
			c.nodes["b"].Take(ctx, takes, outs)
			setErr(outs, ErrLost)
		})
		if a := c.check(waitingFor(jointly("k", 1, "requests", "tokens"))...); !a.Allowed || a.Wait != 22*time.Second {
			t.Errorf("%+v, want the wait of the lost response", a)
		}

		c.replicate()
		time.Sleep(time.Second)
		c.peers.set("b", silent)
		c.want(false, waitingFor(jointly("k", 1, "tokens", "requests"))...)
	})
}

// Each of the three nodes has a share of one token in three seconds, with bursts of 4 tokens and 1 request.
func TestWaitWithoutAnOwnerKeepsBothShares(t *testing.T) {
	costing := func(tokens int64) []Check {
		checks := waitingFor(jointly("k", 1, "tokens", "requests"))
		checks[0].Cost = tokens
		return checks
	}
	wantWaits := func(c *trio, checks []Check, seconds ...int) {
		c.Helper()
		for _, want := range seconds {
			if a := c.check(checks...); !a.Allowed || !a.Degraded || a.Wait.Round(time.Second) != time.Duration(want)*time.Second {
				c.Errorf("%+v, want a wait of %d s", a, want)
			}
		}
	}
	withColocation(t, func(c *trio) {
		c.peers.set("b", failing(ErrDown))
		wantWaits(c, costing(4), 0, 12, 24)
		wantWaits(c, costing(0), 27, 30) // the requests go on after the last start
		c.want(false, costing(0)...)     // beyond the max_wait of requests
	})
	withColocation(t, func(c *trio) {
		c.peers.set("b", failing(ErrDown))
		wantWaits(c, costing(7), 0, 21) // more than the share's burst
	})
	withColocation(t, func(c *trio) {
		c.peers.set("b", failing(ErrDown))
		wantWaits(c, costing(7)[:1], 0, 21, 42)
	})
}

func TestWaitsThatAreRefused(t *testing.T) {
	refused := func(t *testing.T, n *Node, reason string, checks []Check) {
		t.Helper()
		err := n.all(context.Background(), waitingFor(checks))[0].Err
		if _, ok := errors.AsType[*WaitError](err); !ok || !strings.Contains(err.Error(), reason) {
			t.Errorf("%+v: %v, want %q", checks, err, reason)
		}
	}
	withColocation(t, func(c *trio) {
		n := c.nodes["self"]
		refused(t, n, "not colocated", jointly("k", 1, "tokens", "apart"))
		refused(t, n, "not colocated", jointly("k", 1, "tokens", "tokens"))
		refused(t, n, "not colocated", []Check{{Limit: "tokens", Key: "k", Cost: 1, Joint: true}, {Limit: "requests", Key: "j", Cost: 1}})
		if a := n.all(c.Context(), append(jointly("k", 1, "tokens", "apart")[:1], waitingFor(jointly("k", 1, "apart"))...)); a[0].Err == nil {
			t.Errorf("only the last limit offers to wait: %+v, want an error", a[0])
		}
		refused(t, n, `"quota" has no reservations`, jointly("k", 1, "tokens", "quota"))
		c.wantUsed("k", 0, "tokens", "apart", "quota")
		n.SetProtocol(protocol.Colocation - 1)
		refused(t, n, "too old", jointly("k", 1, "tokens", "requests"))
	})
	refused(t, withSharedStore(t), "Redis mode", jointly("k", 1, "tokens", "requests"))
}

// withSharedStore returns a node in Redis mode with the colocated limits.
func withSharedStore(t *testing.T) *Node {
	return setLimits(t, cluster(t, Config{Store: Memory(bucket.New(bucket.Config{Shards: ring.Partitions}))}), colocatedLimits)
}

// ban bans a key at the node under test.
func (c *trio) ban(limit, key string) {
	n := c.nodes["self"]
	registry := limits.NewRegistry(limits.RegistryConfig{Node: "self", Read: n.Limits(), OnChange: n.SetLimits})
	if _, err := registry.PutLayer("", limits.Ban, limits.ID{Limit: limit, Key: key}, 0, time.Time{}); err != nil {
		c.Fatal(err)
	}
}

func TestOneStepWithKeysThatNeedNoBucket(t *testing.T) {
	withColocation(t, func(c *trio) {
		c.ban("planned", "banned")
		for key, used := range map[string]int64{"banned": 0, "blocked": 0, "vip": 1} {
			a := c.check(jointly(key, 1, "rate", "planned", "slots")...)
			if a.Allowed != (used == 1) || (a.Lease != "") != a.Allowed || (a.BannedFor != 0) != (key == "banned") {
				t.Errorf("%s: %+v", key, a)
			}
			c.wantUsed(key, used, "rate", "slots")
		}
	})
}

// A rollback would hide the usage, but other checks could be denied for it in the meantime.
func TestRefusedOneStepSendsNoTake(t *testing.T) {
	withColocation(t, func(c *trio) {
		c.ban("shadow", "k")
		c.peers.set("b", func(ctx context.Context, takes []bucket.Take, outs []bucket.Outcome) {
			for _, take := range takes {
				if take.Op() != bucket.OpPeek {
					t.Errorf("the owner got a %v of %s, want only peeks", take.Op(), take.Name)
				}
			}
			c.nodes["b"].Take(ctx, takes, outs)
		})
		if a := c.check(jointly("k", 1, "rate", "shadow")...); a.Allowed || a.BannedFor == 0 {
			t.Errorf("%+v, want a ban to hold in shadow mode", a)
		}
		if a := c.check(jointly("k", 2, "rate", "slots")...); a.Err == nil {
			t.Errorf("%+v, want an error for the cost", a)
		}
		c.wantUsed("k", 0, "rate")
	})
}

func TestOneStepWithShadowLimitsPlansAndSecrets(t *testing.T) {
	withColocation(t, func(c *trio) {
		for i := range 4 {
			checks := edited(jointly("k", 1, "shadow", "metered", "planned", "rate"), func(c *Check) { c.Plan = "pro" })
			if a := c.check(checks...); a.Allowed != (i < 3) || a.ShadowDenied != (i == 1 || i == 2) {
				t.Errorf("check %d: %+v", i, a)
			}
		}
		c.wantUsed("k", 3, "rate")
		if a := c.check(Check{Limit: "metered", Key: "k"}); a.Used != 3 {
			t.Errorf("%+v, want the usage of the allowed checks", a)
		}
		before := c.peers.count("b")
		for _, want := range []bool{true, false} {
			if a := c.check(jointly("password", 1, "keys", "keys-daily")...); a.Allowed != want || !bucket.IsDigest(a.Key) {
				t.Errorf("%+v, want allowed %v for a digest", a, want)
			}
		}
		if got := c.peers.count("b") - before; got != 2 {
			t.Errorf("two checks of secret limits took %d messages", got)
		}
	})
}

// lockEvents has the limits whose locks have begun.
type lockEvents []string

func (*lockEvents) Answered([]Check, []Answer) {}

func (e *lockEvents) Decided(rule *limits.Rule, _ string, _ *bucket.Take, o *bucket.Outcome) {
	if o.LockBegan {
		*e = append(*e, rule.Name)
	}
}

func TestWithheldPartsCauseNoEvents(t *testing.T) {
	withColocation(t, func(c *trio) {
		var reached reports
		var locks lockEvents
		n := c.nodes["self"]
		n.thresholds, n.config.Observer = &reached, &locks
		c.useUp("rate")
		c.nodes["b"].one(c.Context(), Check{Limit: "notified", Key: "k", Cost: 1}) // reaches the threshold, which b does not report
		c.check(jointly("k", 4, "notified", "login", "rate")...)
		if len(reached)+len(locks) > 0 {
			t.Errorf("a denied check has reported %q and locked %q", reached, locks)
		}
		if got := testutil.ToFloat64(n.metrics.checks.WithLabelValues("rate", "denied")); got != 1 {
			t.Errorf("rate has counted %v denials", got)
		}
		if got := n.limits.Load().named("login").counts.secondary.deniedByOther.Load(); got != 1 {
			t.Errorf("login has counted %v denials by others", got)
		}
		c.check(jointly("k", 3, "notified", "login")...)
		c.check(jointly("k", 3, "quota", "login")...)
		if !slices.Equal(reached, reports{"20% at 4"}) || !slices.Equal(locks, lockEvents{"login"}) {
			t.Errorf("reported %q and locked %q", reached, locks)
		}
	})
}

func TestLeaseOfColocatedLimits(t *testing.T) {
	withColocation(t, func(c *trio) {
		n := c.nodes["self"]
		lease := c.check(jointly("k", 1, "slots", "rate", "seats")...).Lease
		for range 2 {
			time.Sleep(40 * time.Minute)
			if err := n.Renew(c.Context(), lease); err != nil {
				t.Fatal(err)
			}
		}
		c.wantUsed("k", 1, "slots", "seats")
		if err := n.Release(c.Context(), lease); err != nil {
			t.Fatal(err)
		}
		c.wantUsed("k", 0, "slots", "seats")

		c.useUp("quota")
		if a := c.check(edited(jointly("k", 1, "slots", "quota"), func(c *Check) { c.Apart = true })...); !a.Allowed || a.Lease != "" {
			t.Errorf("%+v, want the verdict of a withheld slot without a lease", a)
		}
	})
}

func TestOtherOperationsInOneStep(t *testing.T) {
	withColocation(t, func(c *trio) {
		names := []string{"rate", "quota", "window"}
		for _, step := range []struct {
			Check
			allowed bool
			used    int64
		}{
			{Check{DryCost: 5}, true, 0},
			{Check{Cost: 4, Charge: true}, true, 4},
			{Check{DryCost: 2}, false, 4},
			{Check{Cost: -3}, true, 1},
			{Check{Cost: bucket.Reset}, true, 0},
		} {
			checks := edited(jointly("k", step.Cost, names...), func(c *Check) { c.DryCost, c.Charge = step.DryCost, step.Charge })
			if a := c.check(checks...); a.Allowed != step.allowed || a.Err != nil {
				t.Errorf("%+v: %+v", step.Check, a)
			}
			c.wantUsed("k", step.used, names...)
		}
		checks := edited(jointly("k", 2, names...), func(c *Check) { c.Itemized = true })
		c.nodes["self"].Refund(c.Context(), checks, c.nodes["self"].all(c.Context(), checks))
		c.wantUsed("k", 0, names...)
	})
}

// The key "k" has a check that needs stages, and "j" has none.
func TestMixedCallKeepsTheOrderOfEachBucket(t *testing.T) {
	withColocation(t, func(c *trio) {
		checks := slices.Concat(
			jointly("k", 2, "rate", "apart"), jointly("j", 3, "rate", "quota"), jointly("k", 2, "rate", "quota"), jointly("j", 3, "quota"),
			jointly("j", 2, "quota"), jointly("k", 2, "rate"), jointly("j", 1, "rate", "quota"), waitingFor(jointly("k", 1, "tokens", "requests")),
		)
		var got []bool
		for i, a := range c.nodes["self"].all(c.Context(), checks) {
			if a.Err != nil || a.Key != checks[i].Key {
				t.Errorf("check %d: %+v", i, a)
			}
			if !checks[i].Joint {
				got = append(got, a.Allowed)
			}
		}
		if want := []bool{true, true, true, false, true, false, false, true}; !slices.Equal(got, want) {
			t.Errorf("allowed %v, want %v", got, want)
		}
	})
}

func TestLocalOneStepAllocatesNothing(t *testing.T) {
	alloc.SkipUnderRace(t)
	synctest.Test(t, func(t *testing.T) {
		n := setLimits(t, cluster(t, Config{Peers: newPeers()}), colocatedLimits)
		for _, checks := range [][]Check{jointly("k", 1, "tokens", "quota"), waitingFor(jointly("j", 1, "tokens", "requests"))} {
			answers, ctx := make([]Answer, len(checks)), t.Context()
			if got := testing.AllocsPerRun(3, func() { n.Check(ctx, 0, checks, answers) }); got != 0 || !answers[0].Allowed {
				t.Errorf("%+v allocates %v times, and gets %+v", checks, got, answers[0])
			}
		}
	})
}
