package replication

import (
	"fmt"
	"slices"
	"testing"

	"github.com/tokenring/tokenring/ring"
)

// The cache skips calls of its placer, which must not change what the next ones return.
func TestCachedPlacementsEqualComputedOnes(t *testing.T) {
	place, reference := placementFunc(ring.NewPlacer(), ring.Partitions), ring.NewPlacer()
	for i := range 2 * len(recentPlacements.all) {
		members := []string{"b", fmt.Sprint("c", i/2), "a"}[:3-i%3]
		without := []string{"a", "b"}[i%2]
		owners, successors := place(members, without)
		if !slices.Equal(owners, ownersOf(reference.Place(members), ring.Partitions)) ||
			!slices.Equal(successors, ownersOf(reference.Without(without), ring.Partitions)) {
			t.Fatalf("step %d: wrong placement for %v, with heirs of %s", i, members, without)
		}
	}
}
