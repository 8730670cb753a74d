package algo

import (
	"math/rand/v2"
	"testing"
	"time"
	"unique"

	"github.com/tokenring/tokenring/bucket/internal/calendar"
	"github.com/tokenring/tokenring/test/support/testseed"
)

// gcra is the algorithm as its authors write it: all that it keeps is the time at which the bucket is full.
type gcra struct{ full int64 }

func (g *gcra) take(now, interval, burst, cost int64) (allowed bool, remaining, reset int64) {
	next := max(g.full, now) + interval*cost
	allowed = cost <= burst && next <= now+interval*burst || cost <= 0
	if allowed {
		g.full = max(next, now)
	}
	reset = max(g.full-now, 0)
	return allowed, max((interval*burst-reset)/interval, 0), reset
}

// Checks of one bucket bring another rate and burst each time. They are decided as by the generic cell rate algorithm.
func TestRatesThatReplaceEachOther(t *testing.T) {
	for seed := range testseed.Count(t, 200) {
		r := rand.New(rand.NewPCG(seed, 0))
		var want gcra
		var b Cell
		now := int64(0)
		for i := range 200 {
			interval, burst := 1+r.Int64N(1000), 1+r.Int64N(20)
			l, err := NewLimit(1, time.Duration(interval), burst)
			if err != nil {
				t.Fatal(err)
			}
			if i == 0 {
				b = Cell{Level: full(l, calendar.Moment{}), Rule: unique.Make(Rule{Limit: l})}
			}
			now += r.Int64N(2000)
			take := &Request{Limit: l, Cost: r.Int64N(12) - 2, Replace: true}
			allowed, remaining, reset := want.take(now, interval, burst, take.Cost)
			got := b.decide(take, now)
			if got.Allowed != allowed || got.Remaining != remaining || int64(got.ResetAfter) != reset || got.Burst != burst {
				t.Fatalf("seed %d, check %d, %d of %d every %d ns: got %+v, want allowed %v, %d left, full after %d ns",
					seed, i, take.Cost, burst, interval, got, allowed, remaining, reset)
			}
			if !allowed && take.Cost <= burst {
				if again, _, _ := (&gcra{want.full}).take(now+int64(got.RetryAfter), interval, burst, take.Cost); !again {
					t.Fatalf("seed %d, check %d: denied again after %v", seed, i, got.RetryAfter)
				}
			}
		}
	}
}
