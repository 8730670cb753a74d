package page

import (
	"fmt"
	"strings"
	"testing"

	"github.com/tokenring/tokenring/test/support/harness"
)

// A quota that is charged beside a tighter limit shows its checks, its plans and its overrides that expire.
func TestPageOfPlans(t *testing.T) {
	c := harness.Start(t, harness.Config{Nodes: 1, Limits: `limits:
- {name: tight, rate: 0, burst: 10}
- name: monthly
  quota: 1000/month
  plans: {pro: {quota: 100000/month}, staff: {unlimited: true}}
  plan_from: header:X-Plan
  anchor_day: 17
  keep_usage: 7d
  overrides: [{key: acme, plan: pro, expires: 2099-06-01}, {key: forgiven, burst: 0, expires: 2020-01-01}]
`})
	n := c.Nodes()[0]
	for range 30 {
		if _, err := n.Check(t.Context(), harness.Check{Limits: []string{"tight", "monthly"}, Key: "acme"}); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := n.Check(t.Context(), harness.Check{Limit: "monthly", Key: "x", Plan: "gold"}); err != nil {
		t.Fatal(err)
	}
	p := open(t, "http://"+n.Admin+"/")
	p.waitFor("#advice", "Checks name an unknown plan")
	p.openTab("#/limits")
	p.waitFor("#limits", strings.Join([]string{
		"plan pro: quota 100,000/month", "plan staff: unlimited", "plan from header:X-Plan", "default billing day 17", "usage kept for 7d",
		"1 override expiring, next at ",
	}, "\n"))
	p.waitFor("#limits", "1 override expired")
	// The rates are those of a minute: 11 checks were allowed, and 20 denied by the other limit.
	const cell = `#limits tbody tr:first-child td[data-label=%q]`
	p.waitFor("#limits tbody tr:first-child th", "monthly")
	p.waitFor(fmt.Sprintf(cell, "Allowed"), "0.2")
	p.waitFor(fmt.Sprintf(cell, "Denied by other"), "0.3")
	fitsAllWidths(p, "plans")
	p.follow("#limits a")
	p.waitFor("#limit-now", "Denied by another limit")
	p.lookUp("monthly", "acme", "")
	p.waitFor("#state", "Remaining\n99,990 of 100,000")
	p.waitFor("#state-meter", "10 of 100,000 used")
	p.waitFor("#rule", "Plan\npro\nassigned by the override")
}
