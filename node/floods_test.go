package node

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tokenring/tokenring/bucket"
)

// Only a bucket that denies one check after another is answered from memory, and no longer than until its next
// token comes.
func TestFloods(t *testing.T) {
	f := newFloods()
	pass := func(d time.Duration) { f.start = f.start.Add(-d) }
	take := bucket.Take{Name: "api", Key: "x", Cost: 1, Version: 7}
	denial := bucket.Outcome{Decision: bucket.Decision{Burst: 20, RetryAfter: time.Minute, ResetAfter: time.Hour}}
	known := func(t bucket.Take) bool {
		_, _, ok := f.answer(&t)
		return ok
	}
	for range 3 * floodAfter { // ten in 200 ms are no flood
		f.add(&take, &denial, "b")
		pass(floodHolds / 5)
		if known(take) {
			t.Fatal("a bucket that denies 50 checks a second is answered from memory")
		}
	}
	pass(time.Minute)
	for range floodAfter {
		if known(take) {
			t.Fatal("a few denials are enough")
		}
		f.add(&take, &denial, "b")
	}
	pass(floodHolds / 2)
	got, node, ok := f.answer(&take)
	if !ok || node != "b" || got.Allowed || got.Burst != 20 || got.RetryAfter > time.Minute-floodHolds/2 || got.RetryAfter < 50*time.Second {
		t.Errorf("the answer from memory is %+v of %q, %t", got, node, ok)
	}
	larger, err := bucket.NewLimit(1, time.Second, 50)
	if err != nil {
		t.Fatal(err)
	}
	for what, other := range map[string]bucket.Take{
		"key": {Name: "api", Key: "y", Cost: 1, Version: 7}, "limit": {Name: "apo", Key: "x", Cost: 1, Version: 7},
		"version": {Name: "api", Key: "x", Cost: 1, Version: 8}, "cost": {Name: "api", Key: "x", Cost: 2, Version: 7},
		"burst": {Name: "api", Key: "x", Cost: 1, Version: 7, Limit: larger, Replace: true},
	} {
		if known(other) {
			t.Errorf("the denial counts for another %s", what)
		}
	}
	pass(floodHolds)
	if known(take) {
		t.Errorf("the denial counts for longer than %v", floodHolds)
	}
	f.add(&take, &denial, "b") // the flood goes on, so one more denial is enough
	if !known(take) {
		t.Error("the flood has ended although the bucket denies on")
	}
	f.forget(&take)
	if known(take) {
		t.Error("the denial counts although tokens were given back")
	}
	denial.RetryAfter = 5 * time.Millisecond
	for range floodAfter {
		f.add(&take, &denial, "b")
	}
	pass(denial.RetryAfter)
	if known(take) {
		t.Error("the denial counts for longer than the next token needs")
	}
}

// A client that goes on after it was denied causes a few messages to the holder of its bucket, and not one for
// each check.
func TestFloodStaysHere(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPeers()
		p.set("b", func(_ context.Context, _ []bucket.Take, outs []bucket.Outcome) {
			for i := range outs {
				outs[i] = bucket.Outcome{Decision: bucket.Decision{Burst: 20, RetryAfter: bucket.Never, ResetAfter: bucket.Never}}
			}
		})
		n := cluster(t, Config{Peers: p}, "b")
		key := keyOf(t, n, "api", "b")
		for i := range 5000 {
			answers := make([]Answer, 1)
			n.Check(t.Context(), 0, []Check{{Limit: "api", Key: key, Cost: 1}}, answers)
			if a := answers[0]; a.Allowed || a.Err != nil || a.Degraded || a.Node != "b" || a.Burst != 20 {
				t.Fatalf("answer %d is %+v", i, a)
			}
		}
		asked := p.count("b")
		if asked > 2500 { // a slow machine needs longer, and asks ten times a second
			t.Errorf("the holder was asked %d times for 5000 checks", asked)
		}
		t.Logf("the holder was asked %d times for 5000 checks", asked)
	})
}

// A bucket that is filled behind many denials, in the same call, is asked again at once.
func TestFloodEndsWithinACall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, filled := newPeers(), false
		p.set("b", func(_ context.Context, takes []bucket.Take, outs []bucket.Outcome) {
			for i := range outs {
				filled = filled || takes[i].Cost < 0
				outs[i] = bucket.Outcome{Decision: bucket.Decision{Allowed: filled, RetryAfter: bucket.Never}}
			}
		})
		n := cluster(t, Config{Peers: p}, "b")
		checks := slices.Repeat([]Check{{Limit: "api", Key: keyOf(t, n, "api", "b"), Cost: 1}}, 2*floodAfter)
		checks[len(checks)-1].Cost = bucket.Reset
		answers := make([]Answer, len(checks))
		n.Check(t.Context(), 0, checks, answers)
		if n.Check(t.Context(), 0, checks[:1], answers[:1]); !answers[0].Allowed {
			t.Errorf("after the bucket was filled: %+v", answers[0])
		}
	})
}
