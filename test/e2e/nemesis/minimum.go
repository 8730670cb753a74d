package nemesis

import (
	"math"
	"slices"
	"time"
)

// A Reach says what a fault means for nodes with --min-nodes. It is zero without that flag.
type Reach struct {
	Minimum int
	// Halts is set if no node reaches the minimum while the fault lasts.
	Halts bool
	// Minority has the ids of the nodes on those sides of a split that are below the minimum.
	Minority []string
	// Exposed is set if a majority can lack both the owner and the replica of a partition. Even a split that halts the
	// cluster can have such a majority for a moment, since firewalls are set and lifted one after another.
	Exposed bool
}

// reach returns the Reach of a step in a cluster of that size. id returns the id of a node by its number.
func (s Schedule) reach(step Step, size int, id func(int) string) Reach {
	if s.Minimum == 0 {
		return Reach{}
	}
	r := Reach{Minimum: s.Minimum}
	var minority []int
	for _, side := range step.Sides {
		if len(side) < s.Minimum {
			minority = append(minority, side...)
		}
	}
	for _, n := range minority {
		r.Minority = append(r.Minority, id(n))
	}
	lost := len(minority)
	if rules[step.Kind].down || step.Kind == restart {
		lost = len(step.Nodes)
	}
	r.Halts = size-lost < s.Minimum
	if len(minority) > 1 && size-s.Minimum > 1 {
		_, elsewhere := sameZone(minority)
		r.Exposed = !s.Zones || len(elsewhere) > 0
	}
	return r
}

// noticed returns when a minority must have stopped deciding.
func (f Fault) noticed() time.Duration { return max(f.Begin, f.Struck) + noticing }

// inMinority reports whether a check may have been sent to a node of the minority.
func (f Fault) inMinority(a Answer) bool {
	return slices.Contains(f.Minority, a.Asked) || a.Asked == viaGo && len(f.Minority) > 0
}

// unknownToMajority returns how many tokens of a bucket the majority of a split may give a second time. The checks
// are those that the bucket allowed.
func (f Fault) unknownToMajority(allowed []Answer) int {
	last, earlier := 0, 0
	for _, a := range allowed {
		switch {
		case slices.Contains(f.Minority, a.Decided) && a.meets(f.Begin-crashWindow-f.Lag, f.noticed()):
			last += a.Cost
		case f.Exposed && a.Start <= f.noticed():
			earlier += a.Cost
		}
	}
	return last + min(earlier, allowed[0].Limit.Burst)
}

// minority checks what the nodes below the minimum have answered, from when they had to notice a split until it was
// lifted: no bucket has decided, and no node has allowed more than its share of a limit.
func (j *judge) minority(f Fault, answers []Answer) {
	type share struct{ node, key string }
	allowed := map[share]int{}
	from, to := f.noticed(), f.lifting()
	for _, a := range answers {
		if a.Err != nil || a.Start < from || a.End > to || !slices.Contains(f.Minority, a.Decided) {
			continue
		}
		if !a.Degraded {
			j.wrong(a.End, a.Asked, "%s decided about %s after %v in a minority", a.Decided, a.Key, (a.Start - f.Begin).Round(time.Millisecond))
			return
		}
		if !a.Allowed {
			continue
		}
		s, nodes := share{a.Decided, a.Key}, float64(f.Minimum)
		most := int(math.Ceil(float64(a.Limit.Burst)/nodes) + math.Ceil(a.Limit.Rate/nodes*(to-from).Seconds()))
		if allowed[s] += a.Cost; allowed[s] > most {
			j.wrong(a.End, a.Asked, "%s allowed more than its share of %d for %s in a minority", a.Decided, most, a.Key)
			return
		}
	}
}
