package redisstore

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/test/support/decisions"
	"github.com/tokenring/tokenring/test/support/redistest"
)

func TestOperationsApplyOnce(t *testing.T) {
	s := newStore(t, redistest.Start(t).URL())
	for _, kind := range []string{"", "quota 876000h0m0s", "window 1h0m0s"} {
		l, _ := bucket.LimitOf(kind, 0, 0, 1000)
		take := bucket.Take{Name: "api", Key: "k", Limit: l, ID: bucket.OpID{Stream: 7, Sent: time.Now().UnixNano()}}
		for i, step := range []struct {
			seq        uint64
			cost, left int64
			charge     bool
		}{
			{1, 100, 900, true}, {1, 100, 900, true},
			{2, -100, 1000, false}, {1, 100, 1000, true}, // the ids outlive a full bucket
			{0, 950, 50, false}, {2, -100, 50, false},
			{3, 60, 50, false}, {3, 60, 0, true}, // a denied take has not used its id
		} {
			take.ID.Seq, take.Cost, take.Charge = step.seq, step.cost, step.charge
			if got := mustTake(t, s, take); got.Remaining != step.left {
				t.Fatalf("%q, step %d: %+v, want %d remaining", kind, i, got, step.left)
			}
		}
		for take.ID.Seq = 4; take.ID.Seq < 600; take.ID.Seq++ {
			mustTake(t, s, take)
		}
		take.ID.Seq, take.Repeat = 4, true
		if got := takeOne(t.Context(), s, take); got.Err != errForgotten {
			t.Errorf("%q: the repeat of an id that was pushed out got %+v", kind, got)
		}
	}
}

func TestRepeatedTakesWithOptions(t *testing.T) {
	s, clock := newStoreWithClock(t, redistest.Start(t))
	clock.set(decisions.Start)
	const hour = time.Hour
	for i, step := range []struct {
		kind                  string
		seq                   uint64
		maxWait               time.Duration
		allowed               bool
		wait, full, lockedFor time.Duration
	}{
		{"", 1, day, true, 0, hour, 0}, {"", 2, day, true, hour, 2 * hour, 0}, {"", 2, day, true, hour, 2 * hour, 0},
		{"", 3, day, true, 2 * hour, 3 * hour, 0},
		{"", 2, day, true, 2 * hour, 3 * hour, 0}, {"", 2, hour, true, hour, 3 * hour, 0}, // the last wait, at most its own bound
		{"window 1h0m0s", 1, 0, true, 0, hour, 0}, {"window 1h0m0s", 1, 0, true, 0, hour, 0}, // a repeat does not lock
		{"window 1h0m0s", 2, 0, false, 0, hour, time.Second}, {"window 1h0m0s", 2, 0, false, 0, hour, time.Second},
		{"window 1h0m0s", 1, 0, true, 0, hour, time.Second},
	} {
		options := bucket.Options{Lockout: time.Second}
		if step.kind == "" {
			options.MaxWait = day
		}
		take := fivePerHour(t, step.kind, options, 5)
		take.ID, take.MaxWait = bucket.OpID{Stream: 7, Seq: step.seq}, step.maxWait
		if d := mustTake(t, s, take); d.Allowed != step.allowed || d.Wait != step.wait || d.ResetAfter != step.full || d.LockedFor != step.lockedFor {
			t.Fatalf("step %d: got %+v, expected %+v", i, d, step)
		}
	}
}

// A take that only the lock has denied has not used its id, or its repeat would be allowed for nothing.
func TestRepeatOfALockedTakeIsDenied(t *testing.T) {
	s, clock := newStoreWithClock(t, redistest.Start(t))
	clock.set(decisions.Start)
	for _, kind := range lockingKinds {
		take := fivePerHour(t, kind, bucket.Options{Lockout: day}, 3)
		mustTake(t, s, take)
		mustTake(t, s, take)
		take.Cost, take.ID = 1, bucket.OpID{Stream: 7, Seq: 1}
		if first, repeat := mustTake(t, s, take), mustTake(t, s, take); first.Allowed || repeat.Allowed {
			t.Errorf("%q: got %+v and %+v", kind, first, repeat)
		}
	}
}

