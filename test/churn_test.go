package test

import (
	"cmp"
	"slices"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/harness"
	"github.com/tokenring/tokenring/test/long"
	"github.com/tokenring/tokenring/test/nemesis"
	"github.com/tokenring/tokenring/test/wait"
)

// 2500 buckets hold ten tokens and do not refill. Each gives exactly ten while nodes join, leave and are
// restarted under load. At each change all buckets have tokens left.
func TestExactWhileNodesComeAndGo(t *testing.T) {
	long.Only(t)
	c := harness.Start(t, harness.Config{Nodes: 3, Limits: churnLimits})
	s := spender{step: churnKeys * (churnBurst - 2) / changesCount}
	l := startLoad(t, loadClients, c.Nodes(), s.check)
	changes(t, c, l, false, func(what string) {
		s.spend(t)
		t.Logf("%s, %d of %d tokens spent", what, s.taken.Load(), churnKeys*churnBurst)
	})
	spent := spending(t, l.end())
	drain(t, c, spent)
	report(t, c)
}

// Each bucket gives exactly ten tokens, too, if no check uses it while nodes join, leave and are restarted.
func TestExactWithoutTraffic(t *testing.T) {
	long.Only(t)
	c := harness.Start(t, harness.Config{Nodes: 3, Limits: churnLimits})
	spent := map[string]int{}
	eachKey(t, running(c), func(key string, a harness.Answer) bool {
		spent[key]++
		return spent[key] < 3
	})
	l := startLoad(t, loadClients, c.Nodes(), func(client, i int) harness.Check {
		return harness.Check{Limit: "busy", Key: loadKey(client*7 + i)}
	})
	changes(t, c, l, !full, func(string) {})
	spending(t, l.end())
	drain(t, c, spent)
	report(t, c)
}

// 2500 buckets hold 20 tokens and get 5 back in a second. While nodes join, leave and are restarted, no
// bucket gives more than that in any window of time, and none denies a check that an exact bucket would have
// allowed. Some keys at a time are asked for twice what they have, while the others get full again.
func TestExactWithRefill(t *testing.T) {
	long.Only(t)
	const every = 750 * time.Millisecond
	hot := loadClients * int(every/pace) / 24 // each gets 24 checks of two tokens on average
	costs := []int64{1, 2, 3}
	c := harness.Start(t, harness.Config{Nodes: 3, Limits: churnLimits})
	begin := time.Now()
	l := startLoad(t, loadClients, c.Nodes(), func(client, i int) harness.Check {
		from := int(time.Since(begin)/every) * hot
		return harness.Check{Limit: "busy", Key: churnKey(from + (client*7+i)%hot), Cost: &costs[i%len(costs)]}
	})
	changes(t, c, l, !full, func(string) {})
	wait.For(t, harness.Slow, "the load to meet a limit", func() bool {
		_, denied := l.seen(0, func(s sample) bool { return s.err == nil && !s.answer.Allowed })
		return denied
	})
	samples := l.end()
	for _, s := range samples {
		if s.err != nil || s.answer.Degraded {
			t.Errorf("a caller of %s got %+v, %v after %v", s.asked, s.answer, s.err, s.took)
		}
	}
	t.Logf("%s", latencies(samples))
	checkRefilling(t, samples, begin, &nemesis.Limit{Name: "busy", Rate: 5, Burst: 20})
	report(t, c)
}

// checkRefilling holds what clients saw of refilling buckets against I2 and I7 of docs/internals/architecture.md.
func checkRefilling(t *testing.T, samples []sample, begin time.Time, limit *nemesis.Limit) {
	t.Helper()
	keys := map[string][]nemesis.Answer{}
	for _, s := range samples {
		keys[s.key] = append(keys[s.key], nemesis.Answer{
			Key: s.key, Limit: limit, Cost: int(s.cost), Start: s.at.Add(-s.took).Sub(begin), End: s.at.Sub(begin),
			Allowed: s.answer.Allowed, Degraded: s.answer.Degraded, Err: s.err,
		})
	}
	allowed, denied, most, left := 0, 0, 0, 0.0
	for key, answers := range keys {
		slices.SortFunc(answers, func(a, b nemesis.Answer) int { return cmp.Compare(a.End, b.End) })
		over := nemesis.Beyond(answers)
		if most = max(most, over); over > 0 {
			t.Errorf("key %s gave %d tokens beyond its limit in a window of time", key, over)
		}
		for _, a := range answers {
			switch {
			case a.Err != nil || a.Degraded:
			case a.Allowed:
				allowed++
			default:
				denied++
				spare := nemesis.Spare(answers, a)
				// A bucket gets no tokens back while it moves to another node, which costs it less than a
				// token.
				if left = max(left, spare); spare >= 1 {
					t.Errorf("key %s was denied %d tokens %v after the begin, with at least %.2f more left",
						key, a.Cost, a.End, spare)
				}
			}
		}
	}
	t.Logf("%d keys, %d allowed, %d denied; most beyond a limit: %d; most left beyond the cost of a denied check: %.2f",
		len(keys), allowed, denied, most, left)
	if allowed == 0 || denied == 0 {
		t.Error("the load has met no limit")
	}
}
