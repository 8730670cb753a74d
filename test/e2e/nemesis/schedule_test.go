package nemesis

import (
	"fmt"
	"hash/crc32"
	"math/rand/v2"
	"reflect"
	"slices"
	"strconv"
	"testing"

	"github.com/tokenring/tokenring/test/support/harness"
)

// A seed always makes the same schedule. A cluster of three to five nodes can go through it.
func TestPlan(t *testing.T) {
	ways := map[[2]int]bool{} // nodes and sides of splits
	for seed := range uint64(500) {
		s := Plan(seed)
		if !reflect.DeepEqual(s, Plan(seed)) {
			t.Fatalf("seed %d makes two schedules", seed)
		}
		if s.Clients < 1 || s.Clients > 64 || len(s.Steps) != len(kinds)+1 {
			t.Errorf("seed %d: %+v", seed, s)
		}
		size := s.Nodes
		fewest, most := s.sizes()
		for _, step := range s.Steps {
			switch step.Kind {
			case join:
				size++
			case leave:
				size--
			case leaveAll, killAll:
				if len(step.Nodes) != size {
					t.Errorf("seed %d: %v with %d nodes", seed, step, size)
				}
			case split, reject:
				if nodes := slices.Concat(step.Sides...); len(nodes) != size {
					t.Errorf("seed %d: %v with %d nodes", seed, step, size)
				}
				ways[[2]int{size, len(step.Sides)}] = true
			}
			if size < fewest || size > most {
				t.Errorf("seed %d: %d nodes after %v", seed, size, step)
			}
		}
	}
	if len(ways) != 2+3+4 {
		t.Errorf("splits of so many nodes into so many sides: %v, want all", ways)
	}
}

// Broken links leave the cluster connected, with and without the node that crashes, and come in all shapes.
func TestPlanOfLinks(t *testing.T) {
	shapes := map[string]bool{}
	for seed := range uint64(500) {
		nodes := []int{1, 2, 3, 4}
		s := planLinks(rand.New(rand.NewPCG(seed, 0)), nodes)
		rest := slices.DeleteFunc(slices.Clone(nodes), func(n int) bool { return n == s.Nodes[0] })
		if len(s.Links) == 0 || !connected(nodes, s.Links) || !connected(rest, s.Links) {
			t.Errorf("seed %d: %v", seed, s)
		}
		shapes[fmt.Sprint(s.Links)] = true
	}
	if len(shapes) < 300 {
		t.Errorf("500 seeds have %d shapes", len(shapes))
	}
	if both := harness.BothPorts; connected([]int{1, 2, 3}, []Link{{1, 3, both}, {3, 1, both}, {2, 3, both}, {3, 2, harness.PeerPort}}) {
		t.Error("a node without a link to any peer port counts as connected")
	}
}

// A seed that was noted for a failure goes on making the same faults.
func TestSeedsKeepTheirSchedules(t *testing.T) {
	sum := crc32.NewIEEE()
	for seed := range uint64(500) {
		s := Plan(seed)
		fmt.Fprintln(sum, s.Clients, s.Nodes, s.Steps[:len(kinds)])
	}
	if got, want := sum.Sum32(), uint32(2714295083); got != want {
		t.Errorf("the schedules have checksum %d, want %d", got, want)
	}
}

func TestPlanWithZonesAndMinimum(t *testing.T) {
	for seed := range uint64(2000) {
		added := seed % 4 * Zoned
		s := Plan(seed + added)
		if s.Zones != (added == Zoned || added == Zoned+WithMinimum) || (s.Minimum > 0) != (added >= WithMinimum) {
			t.Fatalf("seed %d: %+v", seed+added, s)
		}
		zones, size, lost := map[string]int{}, 0, 0
		count := func(node, change int) { zones[zoneOf(node)] += change; size += change }
		for n := range s.Nodes {
			count(n+1, 1)
		}
		for _, step := range s.Steps {
			switch zone := step.zone(); {
			case step.Kind == join:
				count(step.Nodes[0], 1)
			case step.Kind == leave:
				count(step.Nodes[0], -1)
			case zone != nil:
				lost++
				if _, others := sameZone(zone); others != nil || len(zone) != zones[zoneOf(zone[0])] || len(zone) == size {
					t.Errorf("seed %d: %v in zones %v", seed+added, step, zones)
				}
			}
			if s.Minimum > size || s.Minimum > 0 && 2*s.Minimum <= size {
				t.Errorf("seed %d: a minimum of %d for %d nodes", seed+added, s.Minimum, size)
			}
		}
		if s.Zones != (lost == 3) {
			t.Errorf("seed %d: %d faults of zones in %+v", seed+added, lost, s)
		}
	}
}

// The short form has to reach the strict bounds: each lost zone has two nodes and leaves a majority, and splits last
// long enough for a minority to notice, with a majority and without one.
func TestShortForm(t *testing.T) {
	s := Plan(short)
	size, noticed := s.Nodes, map[bool]bool{} // by Reach.Halts
	for _, step := range s.Steps {
		size += map[kind]int{join: 1, leave: -1}[step.Kind]
		r := s.reach(step, size, strconv.Itoa)
		if zone := step.zone(); zone != nil && (len(zone) < 2 || r.Halts) {
			t.Errorf("%v with %d nodes", step, size)
		}
		if len(r.Minority) > 0 && step.Lasts > 2*noticing {
			noticed[r.Halts] = true
		}
	}
	if !s.Zones || len(noticed) != 2 {
		t.Errorf("got %+v", s)
	}
}

func TestMain(m *testing.M) { harness.Main(m) }

// short is the seed of the short form. TestShortForm says what it was chosen for.
const short = Zoned + WithMinimum + 5948
