package bucket

import (
	"testing"
	"time"
)

// BenchmarkTakeOfEachKind measures a take, or the renewal of a lease, on a partition with a replica.
func BenchmarkTakeOfEachKind(b *testing.B) {
	for _, c := range []struct {
		name, kind string
		burst      int64
		lease      LeaseID
	}{
		{"rate", "", 1e9, LeaseID{}},
		{"quota", "quota month UTC", 1e15, LeaseID{}},
		{"concurrency", "hold 1h", 10, LeaseID{1}},
		{"window", "window 1ms", 10, LeaseID{}},
	} {
		b.Run(c.name, func(b *testing.B) {
			l, err := LimitOf(c.kind, 1e9, time.Second, c.burst)
			if err != nil {
				b.Fatal(err)
			}
			s := New(Config{})
			s.Claim(0)
			s.Track(0, 0, true)
			if !l.HasLeases() { // nobody reads the journal, and each lease would add a step
				s.Order(0, 0, s.NewJournal(), nil)
			}
			take := Take{Name: "api", Key: "k", Limit: l, Cost: 1, Lease: c.lease}
			b.ReportAllocs()
			for b.Loop() {
				s.Take(&take)
			}
		})
	}
}

// Nothing on the caller's stack escapes through the interface kind.
func TestKindsAllocateNothing(t *testing.T) {
	for _, k := range []string{"", "quota 876000h", "hold 1h"} {
		l, err := LimitOf(k, 0, 0, 5)
		if err != nil {
			t.Fatal(err)
		}
		var lease LeaseID
		if OpAcquire.Fits(l) {
			lease[0] = 1
		}
		s := New(Config{})
		if n := testing.AllocsPerRun(100, func() {
			s.Take(&Take{Name: "api", Key: "k", Limit: l, Cost: 1, Lease: lease})
			s.Take(&Take{Name: "api", Key: "unused", Limit: l})
		}); n != 0 {
			t.Errorf("kind %q: a take and a peek allocate %v times", k, n)
		}
	}
}
