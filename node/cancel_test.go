package node

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/internal/debts"
	"github.com/tokenring/tokenring/node/internal/dedup"
	"github.com/tokenring/tokenring/node/protocol"
)

const cancelledLimits = `
limits:
  - {name: tokens, quota: 10/month, anchor_day: 1, keep_usage: 32d, on_failure: deny}
  - {name: rate, rate: 1/h, burst: 10, on_failure: deny, colocate_with: tokens}
  - {name: closed, quota: 10/day, on_failure: deny, colocate_with: tokens}
  - {name: open, quota: 10/day, colocate_with: tokens}
  - {name: owed, quota: 30/day, on_failure: local, colocate_with: tokens}
  - {name: local, quota: 3/day, on_failure: local, colocate_with: tokens}
  - {name: shadow, rate: 1/h, burst: 1, shadow: true, on_failure: deny, colocate_with: tokens}
  - {name: large, quota: 100000/day, on_failure: deny, colocate_with: tokens}
`

// A cancelling trio has an owner whose responses can fail.
type cancelling struct {
	*trio
	self, owner   *Node
	cancellations int // that the owner has got
}

// withCancelling runs a test an hour after the start of a month.
func withCancelling(t *testing.T, test func(*cancelling)) {
	withColocation(t, func(c *trio) {
		for _, n := range c.nodes {
			setLimits(c.T, n, cancelledLimits)
		}
		time.Sleep(time.Hour)
		test(&cancelling{trio: c, self: c.nodes["self"], owner: c.nodes["b"]})
	})
}

// respond lets the owner apply what it gets. If err is not nil, the sender gets that in place of the responses.
func (c *cancelling) respond(err error) {
	c.peers.set("b", func(ctx context.Context, takes []bucket.Take, outs []bucket.Outcome) {
		for i := range takes {
			if takes[i].Cancel {
				c.cancellations++
			}
		}
		c.owner.Take(ctx, slices.Clone(takes), outs)
		if err == ErrLate {
			<-ctx.Done()
		}
		if err != nil {
			setErr(outs, err)
		}
	})
}

// use takes tokens of the key "k" at its owner.
func (c *cancelling) use(cost int64, names ...string) {
	for _, name := range names {
		c.owner.one(c.Context(), Check{Limit: name, Key: "k", Cost: cost})
	}
}

// settle heals the link, and runs the background work a few times.
func (c *cancelling) settle() {
	c.respond(nil)
	c.self.SetPeers(nil, 1) // for a closed circuit breaker, and a new stream of ids
	c.self.SetPeers([]Peer{{ID: "b", Boot: bootOf("b")}, {ID: "c", Boot: bootOf("c")}}, 3)
	for range 3 {
		time.Sleep(settleInterval)
		c.self.settleOnce()
	}
	c.wantNothingOwed()
}

func (c *cancelling) wantNothingOwed() {
	c.Helper()
	if owed := c.self.owed; owed.Len() != 0 || owed.Dropped() != 0 || len(owed.Unbilled()) != 0 {
		c.Errorf("%d operations are owed and %d dropped, with the gaps %v", owed.Len(), owed.Dropped(), owed.Unbilled())
	}
}

func TestDeniedCheckLeavesNoUsage(t *testing.T) {
	for _, err := range []error{ErrLate, ErrLost} {
		for _, names := range [][]string{{"closed"}, {"tokens"}, {"local"}, {"closed", "tokens"}, {"open", "owed", "closed"}, {"open", "local"}} {
			for _, moves := range []bool{false, true} {
				t.Run(fmt.Sprint(err, names, moves), func(t *testing.T) {
					withCancelling(t, func(c *cancelling) {
						c.use(1, names...) // so that a second refund would show
						c.respond(err)
						c.want(false, jointly("k", 2, names...)...)
						if a := c.owner.one(c.Context(), Check{Limit: names[0], Key: "k"}); a.Used != 3 {
							c.Fatalf("%+v, want the denied check to have counted", a)
						}
						if moves {
							c.replicate()
							c.failOver()
						}
						c.self.sendCancellations() // its response fails too
						c.settle()
						c.wantUsed("k", 1, names...)
					})
				})
			}
		}
	}
}

