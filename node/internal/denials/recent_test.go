package denials

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tokenring/tokenring/bucket"
)

func TestDenials(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		denied := func(retry time.Duration) bucket.Outcome {
			return bucket.Outcome{Decision: bucket.Decision{RetryAfter: retry}}
		}
		for _, c := range []struct {
			name          string
			cost, asked   int64
			outcome       bucket.Outcome
			before, after time.Duration // when the denial still counts, and when it must be forgotten
		}{
			{"a token refills soon", 1, 1, denied(300 * time.Millisecond), 290 * time.Millisecond, 310 * time.Millisecond},
			{"a token refills much later", 1, 5, denied(time.Hour), 990 * time.Millisecond, 1010 * time.Millisecond},
			{"no token refills", 1, 1, denied(bucket.Never), 990 * time.Millisecond, 1010 * time.Millisecond},
			{"the same cost as before", 5, 5, denied(time.Hour), 990 * time.Millisecond, 1010 * time.Millisecond},
			{"a smaller cost than before", 5, 1, denied(time.Hour), 0, 0},
			{"it was allowed", 1, 1, bucket.Outcome{Decision: bucket.Decision{Allowed: true}}, 0, 0},
			{"to look is allowed", 1, 0, denied(time.Hour), 0, 0},
		} {
			d := NewRecent()
			take := bucket.Take{Name: "api", Key: "k", Cost: c.cost}
			d.Add(&take, &c.outcome, time.Now(), 0, 1)
			take.Cost = c.asked
			if other := (bucket.Take{Name: "ap", Key: "ik", Cost: 1}); d.Has(&other) {
				t.Errorf("%s: another bucket counts as empty, too", c.name)
			}
			time.Sleep(c.before)
			if d.Has(&take) != (c.before > 0) {
				t.Errorf("%s: after %v the bucket counts as empty: %t", c.name, c.before, c.before == 0)
			}
			time.Sleep(c.after - c.before)
			if d.Has(&take) {
				t.Errorf("%s: after %v the bucket still counts as empty", c.name, c.after)
			}
		}
	})
}

// A denial of a larger cost does not replace the denial of a smaller one.
func TestSmallerDenialStays(t *testing.T) {
	d, denied := NewRecent(), &bucket.Outcome{Decision: bucket.Decision{RetryAfter: bucket.Never}}
	one, two := bucket.Take{Name: "api", Key: "k", Cost: 1}, bucket.Take{Name: "api", Key: "k", Cost: 2}
	d.Add(&one, denied, time.Now(), 0, 1)
	if d.Add(&two, denied, time.Now(), 0, 1); !d.Has(&one) || !d.Has(&two) {
		t.Errorf("of one token denied: %t, of two: %t, want both", d.Has(&one), d.Has(&two))
	}
}

func TestDenialsAreInvalidated(t *testing.T) {
	denied := &bucket.Outcome{Decision: bucket.Decision{RetryAfter: bucket.Never}}
	for cost, stays := range map[int64]bool{-1: false, bucket.Reset: false, 5: false, 4: true, 0: true} {
		synctest.Test(t, func(t *testing.T) {
			d, take := NewRecent(), bucket.Take{Cost: 5}
			d.Add(&take, denied, time.Now(), 0, 1)
			if d.Has(&bucket.Take{Cost: 5, Version: 1}) {
				t.Error("the denial survives an edit of the limit")
			}
			d.Add(&bucket.Take{Cost: cost}, &bucket.Outcome{Decision: bucket.Decision{Allowed: true}}, time.Now(), 0, 1)
			if d.Has(&take) != stays {
				t.Errorf("after cost %d was allowed, cost 5 is denied: %t", cost, !stays)
			}
		})
	}
}

func TestDenialsOfManyClients(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const clients = 5000
		d, lost := NewRecent(), 0
		for i := range clients {
			d.Add(&bucket.Take{Key: fmt.Sprint(i), Cost: 1}, &bucket.Outcome{Decision: bucket.Decision{RetryAfter: bucket.Never}}, time.Now(), 0, 1)
		}
		for i := range clients {
			if !d.Has(&bucket.Take{Key: fmt.Sprint(i), Cost: 1}) {
				lost++
			}
		}
		if lost > clients/500 {
			t.Errorf("%d of %d denials were evicted", lost, clients)
		}
	})
}

// The bucket's other usage may expire at any moment, so the count must not stay at that level.
func TestConfirmedRefundClearsTheCount(t *testing.T) {
	window, err := bucket.NewWindow(5, time.Hour)
	if err != nil {
		t.Fatal(err)
	}
	synctest.Test(t, func(t *testing.T) {
		d, whole := NewRecent(), bucket.Take{Limit: window, Cost: 5}
		d.Add(&whole, new(bucket.Outcome), time.Now(), 0, 1)
		d.CountAllowed(&bucket.Take{Limit: window, Cost: 1})
		before := d.WillDeny(&whole)
		d.Add(&bucket.Take{Limit: window, Cost: -1}, &bucket.Outcome{Decision: bucket.Decision{Allowed: true, Burst: 5, Remaining: 1}}, time.Now(), 0, 1)
		if after := d.WillDeny(&whole); !before || after {
			t.Errorf("the whole window is denied before the refund: %t, and after it: %t", before, after)
		}
	})
}
