package denials

import (
	"testing"
	"time"

	"github.com/tokenring/tokenring/bucket"
)

// Only a bucket that denies one check after another is denied from the cache, and no longer than until its next
// token comes.
func TestFloods(t *testing.T) {
	f := NewFloods()
	pass := func(d time.Duration) { f.start = f.start.Add(-d) }
	take := bucket.Take{Name: "api", Key: "x", Cost: 1, Version: 7}
	denial := bucket.Outcome{Decision: bucket.Decision{Burst: 20, RetryAfter: time.Minute, ResetAfter: time.Hour}}
	known := func(t bucket.Take) bool {
		_, _, ok := f.Lookup(&t)
		return ok
	}
	for range 3 * FloodAfter { // ten in 200 ms are no flood
		f.Add(&take, &denial, "b")
		pass(FloodTTL / 5)
		if known(take) {
			t.Fatal("a bucket that denies 50 checks a second is denied from the cache")
		}
	}
	pass(time.Minute)
	for range FloodAfter {
		if known(take) {
			t.Fatal("a few denials are enough")
		}
		f.Add(&take, &denial, "b")
	}
	pass(FloodTTL / 2)
	got, node, ok := f.Lookup(&take)
	if !ok || node != "b" || got.Allowed || got.Burst != 20 || got.RetryAfter > time.Minute-FloodTTL/2 || got.RetryAfter < 50*time.Second {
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
	pass(FloodTTL)
	if known(take) {
		t.Errorf("the denial counts for longer than %v", FloodTTL)
	}
	f.Add(&take, &denial, "b") // the flood goes on, so one more denial is enough
	if !known(take) {
		t.Error("the flood has ended although the bucket denies on")
	}
	f.Forget(&take)
	if known(take) {
		t.Error("the denial counts although tokens were given back")
	}
	denial.RetryAfter = 5 * time.Millisecond
	for range FloodAfter {
		f.Add(&take, &denial, "b")
	}
	pass(denial.RetryAfter)
	if known(take) {
		t.Error("the denial counts for longer than the next token needs")
	}
}
