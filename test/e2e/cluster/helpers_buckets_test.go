package cluster

import (
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/wait"
)

// twenty is a limits file. Buckets of its only limit hold 20 tokens and do not refill.
const twenty = "limits:\n  - {name: twenty, rate: 0, burst: 20}\n"

const (
	churnKeys  = 2500
	churnBurst = 10
)

// churnLimits is a limits file. Tests of joining and leaving nodes use churnKeys buckets of limit ten.
const churnLimits = `
limits:
  - {name: ten, rate: 0, burst: 10}
  - {name: busy, rate: 5/s, burst: 20}
`

func churnKey(i int) string { return fmt.Sprintf("churn-%d", i%churnKeys) }

// A spender checks the buckets of limit ten under load. It takes tokens when a test calls spend, and else
// only looks at them.
type spender struct {
	step           int64        // tokens that spend takes
	granted, taken atomic.Int64 // checks that may take a token, and checks that have
}

func (s *spender) check(client, i int) harness.Check {
	if n := s.taken.Load(); n < s.granted.Load() && s.taken.CompareAndSwap(n, n+1) {
		return harness.Check{Limit: "ten", Key: churnKey(int(n))}
	}
	return harness.Check{Limit: "ten", Key: churnKey(client*41 + i), Cost: new(int64)}
}

// spend makes the load take as many tokens as a step has, and waits until they are taken.
func (s *spender) spend(t *testing.T) {
	t.Helper()
	s.granted.Add(s.step)
	wait.For(t, harness.Slow, "the checks of a step", func() bool { return s.taken.Load() == s.granted.Load() })
}

// spending returns how many tokens each bucket of limit ten gave under load. No check may have failed, been
// degraded, or been denied by one of these buckets.
func spending(t *testing.T, samples []sample) map[string]int {
	t.Helper()
	spent := map[string]int{}
	bad := 0
	for _, s := range samples {
		switch {
		case s.err != nil || s.answer.Degraded:
			if bad++; bad <= 5 {
				t.Errorf("a caller of %s got %+v, %v after %v, at %v", s.asked, s.answer, s.err, s.took, s.at.Format("05.000"))
			}
		case s.answer.Limit == "ten" && s.cost == 1 && s.answer.Allowed:
			spent[s.key]++
		case s.answer.Limit == "ten" && !s.answer.Allowed:
			t.Errorf("key %s was denied with tokens left: %+v", s.key, s.answer)
		}
	}
	t.Logf("under load: %s; %d errors or degraded", latencies(samples), bad)
	return spent
}

// drain takes all tokens that are left, and wants each bucket to have given exactly ten in all.
func drain(t *testing.T, c *harness.Cluster, spent map[string]int) {
	t.Helper()
	eachKey(t, running(c), func(key string, a harness.Answer) bool {
		if a.Allowed {
			spent[key]++
		}
		return a.Allowed
	})
	wrong := 0
	for i := range churnKeys {
		if n := spent[churnKey(i)]; n != churnBurst {
			if wrong++; wrong <= 5 {
				t.Errorf("key %s gave %d, want exactly %d", churnKey(i), n, churnBurst)
			}
		}
	}
	t.Logf("%d of %d keys gave exactly %d", churnKeys-wrong, churnKeys, churnBurst)
}

// eachKey checks each key again and again, asking the nodes in turn, as long as more returns true.
func eachKey(t *testing.T, nodes []*harness.Node, more func(key string, a harness.Answer) bool) {
	t.Helper()
	var checks []harness.Check
	for i := range churnKeys {
		checks = append(checks, harness.Check{Limit: "ten", Key: churnKey(i)})
	}
	for round := 0; len(checks) > 0; round++ {
		answers, err := harness.Checks(inTime(t), nodes[round%len(nodes)].HTTP, checks)
		if err != nil {
			t.Fatal(err)
		}
		var again []harness.Check
		for i, a := range answers {
			if a.Degraded || a.Error != nil {
				t.Fatalf("%+v, %v, want a decision", a, a.Error)
			}
			if more(checks[i].Key, a) {
				again = append(again, checks[i])
			}
		}
		checks = again
	}
}

// report logs what the running nodes have counted of their handovers.
func report(t *testing.T, c *harness.Cluster) {
	t.Helper()
	for _, n := range running(c) {
		frozen, times := n.Metric("tokenring_handoff_freeze_seconds_sum"), n.Metric("tokenring_handoff_freeze_seconds_count")
		t.Logf("%s: %v partitions frozen for %v in all, buckets received %v and handed over %v", n.ID, times,
			time.Duration(frozen*float64(time.Second)).Round(time.Microsecond),
			n.Metric(`tokenring_handoff_buckets_total{direction="in"}`), n.Metric(`tokenring_handoff_buckets_total{direction="out"}`))
	}
}

// spend takes tokens from each bucket of a kind, and wants the checks to be allowed, or to be denied. A check
// whose answer is degraded may have counted, so it is sent again only if a peek through the same node finds that it has not.
func spend(t *testing.T, nodes []*harness.Node, kind string, tokens int, allowed bool) {
	t.Helper()
	var callers sync.WaitGroup
	for i := range splitKeys {
		callers.Go(func() {
			c := harness.Check{Limit: "ten", Key: fmt.Sprintf("%s-%d", kind, i)}
			peek := harness.Check{Limit: c.Limit, Key: c.Key, Cost: new(int64)}
			for k := range tokens {
				var a harness.Answer
				before := int64(-1) // tokens, once a peek has found them
				decide := func(c harness.Check) bool {
					var err error
					a, err = nodes[(i+k)%len(nodes)].Check(inTime(t), c)
					return err == nil && !a.Degraded
				}
				err := wait.Until(harness.Slow, func() bool {
					if !decide(peek) {
						return false
					} else if a.Remaining < before {
						return true // the peek is allowed, as the take was
					}
					before = a.Remaining
					return decide(c)
				})
				if err != nil || a.Allowed != allowed {
					t.Errorf("token %d of %s: %+v, %v, want allowed %t", k+1, c.Key, a, err, allowed)
				}
			}
		})
	}
	callers.Wait()
}

// tokensLeft counts the buckets of spend by the tokens that they have left. It waits until holders have decided
// that for each one. A check that arrives late takes nothing.
func tokensLeft(t *testing.T, nodes []*harness.Node, kind string) map[int64]int {
	t.Helper()
	left := map[int64]int{}
	for i := range splitKeys {
		c := harness.Check{Limit: "ten", Key: fmt.Sprintf("%s-%d", kind, i), Cost: new(int64)}
		var a harness.Answer
		wait.For(t, harness.Slow, "a holder to decide "+c.Key, func() bool {
			var err error
			a, err = nodes[i%len(nodes)].Check(inTime(t), c)
			return err == nil && !a.Degraded
		})
		left[a.Remaining]++
	}
	return left
}

// splitKeys is how many buckets of each kind spend uses.
const splitKeys = 60
