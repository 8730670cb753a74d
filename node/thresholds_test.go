package node

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/tokenring/tokenring/bucket"
)

// reports has the thresholds that nodes have reported.
type reports []string

func (r *reports) Reached(_, _, _ string, percent int, _ int64, usage bucket.Usage) {
	*r = append(*r, fmt.Sprint(percent, "% at ", usage.Used))
}

// withReports runs a test with the limit notified, and gives it a function that compares all reports so far.
func withReports(t *testing.T, test func(c *trio, expect func(...string))) {
	withTrio(t, "c", true, func(c *trio) {
		var all reports
		for _, n := range c.nodes {
			n.thresholds = &all
		}
		test(c, func(want ...string) {
			c.Helper()
			if !slices.Equal(all, want) {
				c.Errorf("reported %q, expected %q", all, want)
			}
		})
	})
}

func notified(cost int64) Check { return Check{Limit: "notified", Key: "k", Cost: cost} }

// heal lets the owner respond again, and the node under test do its background work.
func (c *trio) heal() {
	c.peers.set("b", c.nodes["b"].Take)
	c.nodes["self"].Start()
	time.Sleep(5 * time.Second)
	_ = c.nodes["self"].Close(c.Context()) // cannot fail
}

// loseSwaps lets the owner answer everything but swaps, which it applies or not.
func (c *trio) loseSwaps(applies bool) {
	c.peers.set("b", func(ctx context.Context, takes []bucket.Take, outs []bucket.Outcome) {
		isSwap := takes[0].Swap != nil
		if !isSwap || applies {
			c.nodes["b"].Take(ctx, takes, outs)
		}
		if isSwap {
			silent(ctx, takes, outs)
		}
	})
}

func TestALateSwapIsReportedOnce(t *testing.T) {
	for _, applies := range []bool{true, false} {
		withReports(t, func(c *trio, expect func(...string)) {
			c.loseSwaps(applies)
			c.check(notified(80_000))
			c.check(notified(1))
			c.nodes["self"].settleOnce()
			expect()
			c.heal()
			c.atOwner(notified(1))
			expect("80% at 80000")
		})
	}
}

func TestANodeThatStopsReportsASwapInDoubt(t *testing.T) {
	withReports(t, func(c *trio, expect func(...string)) {
		c.loseSwaps(true)
		c.check(notified(80_000))
		c.nodes["self"].Settle(c.Context())
		expect("80% at 80000")
	})
}

func TestASlowOwnerGetsItsSwapInTheBackground(t *testing.T) {
	withReports(t, func(c *trio, expect func(...string)) {
		c.peers.set("b", func(ctx context.Context, takes []bucket.Take, outs []bucket.Outcome) {
			time.Sleep(timeout * 3 / 4)
			c.nodes["b"].Take(ctx, takes, outs)
		})
		c.check(notified(80_000))
		c.check(notified(1))
		c.nodes["self"].settleOnce()
		expect("80% at 80000")
	})
}

func TestOwedUsageReachesAThreshold(t *testing.T) {
	withReports(t, func(c *trio, expect func(...string)) {
		c.peers.set("b", failing(ErrDown))
		c.check(Check{Limit: "notified", Key: "k", Cost: 80_000, Charge: true})
		c.heal()
		expect("80% at 80000")
	})
}

func TestALateResponseNeedsNoFurtherCheck(t *testing.T) {
	withReports(t, func(c *trio, expect func(...string)) {
		c.peers.set("b", func(ctx context.Context, takes []bucket.Take, outs []bucket.Outcome) {
			c.nodes["b"].Take(ctx, takes, outs)
			silent(ctx, takes, outs)
		})
		c.want(true, notified(80_000))
		c.nodes["self"].settleOnce()
		expect()
		c.heal()
		expect("80% at 80000")
	})
}

func TestASwapStaysInItsPeriod(t *testing.T) {
	withReports(t, func(c *trio, expect func(...string)) {
		c.check(notified(60_000))
		time.Sleep(c.check(notified(0)).ResetAfter - time.Millisecond)
		c.peers.set("b", func(ctx context.Context, takes []bucket.Take, outs []bucket.Outcome) {
			if takes[0].Swap != nil {
				time.Sleep(2 * time.Millisecond)
				c.nodes["b"].one(ctx, notified(1))
			}
			c.nodes["b"].Take(ctx, takes, outs)
		})
		c.check(notified(50_000))
		expect()
		c.atOwner(notified(80_000))
		expect("80% at 80001")
	})
}

func TestOneBatchReportsTheUsageOfTheCrossing(t *testing.T) {
	withReports(t, func(c *trio, expect func(...string)) {
		c.check(notified(79_999), notified(1), notified(5), notified(30_000))
		expect("80% at 80000")
		if asked := c.peers.count("b"); asked != 2 {
			c.Errorf("the owner got %d messages, expected the takes and one swap", asked)
		}
		c.check(notified(1))
		if asked := c.peers.count("b"); asked != 3 {
			c.Errorf("the owner got %d messages, expected no further swap", asked)
		}
	})
}

func TestAnOlderOwnerGivesEachCrossing(t *testing.T) {
	withReports(t, func(c *trio, expect func(...string)) {
		c.peers.set("b", func(ctx context.Context, takes []bucket.Take, outs []bucket.Outcome) {
			for i := range takes {
				takes[i].Notices, takes[i].Swap = false, nil
			}
			c.nodes["b"].Take(ctx, takes, outs)
		})
		for _, cost := range []int64{79_999, 1, 1, 30_000} {
			c.check(notified(cost))
		}
		expect("80% at 80000")
	})
}
