package bucket

import (
	"math"
	"testing"
	"testing/synctest"
	"time"
)

// stashed returns the stash of another node with one operation, which that node has owed for a time.
func (o owner) stashed(cost int64, age time.Duration) []State {
	time.Sleep(50 * time.Millisecond)
	stash := New(Config{}).NewStash()
	stash.Record(&Take{Name: "api", Key: "k", Limit: o.limit, Cost: cost, Charge: true, Age: age})
	states, _ := stash.Export(0, -1, math.MaxInt, nil)
	time.Sleep(50 * time.Millisecond)
	return states
}

// A stashed refund cancels the usage that it has overtaken, even if the owner decides other checks meanwhile, and no later usage.
func TestRefundOvertakesOwedUsage(t *testing.T) {
	l, _ := LimitOf("quota month UTC", 0, 0, 100000)
	l, _ = l.WithBilling(Billing{Keep: time.Hour})
	for name, c := range map[string]struct {
		play func(owner)
		want int64
	}{
		"a take between two stashes": {func(o owner) {
			take := o.stashed(100, time.Second)
			o.Join(0, o.stashed(-99, time.Second))
			o.take(1, 0)
			o.Join(0, take)
		}, 2},
		"a stash that begins after the refund": {func(o owner) {
			o.take(-99, 0)
			o.Join(0, o.stashed(100, time.Second))
		}, 1},
		"each of two nodes has the refund of the other's take": {func(o owner) {
			other := o.stashed(100-99, time.Second)
			stash := New(Config{}).NewStash()
			for _, cost := range []int64{-99, 100} {
				stash.Record(&Take{Name: "api", Key: "k", Limit: l, Cost: cost, Charge: true, Age: time.Millisecond})
				time.Sleep(time.Second)
			}
			stash.JoinInto(0, o.Store)
			o.Join(0, other)
		}, 2},
		"an owed charge after a stashed refund": {func(o owner) {
			o.Join(0, o.stashed(-99, time.Millisecond))
			o.Take(&Take{Name: "api", Key: "k", Limit: l, Cost: 100, Charge: true, Age: time.Second})
		}, 1},
		"two stashed refunds of more than the known usage": {func(o owner) {
			o.take(100, 0)
			take := o.stashed(100, time.Second)
			o.Join(0, o.stashed(-99, time.Second))
			o.Join(0, o.stashed(-99, time.Second))
			o.take(1, 0)
			o.Join(0, take)
		}, 3},
		"a refund while a credit cancels the owner's usage": {func(o owner) {
			o.take(100, 0)
			take := o.stashed(150, time.Second)
			o.Join(0, o.stashed(-100, time.Second))
			o.Join(0, o.stashed(100, time.Millisecond))
			o.take(-99, 0)
			o.Join(0, take)
		}, 151},
		"usage after an excessive refund": {func(o owner) {
			o.Join(0, o.stashed(-900, time.Second))
			time.Sleep(10 * time.Second)
			o.take(1, 0)
			o.Take(&Take{Name: "api", Key: "k", Limit: l, Cost: 10, Charge: true, Age: time.Second})
			o.Join(0, o.stashed(100, time.Second))
		}, 111},
		"a failure long after an excessive refund": {func(o owner) {
			o.take(-900, 0)
			time.Sleep(time.Hour)
			take := o.stashed(100, time.Second)
			o.Join(0, o.stashed(-1, time.Minute))
			o.take(1, 0)
			o.Join(0, take)
		}, 101},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				time.Sleep(time.Hour) // so that the operations are of this period
				o := claim(l)
				c.play(o)
				if merged := claim(l, o.copy()).used(); o.used() != c.want || merged != c.want {
					t.Errorf("%d used, and %d after a failover, want %d", o.used(), merged, c.want)
				}
			})
		})
	}
}
