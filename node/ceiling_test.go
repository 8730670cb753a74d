package node

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/tokenring/tokenring/bucket"
)

// Each of these allows five checks per second.
var fastLimits = []string{"fast-rate", "fast-window", "fast-quota"}

// allowedIn repeats a check with pauses for some time, and returns how many were allowed.
func (c *trio) allowedIn(d, pause time.Duration, check Check) (allowed, sent int) {
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(pause) {
		sent++
		if c.check(check).Allowed {
			allowed++
		}
	}
	return allowed, sent
}

// deniedBeforeAStall lets the node under test see a denial, and then stops the owner.
func (c *trio) deniedBeforeAStall(limit string) Check {
	check := Check{Limit: limit, Key: "k", Cost: 1}
	c.exhaust(limit, "k")
	for c.check(check).Allowed {
	}
	c.peers.set("b", silent)
	return check
}

// resume changes how the owner responds, and closes its circuit breaker as a probe would.
func (c *trio) resume(owner responder) {
	c.peers.set("b", owner)
	c.nodes["self"].peers.Load().byIncarnation[bootOf("b")].breaker.Record(nil)
}

// appliesLate is an owner that gets to its takes after the timeout.
func (c *trio) appliesLate(ctx context.Context, takes []bucket.Take, outs []bucket.Outcome) {
	<-ctx.Done()
	if !takes[0].DropIfLate {
		c.nodes["b"].Take(c.Context(), takes, outs)
	}
	setErr(outs, ErrLate)
}

// watchedAndFull returns the check of a key that was denied a moment ago and has all its tokens again. Its owner is stopped.
func (c *trio) watchedAndFull(limit string) Check {
	check := c.deniedBeforeAStall(limit)
	c.atOwner(Check{Limit: limit, Key: "k", Cost: bucket.Reset})
	time.Sleep(time.Second)
	return check
}

// atCeiling returns the check of a key that has failed open until it was denied.
func (c *trio) atCeiling(limit string) Check {
	check := c.watchedAndFull(limit)
	c.allowedIn(time.Second, 5*time.Millisecond, check)
	c.want(false, check)
	return check
}

// The replica has tokens again after a second at most, and nothing spends them there.
func TestFloodStaysLimitedAfterItsTokensReturn(t *testing.T) {
	for _, limit := range fastLimits {
		withTrio(t, "c", true, func(c *trio) {
			allowed, sent := c.allowedIn(30*time.Second, 5*time.Millisecond, c.deniedBeforeAStall(limit))
			const due, slack = 30 * 5, 3 * 5 // the slack is the ceiling of a quota
			if allowed < due-5 || allowed > due+slack || sent < 10*due {
				t.Errorf("%s: %d of %d checks were allowed in 30 s, want about %d", limit, allowed, sent, due)
			}
		})
	}
}

func TestCeilingSparesAClientWithinItsLimit(t *testing.T) {
	for _, limit := range fastLimits {
		withTrio(t, "c", true, func(c *trio) {
			check := c.deniedBeforeAStall(limit)
			time.Sleep(time.Second)
			if allowed, sent := c.allowedIn(30*time.Second, 200*time.Millisecond, check); allowed != sent {
				t.Errorf("%s: %d of %d checks at the limit's rate were allowed", limit, allowed, sent)
			}
		})
	}
}

// Middleware that counts only some responses refunds the others.
func TestCeilingLeavesOutRefundedChecks(t *testing.T) {
	for _, limit := range fastLimits {
		withTrio(t, "c", true, func(c *trio) {
			check := c.deniedBeforeAStall(limit)
			time.Sleep(time.Second)
			for range 200 {
				c.want(true, check)
				c.check(Check{Limit: limit, Key: "k", Cost: -1})
			}
		})
	}
}

func TestKeyThatWasNeverDeniedHasNoCeiling(t *testing.T) {
	withTrio(t, "c", true, func(c *trio) {
		c.peers.set("b", silent)
		if allowed, sent := c.allowedIn(5*time.Second, 5*time.Millisecond, Check{Limit: "fast-rate", Key: "k", Cost: 1}); allowed != sent {
			t.Errorf("%d of %d checks failed open", allowed, sent)
		}
	})
}

