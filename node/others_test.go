package node

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/ring"
)

func daily(t *testing.T, tokens int64) bucket.Limit {
	t.Helper()
	every, err := bucket.Every(24 * time.Hour)
	if err != nil {
		t.Fatal(err)
	}
	l, err := bucket.NewQuota(tokens, every)
	if err != nil {
		t.Fatal(err)
	}
	return l
}

// Joint checks that bring their limits along have an answer each: what is left, and whether their own limit
// allows them.
func TestJointChecksWithAnswersOfTheirOwn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := cluster(t, Config{})
		ask := func(cost int64, buckets ...string) []Answer {
			var checks []Check
			for _, name := range buckets {
				tokens := map[string]int64{"five": 5, "two": 2, "one": 1}[name]
				checks = append(checks, Check{
					Inline: true, Rule: daily(t, tokens), Bucket: "inline day", Limit: name, Key: name, Cost: cost, Joint: true, Apart: true,
				})
			}
			checks[len(checks)-1].Joint = false
			return n.all(t.Context(), checks)
		}
		for i, c := range []struct {
			cost    int64
			buckets []string
			allowed []bool
			left    []int64
		}{
			{1, []string{"five", "two"}, []bool{true, true}, []int64{4, 1}},
			{1, []string{"five", "two"}, []bool{true, true}, []int64{3, 0}},
			{1, []string{"five", "two"}, []bool{true, false}, []int64{3, 0}},
			{1, []string{"two", "five"}, []bool{false, true}, []int64{0, 3}},
			{1, []string{"one", "five"}, []bool{true, true}, []int64{0, 2}},
			{1, []string{"one", "five", "two"}, []bool{false, true, false}, []int64{0, 2, 0}},
			{3, []string{"five", "one"}, []bool{false, false}, []int64{2, 0}},
		} {
			for j, a := range ask(c.cost, c.buckets...) {
				if a.Err != nil || a.Degraded || a.Allowed != c.allowed[j] || a.Remaining != c.left[j] || a.ResetAfter <= 0 {
					t.Errorf("call %d, %s: %+v, want allowed %v and %d left", i, c.buckets[j], a, c.allowed[j], c.left[j])
				}
			}
		}
	})
}

// Checks with a limit of their own are counted under the names that were announced, and the others as inline.
func TestNamesOfOtherLimits(t *testing.T) {
	n := cluster(t, Config{})
	ask := func(limit, bucketName string) string {
		return n.one(t.Context(), Check{Inline: true, Rule: daily(t, 5), Bucket: bucketName, Limit: limit, Key: "k", Cost: 1}).Limit
	}
	n.SetOthers([]string{"shop:user"})
	for _, c := range [][3]string{
		{"shop:user", "inline day", "shop:user"}, {"shop:other", "inline day", InlineLimit}, {"shop:user", "", InlineLimit},
	} {
		if got := ask(c[0], c[1]); got != c[2] {
			t.Errorf("a check of limit %q and bucket %q is counted as %q, want %q", c[0], c[1], got, c[2])
		}
	}
	n.SetLimits(limits.Default(limits.Allow))
	if !n.Counts("shop:user") {
		t.Error("new limits have removed the name of another one")
	}
	if n.SetOthers(nil); n.Counts("shop:user") || ask("shop:user", "inline day") != InlineLimit {
		t.Error("a name that is gone is still counted")
	}
}

// A caller with a smaller time budget gets the answer of the failure policy earlier. A node that gets hardly any
// time is not taken for dead.
func TestCallersWithLittleTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPeers()
		p.set("b", silent)
		n := cluster(t, Config{Peers: p, Budget: 100 * time.Millisecond}, "b")
		key := keyOf(t, n, DefaultLimit, "b")
		within := func(budget time.Duration) {
			answers, begin := make([]Answer, 1), time.Now()
			n.CheckWithin(t.Context(), budget, []Check{{Key: key, Cost: 1}}, answers)
			if took := time.Since(begin); answers[0].Err != nil || !answers[0].Degraded || took != budget {
				t.Fatalf("within %v: %+v after %v", budget, answers[0], took)
			}
		}
		for range 1000 {
			within(time.Millisecond)
		}
		if got := p.count("b"); got != 1000 {
			t.Errorf("asked %d times of 1000: the breaker has opened", got)
		}
		within(15 * time.Millisecond)
	})
}

// A caller's time budget is for all round trips of a joint check together. So the answer comes in time, also if each
// node answers but is far away. What a denied check has taken comes back.
func TestJointChecksOfCallersWithLittleTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const budget = 15 * time.Millisecond
		p := newPeers()
		holder := New(Config{ID: "b", Store: Memory(bucket.New(bucket.Config{Shards: ring.Partitions}))})
		n := jointCluster(t, Config{Peers: p}, "b")
		defer n.Close(context.Background())
		key := n.keyWhere(map[string]string{"b": "b", "c": "b", "large": "b", "small": "b"})
		within := func(what string, want bool, checks []Check) {
			t.Helper()
			answers, begin := make([]Answer, len(checks)), time.Now()
			n.CheckWithin(t.Context(), budget, checks, answers)
			if took := time.Since(begin); took > budget || answers[0].Err != nil || answers[0].Allowed != want {
				t.Errorf("%s: %+v after %v, want allowed %v within %v", what, answers[0], took, want, budget)
			}
		}
		away := 6 * time.Millisecond
		p.set("b", func(ctx context.Context, takes []bucket.Take, outs []bucket.Outcome) {
			select {
			case <-ctx.Done():
				setErr(outs, ErrLate)
			case <-time.After(away):
				holder.Take(ctx, takes, outs)
			}
		})
		within("a node far away", true, jointly(key, 1, "small", "large"))

		// Another client takes the last tokens of b after the look.
		p.set("b", func(ctx context.Context, takes []bucket.Take, outs []bucket.Outcome) {
			time.Sleep(away)
			holder.Take(ctx, takes, outs)
			for i := range takes {
				if takes[i].Name == "b" && takes[i].Cost == 1 {
					outs[i] = bucket.Outcome{Decision: bucket.Decision{Burst: 5, RetryAfter: bucket.Never}}
				}
			}
		})
		away = 4 * time.Millisecond
		before := n.lefts(t, key, "c")
		within("a denial", false, jointly(key, 1, "c", "b"))
		time.Sleep(2 * settleInterval)
		synctest.Wait()
		if after := n.lefts(t, key, "c"); after[0] != before[0] {
			t.Errorf("a denied check has taken %d tokens", before[0]-after[0])
		}
	})
}
