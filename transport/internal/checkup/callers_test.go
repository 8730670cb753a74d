package checkup

import (
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/tokenring/tokenring/node/report"
)

func TestRefusalsAddUpOverNodes(t *testing.T) {
	for want, cases := range map[Level][][]int{
		Fault: {{10}, {7, 7, 6}, slices.Repeat([]int{2}, 10)},
		Hint:  {{1}, {9}, {3, 3, 3}, slices.Repeat([]int{1}, 30)},
	} {
		for _, checks := range cases {
			byNode := map[string][]report.RefusedCaller{}
			for i, n := range checks {
				byNode[strconv.Itoa(i)] = []report.RefusedCaller{{From: "192.0.2.7", Checks: n}, {From: "192.0.2.8", Checks: 1}}
			}
			found := OfRefused(byNode)
			if len(found) != 1 || found[0].Level != want || !strings.Contains(found[0].Text, "192.0.2.7") {
				t.Fatalf("%v: got %v, want level %d", checks, found, want)
			}
			if want == Fault && strings.Contains(found[0].Text, "192.0.2.8") {
				t.Errorf("%v: a stray caller is named: %v", checks, found)
			}
		}
	}
}