// An owner that is throttled responds now and then. That must not give the flood another burst each time.
func TestCeilingOutlastsResponsesOfTheOwner(t *testing.T) {
	withTrio(t, "c", true, func(c *trio) {
		check, failedOpen := c.deniedBeforeAStall("fast-rate"), 0
		begin := time.Now()
		for range 20 {
			allowed, _ := c.allowedIn(2*time.Second, 5*time.Millisecond, check)
			failedOpen += allowed
			c.resume(c.nodes["b"].Take)
			if a := c.check(check); !a.Allowed || a.Degraded {
				t.Fatalf("%+v, want the owner to allow the check", a)
			}
			c.peers.set("b", silent)
		}
		if most := int(5*time.Since(begin).Seconds()) + 2*5; failedOpen > most {
			t.Errorf("%d checks failed open, want at most %d", failedOpen, most)
		}
	})
}

// Only the denials keep the ceiling in force between two tokens.
func TestFloodOfASlowRateStaysLimited(t *testing.T) {
	for _, pause := range []time.Duration{100 * time.Millisecond, 3 * time.Second} {
		withTrio(t, "c", true, func(c *trio) {
			if allowed, sent := c.allowedIn(5*time.Minute, pause, c.deniedBeforeAStall("slow-rate")); allowed < 9 || allowed > 5+10 {
				t.Errorf("%d of %d checks were allowed in five minutes, want the refill and at most one burst", allowed, sent)
			}
		})
	}
}

func TestCeilingAllowsAQuotaOnBothSidesOfAPeriodsEnd(t *testing.T) {
	withTrio(t, "c", true, func(c *trio) {
		time.Sleep(56 * time.Second)
		check := c.watchedAndFull("minute")
		check.Cost = 5
		c.want(true, check)
		c.want(true, Check{Limit: "minute", Key: "other", Cost: 1}) // opens the circuit breaker
		time.Sleep(4 * time.Second)
		c.want(true, check)
		c.want(false, check)
	})
}

func TestCeilingJudgesDryRunsWithoutCountingThem(t *testing.T) {
	withTrio(t, "c", true, func(c *trio) {
		check, dryRun := c.watchedAndFull("rate"), Check{Limit: "rate", Key: "k", DryCost: 1}
		for range 100 {
			c.want(true, dryRun)
		}
		for range 5 {
			c.want(true, check)
		}
		c.want(false, dryRun)
	})
}

// A caller takes an estimate, for which the owner is late, and the tokens then return in some way.
func TestCeilingSparesAKeyWhoseTokensWereRestored(t *testing.T) {
	ways := map[string]func(c *trio, restore Check){
		"through this node": func(c *trio, restore Check) { c.check(restore) },
		"as the owner reports": func(c *trio, restore Check) {
			c.atOwner(restore)
			time.Sleep(time.Millisecond)
			c.check(Check{Limit: restore.Limit, Key: "k"})
		},
		"unseen": func(c *trio, restore Check) {
			c.atOwner(restore)
			time.Sleep(time.Second)
		},
		"unseen, before the next stall": func(c *trio, restore Check) {
			c.atOwner(restore)
			time.Sleep(time.Second)
			c.peers.set("b", silent)
			c.allowedIn(time.Second, timeout, Check{Limit: "large", Key: "other", Cost: 1}) // opens the circuit breaker
		},
	}
	for name, way := range ways {
		for _, limit := range []string{"rate", "quota", "window"} {
			for _, cost := range []int64{-4, bucket.Reset} {
				t.Run(fmt.Sprint(name, " ", limit, cost), func(t *testing.T) {
					withTrio(t, "c", true, func(c *trio) {
						c.watchedAndFull(limit)
						for range 30 {
							c.peers.set("b", c.appliesLate)
							c.want(true, Check{Limit: limit, Key: "k", Cost: 4})
							c.resume(c.nodes["b"].Take)
							way(c, Check{Limit: limit, Key: "k", Cost: cost})
						}
					})
				})
			}
		}
	}
}

