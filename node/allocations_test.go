package node

import (
	"fmt"
	"testing"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/ring"
	"github.com/tokenring/tokenring/test/support/alloc"
)

// localCall returns a function that checks so many keys of the limit "allows" or "denies" on a single node. Their
// buckets exist already.
func localCall(t testing.TB, limit string, keys int) func() {
	set, err := limits.Parse([]byte("limits: [{name: allows, rate: 1/s, burst: 1000000000}, {name: denies, rate: 1/h, burst: 1}]"), limits.Allow)
	if err != nil {
		t.Fatal(err)
	}
	n := New(Config{
		ID: "self", Boot: bootOf("self"), Holders: newHolders(), Limits: set, Store: Memory(bucket.New(bucket.Config{Shards: ring.Partitions})),
	})
	place(n)
	checks, answers := make([]Check, keys), make([]Answer, keys)
	for i := range checks {
		checks[i] = Check{Limit: limit, Key: fmt.Sprint("user:", i), Cost: 1}
	}
	ctx := t.Context()
	n.Check(ctx, 0, checks, answers)
	return func() {
		n.Check(ctx, 0, checks, answers)
		if a := &answers[keys-1]; a.Err != nil || a.Degraded || a.Allowed != (limit == "allows") {
			t.Fatalf("the limit that %s answers %+v", limit, *a)
		}
	}
}

func TestLocalChecksAllocateNothing(t *testing.T) {
	alloc.SkipUnderRace(t)
	for _, limit := range []string{"allows", "denies"} {
		for _, keys := range []int{1, 64} {
			if got := testing.AllocsPerRun(100, localCall(t, limit, keys)); got != 0 {
				t.Errorf("a call with %d checks of the limit that %s allocates %v times", keys, limit, got)
			}
		}
	}
}

// BenchmarkCallLocal measures a call with one check or a batch, which this node decides.
func BenchmarkCallLocal(b *testing.B) {
	for _, limit := range []string{"allows", "denies"} {
		for _, keys := range []int{1, 64} {
			b.Run(fmt.Sprintf("%s/keys=%d", limit, keys), func(b *testing.B) {
				call := localCall(b, limit, keys)
				for b.Loop() {
					call()
				}
			})
		}
	}
}