// A billed take that its policy allows is owed, and is refunded by the rollback of its check.
func TestOwedTakeIsNotCancelledAsWell(t *testing.T) {
	withCancelling(t, func(c *cancelling) {
		for _, n := range c.nodes {
			setLimits(c.T, n, strings.Replace(cancelledLimits, "32d, on_failure: deny", "32d", 1))
		}
		c.use(3, "tokens")
		c.respond(ErrLate)
		c.want(false, jointly("k", 2, "tokens", "rate")...)
		c.settle()
		c.wantUsed("k", 3, "tokens")
	})
}

func TestOnlyQuotasOfDeniedChecksAreCancelled(t *testing.T) {
	for name, test := range map[string]struct {
		names   []string
		allowed bool
		version int
	}{
		"allowed":            {[]string{"open", "owed"}, true, protocol.Max},
		"denied in shadow":   {[]string{"open", "shadow"}, true, protocol.Max},
		"a rate":             {[]string{"rate"}, false, protocol.Max},
		"with an older node": {[]string{"closed"}, false, protocol.Cancellations - 1},
	} {
		t.Run(name, func(t *testing.T) {
			withCancelling(t, func(c *cancelling) {
				if test.version < protocol.Max {
					setLimits(c.T, c.self, replicatedLimits)
					setLimits(c.T, c.owner, replicatedLimits)
				}
				c.self.SetProtocol(test.version)
				c.respond(ErrLate)
				c.want(test.allowed, jointly("k", 1, test.names...)...)
				c.settle()
				c.wantUsed("k", 1, test.names...)
				if c.cancellations != 0 {
					c.Errorf("%d cancellations, want none", c.cancellations)
				}
			})
		})
	}
}

// The replica has missed a refund.
func TestTakeThatTheReplicaDeniesIsCancelled(t *testing.T) {
	withCancelling(t, func(c *cancelling) {
		c.useUp("open")
		c.use(-5, "open")
		time.Sleep(time.Second)
		c.respond(ErrLate)
		c.want(false, Check{Limit: "open", Key: "k", Cost: 1})
		c.settle()
		c.wantUsed("k", 5, "open")
	})
}

func TestTakeThatArrivesAfterItsCancellationIsRefused(t *testing.T) {
	withCancelling(t, func(c *cancelling) {
		names := []string{"rate", "closed", "open"}
		c.use(1, names...)
		var delayed []bucket.Take
		c.peers.set("b", func(ctx context.Context, takes []bucket.Take, outs []bucket.Outcome) {
			delayed = slices.Clone(takes)
			silent(ctx, takes, outs)
		})
		c.want(false, jointly("k", 2, names...)...)
		c.settle()
		outs := make([]bucket.Outcome, len(delayed))
		c.owner.Take(c.Context(), delayed, outs)
		if len(outs) != len(names) || slices.ContainsFunc(outs, func(o bucket.Outcome) bool { return o.Err == nil }) {
			c.Errorf("%+v, want each take to be refused", outs)
		}
		c.wantUsed("k", 1, names...)
	})
}

// In each case the key has used 4 tokens that a refund must not touch.
func TestCancellationRefundsNothingElse(t *testing.T) {
	untilMidnight := func(before time.Duration) { time.Sleep(23*time.Hour - before) }
	deny := func(c *cancelling) { c.want(false, Check{Limit: "closed", Key: "k", Cost: 2}) }
	for name, events := range map[string]func(c *cancelling){
		"the owner has denied it too": func(c *cancelling) {
			c.use(9, "closed")
			deny(c)
			c.use(-5, "closed")
		},
		"the period has ended": func(c *cancelling) {
			untilMidnight(time.Second)
			deny(c)
			time.Sleep(time.Second)
			c.use(4, "closed")
		},
		"the clock of the owner is behind": func(c *cancelling) {
			behind := bucket.NewClock(func() time.Time { return time.Now().Add(-time.Second) })
			c.stores["b"] = bucket.New(bucket.Config{Shards: vendorPartition + 1, Clock: behind})
			c.owner.config.Store, c.owner.config.Clock = Memory(c.stores["b"]), behind
			untilMidnight(-time.Second / 2)
			deny(c)
			time.Sleep(time.Second)
			c.use(4, "closed")
		},
		"the key was reset": func(c *cancelling) {
			deny(c)
			c.use(bucket.Reset, "closed")
			c.use(4, "closed")
		},
		"the owner has forgotten the id": func(c *cancelling) {
			c.use(2, "closed")
			deny(c)
			queued := c.self.owed.WithdrawCancellations()[0]
			c.self.owed.AddCancellation(queued)
			id := queued.Of.ID
			c.owner.receipts.Cancel(bucket.OpID{Stream: id.Stream, Seq: id.Seq + dedup.Remembered})
		},
	} {
		t.Run(name, func(t *testing.T) {
			withCancelling(t, func(c *cancelling) {
				c.respond(ErrLate)
				events(c)
				c.settle()
				c.wantUsed("k", 4, "closed")
				if c.cancellations != 1 {
					c.Errorf("%d cancellations, want 1", c.cancellations)
				}
			})
		})
	}
}

