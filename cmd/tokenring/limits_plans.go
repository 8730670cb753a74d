package main

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/tokenring/tokenring/cmd/tokenring/internal/adminapi"
	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/transport/admin"
)

func planNames(l *admin.Limit) []string { return slices.Sorted(maps.Keys(l.Plans)) }

// planTerms returns the parameters of a plan, which are empty if the limit lacks it.
func planTerms(l *admin.Limit, name string) *admin.Terms {
	return new(termsOf(l.Plans[name]))
}

func termsOf(p admin.Plan) admin.Terms {
	return admin.Terms{Rate: p.Rate, Burst: p.Burst, Quota: p.Quota, Concurrent: p.Concurrent, Window: p.Window, Unlimited: p.Unlimited}
}

// describePlan returns the parameters of a plan as a text, or "" if the limit lacks it.
func describePlan(l *admin.Limit, name string) string {
	if _, ok := l.Plans[name]; !ok {
		return ""
	}
	return terms(planTerms(l, name))
}

// listPlans returns a table of the plans of a limit after an empty line, or "" if it has none.
func listPlans(l *admin.Limit) string {
	if len(l.Plans) == 0 {
		return ""
	}
	assigned := map[string]int{}
	for i := range l.Overrides {
		assigned[l.Overrides[i].Plan]++
	}
	t := newTable("PLAN", "RULE", "BURST", "OVERRIDES")
	for _, name := range planNames(l) {
		rate, burst := amounts(planTerms(l, name))
		t.row(name, rate, burst, assigned[name])
	}
	return "\n" + t.String()
}

// planChanges returns a line for each plan that differs.
func planChanges(limit string, was, is *admin.Limit) (lines []string) {
	names := slices.Concat(planNames(was), planNames(is))
	slices.Sort(names)
	for _, name := range slices.Compact(names) {
		if describePlan(was, name) != describePlan(is, name) {
			lines = append(lines, comparePlan(limit, name, was, is))
		}
	}
	return lines
}

func comparePlan(limit, name string, was, is *admin.Limit) string {
	return compare(limit+" plan "+name, describePlan(was, name), cmp.Or(describePlan(is, name), "deleted"))
}

func checkPlanName(name string) error {
	if err := adminapi.CheckName(name); err != nil {
		return fmt.Errorf("--plan: %w", err)
	}
	return nil
}

// putPlan creates or updates one plan.
func (e *edit) putPlan(c *cobra.Command, p *adminPort, old *admin.Limit, unchanged adminapi.Condition) error {
	name := *e.values.Plan
	wanted, err := e.edited(&admin.Limit{Terms: *planTerms(old, name)})
	if err != nil {
		return err
	}
	if err := p.replacePlan(c, old, name, &wanted, unchanged); err != nil {
		return err
	}
	for other := range old.Plans {
		if _, known := old.Plans[name]; !known && strings.EqualFold(other, name) {
			fmt.Fprintf(c.ErrOrStderr(), "warning: %q is a new plan beside %q, since names are case-sensitive\n", name, other)
		}
	}
	return nil
}

func removePlan(c *cobra.Command, p *adminPort, limit, name string) error {
	if c.Flags().Changed("key") {
		return fmt.Errorf("--plan and --key are mutually exclusive: to remove the plan from a key, use %s",
			p.Command("limits set NAME --key KEY --unset plan"))
	}
	if err := checkPlanName(name); err != nil {
		return err
	}
	old, read, err := p.Limit(c.Context(), limit)
	if err != nil {
		return err
	}
	if _, ok := old.Plans[name]; !ok {
		return fmt.Errorf("limit %q has no plan %q: %s shows its plans", limit, name, p.Command("limits get "+limit))
	}
	if len(old.Plans) == 1 && old.PlanFrom != "" {
		return fmt.Errorf("%q is the last plan, and plan_from needs one: remove both with %s",
			name, p.Command("limits set "+limit+" --unset plans,plan-from"))
	}
	return p.replacePlan(c, &old, name, nil, read.Unchanged())
}

// replacePlan writes a limit back with one plan replaced, or deleted if plan is nil, and prints the change.
func (p *adminPort) replacePlan(c *cobra.Command, old *admin.Limit, name string, plan *limits.Spec, unchanged adminapi.Condition) error {
	plans := map[string]limits.Spec{}
	for other := range old.Plans {
		plans[other] = specOf(&admin.Limit{Terms: *planTerms(old, other)})
	}
	delete(plans, name)
	if plan != nil {
		plans[name] = *plan
	}
	wanted := specOf(old)
	wanted.Plans = nil
	if len(plans) > 0 {
		wanted.Plans = new(limits.FormatPlans(plans))
	}
	now, resp, err := p.PutLimit(c.Context(), old.Name, wanted, unchanged)
	if err != nil {
		return err
	}
	warnOfFields(c, editWarnings(old, &now.Limit))
	return show(c, p.format, resp.JSON, comparePlan(old.Name, name, old, &now.Limit)+"\n")
}

// completePlans makes shells offer the plans of the limit in the first argument for --plan.
func completePlans(c *cobra.Command) {
	// This fails only if the flag does not exist, or already has a completion function.
	_ = c.RegisterFlagCompletionFunc("plan", func(c *cobra.Command, args []string, _ string) ([]string, cobra.ShellCompDirective) {
		var l admin.Limit
		if api, err := clientFor(c, adminapi.Admin); err == nil && len(args) == 1 {
			ctx, cancel := context.WithTimeout(c.Context(), completionTimeout)
			defer cancel()
			// A shell cannot show an error, so it offers nothing.
			l, _, _ = api.Limit(ctx, args[0])
		}
		return planNames(&l), cobra.ShellCompDirectiveNoFileComp
	})
}
