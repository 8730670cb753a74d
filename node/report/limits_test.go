package report

import (
	"maps"
	"testing"

	"github.com/tokenring/tokenring/node"
)

func TestCheckCountsUnderEachLimitAndOnceInTheTotal(t *testing.T) {
	c := newClocked(t, "limits: [{name: tight, rate: 0, burst: 3}, {name: monthly, quota: 1000/month}]")
	for range 5 {
		checks := []node.Check{{Limit: "tight", Key: "x", Cost: 1, Joint: true}, {Limit: "monthly", Key: "x", Cost: 1}}
		c.node.Check(t.Context(), 0, checks, make([]node.Answer, 2))
	}
	r, got := c.Report(), map[string][3]int{}
	for _, l := range append(r.Limits, r.Total) {
		got[l.Name] = [3]int{sum(l.Allowed), sum(l.Denied), sum(l.DeniedByOther)}
	}
	if want := (map[string][3]int{"": {3, 2, 0}, "tight": {3, 2, 0}, "monthly": {3, 0, 2}}); !maps.Equal(got, want) {
		t.Errorf("allowed, denied and denied by another limit are %v, expected %v", got, want)
	}
}

func TestUnknownPlansAreTroubles(t *testing.T) {
	c := newClocked(t, "limits: [{name: api, rate: 0, burst: 9, plans: {pro: {unlimited: true}}}]")
	for _, plan := range []string{"", "pro", "Pro", "gold"} {
		c.node.Check(t.Context(), 0, []node.Check{{Limit: "api", Key: "x", Cost: 1, Plan: plan}}, make([]node.Answer, 1))
	}
	if got, want := c.Report().Troubles, (map[string]int{UnknownPlan + "api": 2}); !maps.Equal(got, want) {
		t.Errorf("the troubles are %v, expected %v", got, want)
	}
}
