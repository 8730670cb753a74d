package nemesis

import (
	"reflect"
	"slices"
	"strconv"
	"testing"
)

func TestReach(t *testing.T) {
	zoned, plain := Schedule{Zones: true, Minimum: 4}, Schedule{Minimum: 4}
	oneZone := Step{Kind: cutZone, Sides: [][]int{{1, 2, 4, 5}, {3, 6}}}
	for _, test := range []struct {
		name string
		s    Schedule
		step Step
		size int
		want Reach
	}{
		{"no minimum", Schedule{Zones: true}, oneZone, 6, Reach{}},
		{"a zone is cut off", zoned, oneZone, 6, Reach{Minimum: 4, Minority: []string{"3", "6"}}},
		{"the same nodes without zones", plain, oneZone, 6, Reach{Minimum: 4, Minority: []string{"3", "6"}, Exposed: true}},
		{"nodes of two zones", zoned, Step{Kind: split, Sides: [][]int{{1, 2}, {3, 4, 5, 6}}}, 6, Reach{Minimum: 4, Minority: []string{"1", "2"}, Exposed: true}},
		{"one node", plain, Step{Kind: reject, Sides: [][]int{{1}, {2, 3, 4, 5, 6}}}, 6, Reach{Minimum: 4, Minority: []string{"1"}}},
		{"an even split", Schedule{Minimum: 3}, Step{Kind: split, Sides: [][]int{{1, 2}, {3, 4}}}, 4, Reach{Minimum: 3, Halts: true, Minority: []string{"1", "2", "3", "4"}}},
		{"a killed zone leaves enough", zoned, Step{Kind: killZone, Nodes: []int{1, 4}}, 6, Reach{Minimum: 4}},
		{"a killed zone leaves too few", zoned, Step{Kind: killZone, Nodes: []int{1, 4}}, 5, Reach{Minimum: 4, Halts: true}},
		{"a restart leaves too few", plain, Step{Kind: restart, Nodes: []int{1}}, 4, Reach{Minimum: 4, Halts: true}},
		{"a leave keeps the minimum", plain, Step{Kind: leave, Nodes: []int{1}}, 5, Reach{Minimum: 4}},
	} {
		if got := test.s.reach(test.step, test.size, strconv.Itoa); !reflect.DeepEqual(got, test.want) {
			t.Errorf("%s: got %+v, want %+v", test.name, got, test.want)
		}
	}
}

func TestJudgeMinimum(t *testing.T) {
	without := Fault{Kind: cutZone, Sides: 2, Begin: 2 * second, End: 12 * second, Healed: 13 * second}
	cut := without
	cut.Reach = Reach{Minimum: 4, Minority: []string{"b", "e"}}
	exposed, late := cut, cut
	exposed.Exposed, late.Struck = true, 3*second
	halted := Fault{Kind: restart, Nodes: []string{"c"}, Begin: 2 * second, End: 3 * second, Healed: 4 * second, Reach: Reach{Minimum: 3, Halts: true}}
	majority := by("c", gave(three, 5*second, 3))
	byPolicy := func(answers ...Answer) []Answer {
		return but(func(a *Answer) { degraded(a); a.Asked, a.Decided = "b", "b" }, answers...)
	}
	throughClient := func(a *Answer) { degraded(a); a.Asked = viaGo }
	denies := &Limit{Name: "denies", Burst: 3, Denies: true}
	judgeAll(t, []verdict{
		{name: "a second burst without the minimum", answers: slices.Concat(gave(three, second, 3), majority), faults: []Fault{without}},
		{name: "but not with it", answers: slices.Concat(gave(three, second, 3), majority), faults: []Fault{cut}, want: "3 too many, of which faults explain 0"},
		{name: "unless owner and replica may be cut off", answers: slices.Concat(gave(three, second, 3), majority), faults: []Fault{exposed}},
		{name: "which explains only earlier usage", answers: by("c", gave(three, 5*second, 4)), faults: []Fault{exposed}, want: "1 too many, of which faults explain 0"},
		{name: "the minority decides until it notices", answers: slices.Concat(gave(three, 3400*ms, 3), majority), faults: []Fault{cut}},
		{name: "which explains no more than it gave", answers: slices.Concat(gave(three, second, 2), gave(three, 3*second, 1), majority), faults: []Fault{cut}, want: "3 too many, of which faults explain 1"},
		{name: "the minority decides later", answers: gave(three, 3600*ms, 1), faults: []Fault{cut}, want: "b decided about three after 1.598s in a minority"},
		{name: "its time counts from the last firewall", answers: gave(three, 3600*ms, 1), faults: []Fault{late}},
		{name: "it decides again after the split", answers: gave(three, 12500*ms, 1), faults: []Fault{cut}},

		{name: "the minority is degraded to the end", answers: byPolicy(said(three, 11*second, true)), faults: []Fault{cut}},
		{name: "the majority is not", answers: but(degraded, said(three, 11*second, true)), faults: []Fault{cut}, want: "no fault explains it"},
		{name: "the minority stays degraded", answers: byPolicy(said(three, 14*second, true)), faults: []Fault{cut}, want: "no fault explains it"},
		{name: "the minority fails open", answers: byPolicy(gave(three, 5*second, 2)...), faults: []Fault{cut}, want: "b allowed more than its share of 1"},
		{name: "a receipt is no answer of the policy", answers: but(func(a *Answer) { a.Receipt = true }, byPolicy(said(denies, 2100*ms, true))...), faults: []Fault{cut}},
		{name: "the policy deny allows", answers: byPolicy(said(denies, 2100*ms, true)), faults: []Fault{cut}, want: "against the policy deny"},
		{name: "the Go client answers a lost check by itself", answers: but(throughClient, said(denies, 4100*ms, true)), faults: []Fault{cut}},
		{name: "and one that a node has left waiting", faults: []Fault{cut},
			answers: but(func(a *Answer) { throughClient(a); a.End = a.Start + clientTimeout/4 }, said(denies, 8*second, true))},
		{name: "but no later one", answers: but(throughClient, said(denies, 8*second, true)), faults: []Fault{cut}, want: "against the policy deny"},

		{name: "a restart below the minimum degrades", answers: but(degraded, said(three, 2500*ms, true)), faults: []Fault{halted}},
		{name: "but forgets nothing", answers: by("c", slices.Concat(gave(three, 2*second-5*ms, 1), gave(three, 5*second, 3))), faults: []Fault{halted}, want: "1 too many"},
	})
}
