package ledger

import (
	"slices"
	"testing"
)

// Two copies release a lease at the same time, and only one of them has held it.
func TestTombstonesWithTheSameExpiry(t *testing.T) {
	held := Leases{{ID: LeaseID{1}, Until: 9, Writer: 1, Stamp: 5}}
	unknown := Leases{{ID: LeaseID{1}, Until: 9}}
	for _, order := range [][2]Leases{{held, unknown}, {unknown, held}} {
		g := Ledger{Released: order[0]}
		g.Join(Ledger{Released: order[1]})
		if !slices.Equal(g.Released, held) {
			t.Errorf("merging %+v keeps %+v, want %+v", order, g.Released, held)
		}
	}
}