func TestResetEndsTheCeilingOfAFlood(t *testing.T) {
	withTrio(t, "c", true, func(c *trio) {
		check := c.atCeiling("rate")
		c.resume(c.nodes["b"].Take)
		c.check(Check{Limit: "rate", Key: "k", Cost: bucket.Reset})
		c.peers.set("b", silent)
		if allowed, _ := c.allowedIn(time.Second, 5*time.Millisecond, check); allowed != 5 {
			t.Errorf("%d checks were allowed after the reset, want 5", allowed)
		}
	})
}

func TestCeilingRisesWithThePlan(t *testing.T) {
	withTrio(t, "c", true, func(c *trio) {
		check := c.atCeiling("planned")
		check.Plan = "pro"
		if allowed, _ := c.allowedIn(time.Second, 5*time.Millisecond, check); allowed != 50-5 {
			t.Errorf("%d checks were allowed after the upgrade, want 45", allowed)
		}
	})
}

// That holds from the first late take, before which the owner did not count as slow.
func TestTakesAboveTheCeilingDoNotDrainTheBucket(t *testing.T) {
	withTrio(t, "c", true, func(c *trio) {
		check := c.atCeiling("rate")
		c.resume(c.nodes["b"].Take)
		c.wantUsed("other", 0, "rate")
		c.peers.set("b", c.appliesLate)
		c.want(false, check)
		c.want(false, check)
		c.resume(c.nodes["b"].Take)
		c.wantUsed("k", 0, "rate")
	})
}

// The owner has got the take in time, and only its response is late.
func TestTakeAboveTheCeilingIsCancelled(t *testing.T) {
	withCancelling(t, func(c *cancelling) {
		check := c.atCeiling("open")
		c.resume(c.owner.Take)
		c.respond(ErrLate)
		c.want(false, check)
		c.settle()
		c.wantUsed("k", 0, "open")
	})
}

func TestSmallerPlanIsNotDeniedForTheCountOfALargerOne(t *testing.T) {
	withTrio(t, "c", true, func(c *trio) {
		c.watchedAndFull("planned")
		c.allowedIn(time.Second, 5*time.Millisecond, Check{Limit: "planned", Key: "k", Cost: 1, Plan: "pro"})
		time.Sleep(time.Second)
		c.want(true, Check{Limit: "planned", Key: "k", Cost: 1, Plan: "small"})
	})
}

// Otherwise the bucket would stay full, and each further take would pass too.
func TestTakeAfterAnOutdatedCountIsNotDropped(t *testing.T) {
	withTrio(t, "c", true, func(c *trio) {
		check := c.watchedAndFull("rate")
		check.Cost = 5
		c.want(true, check)
		time.Sleep(time.Second)
		c.resume(c.appliesLate)
		c.want(true, check)
		c.resume(c.nodes["b"].Take)
		c.wantUsed("k", 5, "rate")
	})
}

func TestFloodInBatchesKeepsItsCount(t *testing.T) {
	withTrio(t, "c", true, func(c *trio) {
		check := c.atCeiling("rate")
		for range 4 {
			c.resume(c.nodes["b"].Take)
			time.Sleep(2 * time.Second)
			c.check(check)
			c.atOwner(Check{Limit: "rate", Key: "k"}) // replicates
			c.peers.set("b", silent)
			c.want(false, check)
		}
	})
}

// The node sees no refund, but the owner reports more tokens than it expects.
func TestRefundsThroughAnotherNodeEndTheCeilingOfAFlood(t *testing.T) {
	for _, limit := range []string{"rate", "quota", "window"} {
		withTrio(t, "c", true, func(c *trio) {
			check := c.atCeiling(limit)
			check.Cost = 2
			c.atOwner(check)
			c.resume(c.nodes["b"].Take)
			for range 3 {
				c.check(check)
				c.atOwner(Check{Limit: limit, Key: "k", Cost: -2})
			}
			c.peers.set("b", silent)
			c.peers.set("c", silent)
			c.want(true, Check{Limit: limit, Key: "k", Cost: 1})
		})
	}
}

func TestResetOnTheReplicaEndsTheCeilingOfAFlood(t *testing.T) {
	for _, limit := range []string{"rate", "quota", "window"} {
		withTrio(t, "c", true, func(c *trio) {
			check := c.atCeiling(limit)
			c.resume(c.nodes["b"].Take)
			c.watchedAndFull(limit)
			c.want(true, check)
		})
	}
}
