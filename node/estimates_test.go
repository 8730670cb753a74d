package node

import (
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/ring"
)

const estimatesFile = `
limits:
  - {name: tokens, rate: 1000/s, burst: 8000, max_wait: 1h}
  - {name: tokens-local, rate: 1000/s, burst: 8000, max_wait: 1h, on_failure: local}
  - {name: tokens-deny, rate: 1000/s, burst: 8000, max_wait: 1h, on_failure: deny}
  - {name: tokens-shadow, rate: 1000/s, burst: 8000, max_wait: 1h, shadow: true}
  - {name: plain, rate: 1/s, burst: 4}
  - {name: planned, rate: 1/s, burst: 2, plans: {pro: {rate: 1/s, burst: 4}}}
  - {name: billed, quota: 4/1m, keep_usage: 1m}
  - {name: shadowed, quota: 4/1m, shadow: true}
  - {name: hits, window: 4/1m}
  - {name: locked, rate: 1/s, burst: 4, lockout: 1h}
  - {name: slots, concurrent: 4}
`

func TestNegativeChargeIsARefundWithoutReservations(t *testing.T) {
	for _, limit := range []string{"plain", "planned", "billed", "shadowed", "hits", "locked", "slots"} {
		history := func(charge bool) (all []Answer) {
			waiting(t, func(t *testing.T, n *Node, _ *fakePeers) {
				setLimits(t, n, estimatesFile)
				do := func(c Check) bucket.PeriodID {
					c.Limit, c.Key, c.Plan = limit, keyOf(t, n, limit, "b"), "pro"
					a := n.one(t.Context(), c)
					if (a.Err != nil) != (limit == "slots") {
						t.Errorf("%+v: error %v", c, a.Err)
					}
					all = append(all, Answer{Decision: a.Decision, Usage: a.Usage, ShadowDenied: a.ShadowDenied})
					return a.Period
				}
				period := do(Check{Cost: 7, Charge: true})
				do(Check{Cost: 2})
				do(Check{Cost: -1, Charge: charge, Period: period})
				do(Check{Cost: -9, Charge: charge})
				time.Sleep(time.Minute)
				do(Check{Cost: 3})
				do(Check{Cost: -1, Charge: charge, Period: period})
			})
			return all
		}
		if got, want := history(true), history(false); !slices.Equal(got, want) {
			t.Errorf("%s: %+v, want %+v", limit, got, want)
		}
	}
}

func TestNegativeChargeIsNeverDenied(t *testing.T) {
	waiting(t, func(t *testing.T, n *Node, p *fakePeers) {
		setLimits(t, n, estimatesFile)
		for _, degraded := range []bool{false, true} {
			for _, limit := range []string{"tokens", "tokens-local", "tokens-deny", "tokens-shadow"} {
				key := keyOf(t, n, limit, "b")
				n.waits(t, Check{Limit: limit, Key: key, Cost: 4000, MaxWait: time.Hour}, 5)
				a := n.one(t.Context(), Check{Limit: limit, Key: key, Cost: -3500, Charge: true})
				if !a.Allowed || a.ShadowDenied || a.RetryAfter != 0 || a.Degraded != degraded {
					t.Errorf("%s: %+v", limit, a)
				}
			}
			p.set("b", failing(errors.New("broken")))
		}
	})
}

// The refund travels as a charge, and the clock does not advance before its delivery.
func TestOwedRefundGivesNoStartTwice(t *testing.T) {
	waiting(t, func(t *testing.T, n *Node, p *fakePeers) {
		setLimits(t, n, estimatesFile)
		owner := Memory(bucket.New(bucket.Config{Shards: ring.Partitions})).Take
		wait := Check{Limit: "tokens", Key: keyOf(t, n, "tokens", "b"), Cost: 4000, MaxWait: time.Hour}
		p.set("b", owner)
		n.waits(t, wait, 4)
		p.set("b", failing(ErrDown))
		n.one(t.Context(), Check{Limit: wait.Limit, Key: wait.Key, Cost: -wait.Cost})
		p.set("b", owner)
		n.Settle(t.Context())
		if got := n.waits(t, wait, 1)[0]; got != 12 {
			t.Errorf("a wait of %d s, want 12", got)
		}
	})
}

// Workers estimate eight times too high. Their owner is unreachable for 10 s, so that some settlements are owed.
func TestSettlingWorkersUseTheRate(t *testing.T) {
	const estimate, used, perPhase = 4000, 500, 600_000
	const phase = 10 * time.Minute
	type worker struct {
		start   time.Time
		counted bool
	}
	for _, size := range []int{3, 8, 40} {
		waiting(t, func(t *testing.T, n *Node, p *fakePeers) {
			setLimits(t, n, estimatesFile)
			key, workers := keyOf(t, n, "tokens", "b"), make([]worker, size)
			run := func(length time.Duration) (share float64) {
				for end := time.Now().Add(length); time.Now().Before(end); share += float64(used) / perPhase {
					slices.SortFunc(workers, func(a, b worker) int { return a.start.Compare(b.start) })
					time.Sleep(time.Until(workers[0].start))
					if workers[0].counted {
						n.one(t.Context(), Check{Limit: "tokens", Key: key, Cost: used - estimate, Charge: true})
					}
					a := n.one(t.Context(), Check{Limit: "tokens", Key: key, Cost: estimate, MaxWait: time.Hour})
					workers[0] = worker{time.Now().Add(a.Wait), !a.Degraded}
				}
				return share
			}
			owner := Memory(bucket.New(bucket.Config{Shards: ring.Partitions})).Take
			for _, when := range []string{"the start", "the outage"} {
				p.set("b", owner)
				first, second := run(phase), run(phase)
				t.Logf("%d workers after %s: %.2f of the rate, then %.2f", size, when, first, second)
				if second < 0.98 || second > 1.02 {
					t.Error("expected the whole rate in the second phase")
				}
				p.set("b", failing(ErrDown))
				run(10 * time.Second)
			}
			p.set("b", owner)
		})
	}
}
