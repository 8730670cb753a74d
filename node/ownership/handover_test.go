package ownership

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"
)

// The first node of a cluster owns all partitions, and hands them over to a node that joins.
func TestEmptyPartitionsMoveInFewRoundTrips(t *testing.T) {
	const partitions = 2000
	for isEmpty, want := range map[bool]int{true: 9, false: partitions / maxFrozen} {
		l := &lone{Machine: New(Config{
			Self: Member{ID: "a", Boot: 1, State: Joining}, Partitions: partitions, Rand: rand.New(rand.NewPCG(1, 1)),
			IsEmpty: func() bool { return isEmpty },
			Place: func(ids []string, _ string) (owners, heirs []string) {
				last := slices.Max(append(slices.Clone(ids), ""))
				return slices.Repeat([]string{last}, partitions), make([]string, partitions)
			},
		})}
		l.Gossip(0, View{Addr: "a:1", Cleared: true})
		l.run(time.Second, Version{})
		l.Gossip(l.clock, View{Addr: "a:1", Cleared: true, Members: []Listed{{Member: nodeB}}})
		l.greet(nodeB, Epoch{})
		for i := range partitions {
			l.do(l.Copied(i, nodeB.Boot))
		}
		roundTrips := 0
		for l.acceptHandovers() {
			roundTrips++
		}
		if moved := l.Counts().Holders[nodeB.ID]; moved != partitions || roundTrips != want {
			t.Errorf("empty %t: %d of %d partitions have moved in %d round trips, want all in %d", isEmpty, moved, partitions, roundTrips, want)
		}
	}
}

// acceptHandovers accepts the partitions that have been offered so far, and reports whether there were any.
func (l *lone) acceptHandovers() (found bool) {
	sent := l.sent
	l.sent = nil
	for _, s := range sent {
		if h, ok := s.Message.(Handover); ok {
			found = true
			l.do(l.Hear(l.clock, s.To, Accepted{h.Parts}))
		}
	}
	return found
}
