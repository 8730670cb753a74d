package bucket

import (
	"testing"
	"testing/synctest"
	"time"
)

// A node has owed a charge of 500 for ten seconds. What has overtaken it has the effect that it would have had in order.
func TestOwedChargeIsOvertaken(t *testing.T) {
	l, _ := LimitOf("quota month UTC", 0, 0, 1000)
	for name, c := range map[string]struct {
		cost    int64
		ago     time.Duration
		applied bool // an earlier attempt has arrived, which did not say that it was owed
		want    int64
	}{
		"a refund":                 {-300, time.Second, false, 207},
		"a refund and an attempt":  {-300, time.Second, true, 207},
		"a larger refund":          {-900, time.Second, false, 7},
		"a refund and a slow link": {-300, 10*time.Second + 50*time.Millisecond, false, 207}, // which the age does not include
		"a refund that came first": {-300, time.Minute, false, 507},
		"a reset":                  {Reset, time.Second, false, 7},
		"a reset that came first":  {Reset, time.Minute, false, 507},
	} {
		synctest.Test(t, func(t *testing.T) {
			o := claim(l)
			o.take(c.cost, 0)
			time.Sleep(c.ago)
			o.take(7, 0)
			before := o.copy()
			owed := Take{Name: "api", Key: "k", Limit: l, Cost: 500, Charge: true, Age: 10 * time.Second}
			if c.applied {
				o.take(500, 0)
				owed.Cost, owed.Applied = 0, 500
			}
			o.Take(&owed)
			if merged := claim(l, before, o.copy()).used(); o.used() != c.want || merged != c.want {
				t.Errorf("%s: %d used, and %d after a merge, want %d", name, o.used(), merged, c.want)
			}
		})
	}
}

// The repeat of a refund that was applied has the form of a charge of no tokens.
func TestRepeatedRefundChangesNothing(t *testing.T) {
	l, _ := LimitOf("quota month UTC", 0, 0, 1000)
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(time.Hour) // so that the refund is of this period
		o := claim(l)
		o.take(500, 0)
		o.take(-300, 0)
		if o.Take(&Take{Name: "api", Key: "k", Limit: l, Applied: -300, Charge: true, Age: time.Second}); o.used() != 200 {
			t.Errorf("%d used, want 200", o.used())
		}
	})
}

// The owner that has the credit of a refund fails over before the owed charge arrives. The refund counts once, also if each side
// of a network partition gets such a charge.
func TestCreditOutlivesAFailover(t *testing.T) {
	l, _ := LimitOf("quota month UTC", 0, 0, 1000)
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(time.Hour) // so that the charges are of this period
		first := claim(l)
		first.take(-300, 0)
		var sides [][]State
		for range 2 {
			next := claim(l, first.copy())
			next.take(7, 0)
			for _, want := range []int64{7, 107} {
				next.Take(&Take{Name: "api", Key: "k", Limit: l, Cost: 200, Charge: true, Age: 10 * time.Second})
				if merged := claim(l, first.copy(), next.copy()).used(); next.used() != want || merged != want {
					t.Errorf("%d used, and %d after a merge, want %d", next.used(), merged, want)
				}
			}
			sides = append(sides, next.copy())
		}
		if used := claim(l, sides...).used(); used != 514 {
			t.Errorf("%d used after the sides have merged, want 514", used)
		}
	})
}

// Takes that other nodes send have an id, and each of them looks for a credit.
func TestLookingForACreditAllocatesNothing(t *testing.T) {
	l, _ := LimitOf("quota 876000h", 0, 0, 1000)
	o := claim(l)
	o.take(-300, 0)
	take := Take{Name: "api", Key: "k", Limit: l, Cost: 1, ID: OpID{Stream: 7, Seq: 1}}
	var last Outcome
	if n := testing.AllocsPerRun(100, func() { last = o.Take(&take) }); n != 0 || !last.Redeemable {
		t.Errorf("a take allocates %v times, and gets %+v", n, last)
	}
}
