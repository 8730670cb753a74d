package nemesis

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"
)

// A Step is one fault of a schedule.
type Step struct {
	Kind kind
	// Nodes are those that it hits, numbered from 1 in the order in which they joined. They are started again
	// in the order of this list.
	Nodes []int
	Sides [][]int
	Lasts time.Duration // until it is lifted
	// Links are those that break, by a firewall that rejects if Reject is set. The node in Nodes crashes meanwhile.
	Links  []Link
	Reject bool
}

func (s Step) String() string {
	if s.Links != nil {
		return fmt.Sprintf("%s %v, rejecting %t", s.Kind, s.Links, s.Reject)
	}
	if s.Sides != nil {
		return fmt.Sprintf("%s %v for %v", s.Kind, s.Sides, s.Lasts)
	}
	return fmt.Sprintf("%s %s for %v", s.Kind, strings.Trim(fmt.Sprint(s.Nodes), "[]"), s.Lasts)
}

// A Schedule is a sequence of faults. Each seed has its own.
type Schedule struct {
	Clients int
	Nodes   int  // at the start
	Zones   bool // whether the nodes have --zone: see zoneOf
	Minimum int  // --min-nodes, 0 for none
	Steps   []Step
}

// Adding one or both of these to a seed gives the nodes --zone and --min-nodes. They are above every Unix time, so
// the seeds of earlier runs have kept their schedules.
const (
	Zoned       uint64 = 10_000_000_000
	WithMinimum        = 2 * Zoned
)

// sizes returns the least and the greatest number of nodes in the cluster.
func (s Schedule) sizes() (fewest, most int) {
	if s.Zones {
		return 4, 7
	}
	return 3, 5
}

// zoneOf returns the zone of the node with this number. The nodes join three zones in turn.
func zoneOf(node int) string { return string(rune('a' + (node-1)%3)) }

// lasts has the shortest and the longest time that each fault lasts. A host that vanishes stays away for
// longer than the others need to notice it. If all nodes leave, they begin to do so one after another within
// this time.
var lasts = map[kind][2]time.Duration{
	kill:     {0, 2 * time.Second},
	killTwo:  {0, 2 * time.Second},
	leaveAll: {0, 2 * time.Second},
	killAll:  {0, 2 * time.Second},
	vanish:   {3 * time.Second, 5 * time.Second},
	stop:     {200 * time.Millisecond, 6 * time.Second},
	split:    {500 * time.Millisecond, 6 * time.Second},
	reject:   {500 * time.Millisecond, 4 * time.Second},
	oneWay:   {2 * time.Second, 5 * time.Second},
	slow:     {2 * time.Second, 5 * time.Second},
	flaky:    {2 * time.Second, 5 * time.Second},
	killZone: {0, 2 * time.Second},
	stopZone: {2 * time.Second, 5 * time.Second},
	cutZone:  {3 * time.Second, 6 * time.Second},
}

// kinds are the faults of a schedule, in any order.
var kinds = []kind{join, leave, restart, kill, killTwo, leaveAll, killAll, vanish, stop, split, reject, oneWay, slow, flaky}

// zonedKinds are those of a schedule with zones.
var zonedKinds = []kind{join, leave, restart, kill, killZone, leaveAll, killAll, vanish, stopZone, cutZone, split, reject, oneWay, slow, flaky}

// Plan makes the schedule of a seed.
func Plan(seed uint64) Schedule {
	r := rand.New(rand.NewPCG(seed, 0))
	s := Schedule{Clients: 1 << r.IntN(7), Zones: seed/Zoned%2 == 1}
	fewest, most := s.sizes()
	s.Nodes = fewest + r.IntN(most-fewest+1)
	var up []int
	for i := range s.Nodes {
		up = append(up, i+1)
	}
	joined, largest := s.Nodes, s.Nodes
	left := slices.Clone(kinds)
	if s.Zones {
		left = slices.Clone(zonedKinds)
	}
	r.Shuffle(len(left), func(i, k int) { left[i], left[k] = left[k], left[i] })
	for len(left) > 0 {
		// The next one that does not make the cluster too large or too small, if there is any.
		next := max(0, slices.IndexFunc(left, func(k kind) bool {
			return !(k == join && len(up) == most || k == leave && len(up) == fewest)
		}))
		step := Step{Kind: left[next]}
		left = slices.Delete(left, next, next+1)
		if span, ok := lasts[step.Kind]; ok {
			step.Lasts = (span[0] + time.Duration(r.Int64N(int64(span[1]-span[0])))).Round(100 * time.Millisecond)
		}
		r.Shuffle(len(up), func(i, k int) { up[i], up[k] = up[k], up[i] })
		switch step.Kind {
		case join:
			joined++
			step.Nodes = []int{joined}
			up = append(up, joined)
			largest = max(largest, len(up))
		case leave:
			step.Nodes = []int{up[0]}
			up = up[1:]
		case killTwo, oneWay:
			step.Nodes = slices.Clone(up[:2])
		case leaveAll, killAll:
			step.Nodes = slices.Clone(up)
		case split, reject:
			step.Sides = sides(r, up)
		case killZone, stopZone:
			step.Nodes, _ = sameZone(up)
		case cutZone:
			zone, others := sameZone(up)
			step.Sides = [][]int{others, zone}
		default:
			step.Nodes = []int{up[0]}
		}
		s.Steps = append(s.Steps, step)
	}
	s.Steps = append(s.Steps, planLinks(r, up)) // last, so that seeds keep their earlier steps
	if seed/WithMinimum%2 == 1 {
		s.Minimum = largest/2 + 1
	}
	return s
}

// sameZone returns the nodes that are in the zone of the first one, and the others.
func sameZone(nodes []int) (zone, others []int) {
	for _, n := range nodes {
		if zoneOf(n) == zoneOf(nodes[0]) {
			zone = append(zone, n)
		} else {
			others = append(others, n)
		}
	}
	return zone, others
}

// sides puts nodes on two or more sides at random, at least one on each.
func sides(r *rand.Rand, nodes []int) [][]int {
	dealt := make([][]int, 2+r.IntN(len(nodes)-1))
	for i, n := range nodes {
		side := i // each side gets one node first
		if i >= len(dealt) {
			side = r.IntN(len(dealt))
		}
		dealt[side] = append(dealt[side], n)
	}
	return dealt
}
