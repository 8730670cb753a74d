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
