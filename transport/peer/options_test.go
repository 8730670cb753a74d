package peer

import (
	"slices"
	"testing"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/replication"
)

// A window with a lock arrives whole, and a node that ignores the new fields finds a kind that it knows.
func TestLockedWindowOnTheWire(t *testing.T) {
	l, _ := bucket.NewWindow(2, time.Hour)
	l, _ = l.WithOptions(bucket.Options{Lockout: time.Minute})
	s := bucket.New(bucket.Config{})
	for range 3 {
		s.Take(&bucket.Take{Name: "login", Key: "k", Limit: l, Cost: 1})
	}
	states, _ := s.Export(0, -1, 10, nil)
	w := chunksToWire([]replication.Chunk{{States: states}})
	if got, err := statesFromWire(w); err != nil || !slices.Equal(got, states) || got[0].Lock.Until == 0 || got[0].Deficit != 2 {
		t.Errorf("%+v, %v, want %+v", got, err, states)
	}
	if kind := w.Buckets.Rules[0].Kind; kind != "hold 1h0m0s" {
		t.Errorf("the kind is %q, which an older node refuses", kind)
	}
	w.Details[0].LockUntilUnixNs = 1
	if _, err := statesFromWire(w); err == nil {
		t.Error("a lock that ends before it begins was accepted")
	}
}

func TestWaitsAndDryRunsOnTheWire(t *testing.T) {
	l, _ := limit(t, 1, 1, 1).WithOptions(bucket.Options{MaxWait: time.Minute})
	sent := []checkRequest{
		{take: bucket.Take{Limit: l, Cost: 1}, seq: 1, timeout: time.Second},
		{take: bucket.Take{Limit: l, Cost: 1, MaxWait: time.Second}, seq: 2, timeout: time.Second},
		{take: bucket.Take{Limit: l, DryCost: 3}, seq: 3, timeout: time.Second},
	}
	if got, _, err := checksFromWire(checksToWire(sent), nil, nil); err != nil || !slices.Equal(got, sent) {
		t.Errorf("%+v, %v, want %+v", got, err, sent)
	}
	w, want := newOutcomes(), []checkResponse(nil)
	for i, d := range []bucket.Decision{{}, {Allowed: true, Wait: 7}, {LockedFor: 9}, {}} {
		want = append(want, checkResponse{uint64(i), bucket.Outcome{Decision: d}})
		w.add(uint64(i), &want[i].outcome)
	}
	if got, err := outcomesFromWire(w.wire, nil); err != nil || !slices.Equal(got, want) {
		t.Errorf("%+v, %v, want %+v", got, err, want)
	}
}
