package ownership

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/tokenring/tokenring/ring"
	"github.com/tokenring/tokenring/test/support/alloc"
)

func ringOwners(ids []string) []string {
	p, owners := ring.NewPlacer().Place(ids), make([]string, ring.Partitions)
	for i := range owners {
		if at := p.Owner(i); at >= 0 {
			owners[i] = p.Members()[at]
		}
	}
	return owners
}

// A layout is where the nodes of a cluster put their replicas. Node n has the boot n+1.
type layout struct {
	zones    []string
	owners   []uint64 // by partition
	heirs    []uint64
	replicas map[uint64]int // by boot
	exposed  int            // partitions whose replica is in the zone of their owner
}

// layOut runs the machine of each node. zones has a letter for each node, or "-" for none. The last node may be crowded.
func layOut(zones string, crowded bool) layout {
	l := layout{zones: strings.Split(zones, ""), heirs: make([]uint64, ring.Partitions), replicas: map[uint64]int{}}
	var all []Listed
	for n, zone := range l.zones {
		all = append(all, Listed{Member: Member{Boot: uint64(n + 1), ID: fmt.Sprint("node-", n), State: Active}, Zone: strings.Trim(zone, "-")})
	}
	for _, self := range all {
		m := New(Config{
			Self: self.Member, Zone: self.Zone, Partitions: ring.Partitions, Replicas: 1, Rand: rand.New(rand.NewPCG(1, 1)),
			PlaceOutside: ringOwners,
			Place: func(ids []string, without string) ([]string, []string) {
				return ringOwners(ids), ringOwners(slices.DeleteFunc(slices.Clone(ids), func(id string) bool { return id == without }))
			},
		})
		// Another node can name a member before gossip tells its zone.
		for _, x := range all {
			m.learnMember(x.Member)
		}
		m.Tick(0)
		m.Gossip(0, View{Members: all})
		m.Acknowledged(0, uint64(len(all)), crowded)
		m.Tick(0)
		l.owners = m.intendedOwners
		for i, owner := range m.intendedOwners {
			if heir := m.replicaNodes[i]; owner == self.Boot {
				l.heirs[i] = heir
				l.replicas[heir]++
				if l.zones[heir-1] == l.zones[owner-1] {
					l.exposed++
				}
			}
		}
	}
	return l
}

func TestReplicasGoToOtherZones(t *testing.T) {
	alloc.SkipUnderRace(t)
	for _, zones := range []string{"ab", "abc", "aab", "aabc", "aaabb", "aabbcc"} {
		with, without := layOut(zones, false), layOut(strings.Repeat("-", len(zones)), false)
		if with.exposed != 0 || !slices.Equal(with.owners, without.owners) {
			t.Errorf("%s: %d replicas are in the zone of their owner, or placement has changed", zones, with.exposed)
		}
		for i, heir := range without.heirs {
			if with.zones[heir-1] != with.zones[with.owners[i]-1] && with.heirs[i] != heir {
				t.Fatalf("%s: the replica of partition %d has moved although it was in another zone", zones, i)
			}
		}
	}
	if l := layOut("aabbcc", true); l.exposed != 0 {
		t.Errorf("%d replicas avoid a crowded node, although zones are even", l.exposed)
	}
	if one, none := layOut("aaa", false), layOut("---", false); !slices.Equal(one.heirs, none.heirs) {
		t.Error("a single zone has other heirs than no zones")
	}
}

func TestSmallZoneIsNotOverloaded(t *testing.T) {
	alloc.SkipUnderRace(t)
	const lone, average = 5, ring.Partitions / 5
	roomy, crowded, none := layOut("aaaab", false), layOut("aaaab", true), layOut("-----", false)
	t.Logf("the lone node keeps %d replicas, %d when crowded, and %d without zones", roomy.replicas[lone], crowded.replicas[lone], none.replicas[lone])
	if got := roomy.replicas[lone]; got < average*3/2 || got > 2*average*11/10 || roomy.exposed == 0 {
		t.Errorf("the lone node keeps %d replicas and %d stay in their zone, want about twice the average of %d", got, roomy.exposed, average)
	}
	if !slices.Equal(crowded.heirs, none.heirs) {
		t.Error("with the lone node crowded, replicas are not where they would be without zones")
	}
	if l := layOut("aabbc", true); l.exposed != 0 || l.replicas[lone] != none.replicas[lone] {
		t.Errorf("2+2+1 nodes: the crowded one keeps %d replicas and %d stay in their zone, want %d and 0", l.replicas[lone], l.exposed, none.replicas[lone])
	}
}

func TestUnevenZones(t *testing.T) {
	for zones, want := range map[string]bool{
		"a": false, "aaa": false, "ab": false, "aabbcc": false, "aabbc": false, "aaabb": false, "ab----": false,
		"aab": true, "aaaab": true, "aaabc": true,
	} {
		count := Zones{}
		for _, zone := range strings.Split(zones, "") {
			count[strings.Trim(zone, "-")]++
		}
		if count.Uneven() != want {
			t.Errorf("%s: uneven is %t", zones, !want)
		}
	}
}
