package bucket

import (
	"testing"
	"time"
)

// A bucket may have a newer kind than the sender of a take knows. The kind of the bucket decides what fits.
func TestOperationOfAnOutdatedKind(t *testing.T) {
	rate, _ := NewLimit(0, 0, 5)
	slots, _ := NewConcurrent(5, time.Hour)
	for _, c := range []struct{ first, outdated Take }{
		{Take{Limit: rate, Version: 2, Cost: 1}, Take{Limit: slots, Cost: -1, Lease: LeaseID{1}}},
		{Take{Limit: slots, Version: 2, Cost: 1, Lease: LeaseID{1}}, Take{Limit: rate, Cost: -1}},
		{Take{Limit: slots, Version: 2, Cost: 1, Lease: LeaseID{1}}, Take{Limit: rate, Cost: 1}},
	} {
		s := New(Config{})
		s.Take(&c.first)
		got := s.Take(&c.outdated)
		if left := s.Take(&Take{Limit: c.first.Limit}).Remaining; got.Allowed || left != 4 {
			t.Errorf("%v after %v: %+v and %d remaining, want a denial and 4", c.outdated.Op(), c.first.Op(), got, left)
		}
	}
}