// The credit of a refund offsets a charge that was owed before it, and nothing else.
func TestRefundOvertakesAnOwedCharge(t *testing.T) {
	s := newStore(t, redistest.Start(t).URL())
	l, _ := bucket.LimitOf("quota 876000h0m0s", 0, 0, 1000)
	for i, step := range []struct {
		seq        uint64
		cost, used int64
		age        time.Duration
	}{
		{1, -300, 0, 0}, {2, 7, 7, 0},
		{3, 100, 7, time.Minute},
		{4, 500, 507, 0}, {4, 500, 307, time.Minute}, {4, 500, 307, time.Minute}, // the first attempt has no age
		{5, -900, 0, 0}, {6, bucket.Reset, 0, 0}, {7, 20, 20, time.Minute},
	} {
		take := bucket.Take{Name: "api", Key: "k", Limit: l, Cost: step.cost, Charge: step.cost > 0, Age: step.age}
		take.ID = bucket.OpID{Stream: 7, Seq: step.seq}
		if got := takeOne(t.Context(), s, take); got.Err != nil || got.Used != step.used {
			t.Fatalf("step %d: %+v, want %d used", i, got, step.used)
		}
	}
}

// An owed charge uses the excess of a refund once, however often it arrives.
func TestRepeatUsesAnExcessRefundOnce(t *testing.T) {
	s, clock := newStoreWithClock(t, redistest.Start(t))
	l, _ := bucket.LimitOf("quota month UTC", 0, 0, 1000)
	for name, attempts := range decisions.Repeats() {
		for i, a := range attempts {
			clock.set(decisions.Start.Add(time.Hour + time.Duration(i)*time.Second))
			if got := takeOne(t.Context(), s, a.Take(name, l)); got.Err != nil || got.Used != a.Used {
				t.Errorf("%s, attempt %d: %d used, %v, want %d", name, i, got.Used, got.Err, a.Used)
			}
		}
	}
}

// Each take that finds a credit is listed, so the list must be bounded, and end with the credit.
func TestRedeemableOperationsAreBounded(t *testing.T) {
	s, clock := newStoreWithClock(t, redistest.Start(t))
	clock.set(decisions.Start)
	l, _ := bucket.LimitOf("quota month UTC", 0, 0, 1000)
	take := decisions.Attempt{Seq: 1, Cost: -300}.Take("k", l)
	listed := func() int {
		return strings.Count(clock.client.HGet(t.Context(), storeKey(&take), "redeemable").Val(), " ")
	}
	for ; take.ID.Seq < 600; take.ID.Seq, take.Cost = take.ID.Seq+1, 1 {
		mustTake(t, s, take)
	}
	during := listed()
	clock.set(decisions.Start.Add(time.Hour))
	mustTake(t, s, take)
	if after := listed(); during != 512 || after != 0 {
		t.Errorf("%d operations are listed, and %d after the credit has expired, want 512 and 0", during, after)
	}
}

// The age of a charge lacks its time on the network, so a refund that followed it closely can seem to have come first.
func TestRefundOvertakesAChargeOnASlowLink(t *testing.T) {
	s, clock := newStoreWithClock(t, redistest.Start(t))
	l, _ := bucket.LimitOf("quota 876000h0m0s", 0, 0, 1000)
	for i, c := range []struct {
		ahead, timeout time.Duration
		want           int64
	}{
		{50 * time.Millisecond, 0, 200}, {150 * time.Millisecond, 0, 500},
		{1900 * time.Millisecond, 2 * time.Second, 200}, {2100 * time.Millisecond, 2 * time.Second, 500},
	} {
		take := bucket.Take{Name: "api", Key: fmt.Sprint(i), Limit: l, Cost: -300, ID: bucket.OpID{Stream: 7, Seq: 1}}
		clock.set(decisions.Start)
		mustTake(t, s, take)
		clock.set(decisions.Start.Add(time.Second + c.ahead))
		take.Cost, take.Charge, take.Age, take.Timeout, take.ID.Seq = 500, true, time.Second, c.timeout, 2
		if got := takeOne(t.Context(), s, take); got.Err != nil || got.Used != c.want {
			t.Errorf("a refund that seems %v older, with a timeout of %v: %+v, want %d used", c.ahead, c.timeout, got, c.want)
		}
	}
}