// Only the bucket knows that its period has begun on the 15th.
func TestCancellationFindsTheBillingDayOfTheBucket(t *testing.T) {
	withCancelling(t, func(c *cancelling) {
		time.Sleep(20 * 24 * time.Hour)
		if a := c.owner.one(c.Context(), Check{Limit: "tokens", Key: "k", Cost: 1, AnchorDay: 15}); a.Err != nil {
			c.Fatal(a.Err)
		}
		c.respond(ErrLate)
		c.want(false, Check{Limit: "tokens", Key: "k", Cost: 2})
		c.settle()
		c.wantUsed("k", 1, "tokens")
	})
}

func TestCancellationForACrashedOwnerLeavesNoTrace(t *testing.T) {
	withCancelling(t, func(c *cancelling) {
		c.use(1, "tokens")
		c.replicate()
		c.respond(ErrLate)
		c.want(false, Check{Limit: "tokens", Key: "k", Cost: 2})
		c.failOver()
		c.peers.set("b", failing(ErrDown))
		c.self.settleOnce()
		c.wantNothingOwed()
		begin := time.Now()
		if left := c.self.Settle(c.Context()); left != 0 || time.Since(begin) > 0 {
			c.Errorf("a shutdown leaves %d operations after %v, want none at once", left, time.Since(begin))
		}
		time.Sleep(dedup.DoubtFor)
		c.self.settleOnce()
		c.wantNothingOwed()
		c.wantUsed("k", 1, "tokens")
		if left := len(c.self.owed.WithdrawCancellations()); left != 0 {
			c.Errorf("%d cancellations have not expired", left)
		}
	})
}

func TestCloseDoesNotWaitForCancellations(t *testing.T) {
	withCancelling(t, func(c *cancelling) {
		c.respond(ErrLate)
		c.want(false, Check{Limit: "closed", Key: "k", Cost: 1})
		c.self.Start()
		time.Sleep(settleInterval + time.Millisecond)
		begin := time.Now()
		if err := c.self.Close(c.Context()); err != nil || time.Since(begin) > 0 || c.cancellations != 1 {
			c.Errorf("Close took %v with %d cancellations in flight: %v", time.Since(begin), c.cancellations, err)
		}
	})
}

func TestFloodOnAnExhaustedKeyCancelsNothing(t *testing.T) {
	for _, names := range [][]string{{"closed"}, {"rate", "closed"}} {
		withCancelling(t, func(c *cancelling) {
			c.useUp(names[0])
			c.check(Check{Limit: names[0], Key: "k", Cost: 1})
			c.respond(ErrLate)
			for range 20 {
				c.want(false, jointly("k", 1, names...)...)
			}
			if c.settle(); c.cancellations != 0 {
				c.Errorf("%v: %d cancellations, want none", names, c.cancellations)
			}
		})
	}
}

func TestCancellationsAreBounded(t *testing.T) {
	withCancelling(t, func(c *cancelling) {
		const surplus = 7
		c.respond(ErrLate)
		c.want(false, slices.Repeat([]Check{{Limit: "large", Key: "k", Cost: 1}}, debts.MaxCancellations+surplus)...)
		c.wantNothingOwed()
		c.respond(nil)
		for round := 1; round <= debts.MaxCancellations/cancellationsPerRound; round++ {
			if c.self.settleOnce(); c.cancellations != round*cancellationsPerRound {
				c.Fatalf("%d cancellations after %d rounds", c.cancellations, round)
			}
		}
		c.settle()
		c.wantUsed("k", surplus, "large")
	})
}
