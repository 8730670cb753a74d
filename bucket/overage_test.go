package bucket_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/tokenring/tokenring/bucket"
)

func reportedQuota(t *testing.T, s *bucket.Store) int64 {
	t.Helper()
	rows, err := s.Usage(0, bucket.UsageQuery{Name: "api"}, nil)
	if err != nil || len(rows) != 1 {
		t.Fatalf("the report is %v, %v", rows, err)
	}
	return rows[0].Quota
}

// One edit lowers a plain quota and adds keep_usage, so the sweep gives it to an idle key.
func TestSweepCreatesNoOverage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := bucket.New(bucket.Config{})
		s.Claim(0)
		s.Take(billedTake(t, "UTC", 6000, bucket.Billing{}, 3000))
		lower := billedTake(t, "UTC", 1000, bucket.Billing{Keep: time.Hour}, 10)
		lower.Version, lower.Charge = 1, true
		s.FollowEdits(func(take *bucket.Take) { take.Limit, take.Version = lower.Limit, lower.Version })
		s.Sweep(1)
		if states, _ := s.Export(0, -1, 1, nil); states[0].Limit != lower.Limit {
			t.Fatalf("the sweep has left %+v", states[0])
		}
		swept := reportedQuota(t, s)
		s.Take(lower)
		if charged := reportedQuota(t, s); swept != 3000 || charged != 3000 {
			t.Errorf("the report has a quota of %d, and %d after a charge, expected 3000", swept, charged)
		}
	})
}

// Only usage that a former quota has covered gives a key of a plain quota a tier, which later charges leave as it is.
func TestCoveredUsageCostsNothingPerCheck(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := bucket.New(bucket.Config{})
		s.Claim(0)
		for _, step := range []struct {
			quota, cost int64
			recorded    bool
		}{{9000, 3000, false}, {6000, 1, false}, {1000, 1, true}} {
			s.Take(billedTake(t, "UTC", step.quota, bucket.Billing{}, step.cost))
			if states, _ := s.Export(0, -1, 1, nil); (states[0].Tiers != "") != step.recorded {
				t.Errorf("%+v: the bucket has the tiers %q", step, states[0].Tiers)
			}
		}
		charge := billedTake(t, "UTC", 1000, bucket.Billing{}, 1)
		charge.Charge = true
		if n := testing.AllocsPerRun(100, func() { s.Take(charge) }); n != 0 || reportedQuota(t, s) != 3001 {
			t.Errorf("a charge allocates %v times, and the report has a quota of %d, expected 3001", n, reportedQuota(t, s))
		}
	})
}
