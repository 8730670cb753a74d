package limits

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/tokenring/tokenring/bucket"
)

// This file reads the plans of a limit. choice.go applies them.

const (
	maxPlans     = 100
	plansAllowed = "expected a mapping of names to parameters, such as {pro: {quota: 100000/month}}"
)

// ParsePlans reads Spec.Plans or ExtraTerms.Plans: a JSON object with the fields of each plan by its name, or "" for none.
func ParsePlans(text string) (map[string]Spec, error) {
	plans := map[string]Spec{}
	if text == "" {
		return plans, nil
	}
	if err := json.Unmarshal([]byte(text), &plans); err != nil || plans == nil {
		return nil, fmt.Errorf("%s is not a JSON object with the fields of each plan", quote(text))
	}
	return plans, nil
}

// parsePlansOnce is ParsePlans with a shared result, which the caller must not modify. See parseOnce.
func parsePlansOnce(text string) *parsed[map[string]Spec] {
	return parseOnce("plans", text, ParsePlans)
}

// FormatPlans returns the text that ParsePlans reads.
func FormatPlans(plans map[string]Spec) string {
	if len(plans) == 0 {
		return ""
	}
	text, _ := json.Marshal(plans) // cannot fail for this type
	return string(text)
}

// A planError says which plan is invalid.
type planError struct {
	plan string
	err  error
}

func (e *planError) Error() string { return fmt.Sprintf("plan %q: %v", e.plan, e.err) }

// planTerms returns the terms of each plan of a limit.
func planTerms(written *parsed[map[string]Spec], parent *Terms) (map[string]Terms, error) {
	specs, err := written.Value(), written.Err()
	switch {
	case err != nil || len(specs) == 0:
		return nil, err
	case len(specs) > maxPlans:
		return nil, fmt.Errorf("has %d plans: expected at most %d", len(specs), maxPlans)
	case parent.kindOf() == "":
		return nil, errors.New("need a limit with a rate, a quota, a window or concurrent: give it the numbers for keys without a plan")
	}
	plans := map[string]Terms{}
	for _, name := range slices.Sorted(maps.Keys(specs)) {
		plans[name], err = specs[name].asPlanOf(parent)
		if err != nil {
			return nil, &planError{name, err}
		}
	}
	return plans, nil
}

// asPlanOf returns the terms of a plan, which must be able to share a bucket with its limit.
func (a Amount) asPlanOf(parent *Terms) (Terms, error) {
	if a == (Amount{}) {
		return Terms{}, fmt.Errorf("has no numbers: expected %s or unlimited", parent.kindOf())
	}
	if err := a.inheritRate(parent); err != nil {
		return Terms{}, &fieldError{"burst", err}
	}
	t, err := a.terms()
	if err != nil {
		return Terms{}, err
	}
	if !t.fits(parent) {
		return Terms{}, &fieldError{t.kindOf(), fmt.Errorf("is another kind than the limit's: expected %s or unlimited", parent.kindOf())}
	}
	if invalid := cmp.Or(t.sharesPeriodOf(parent), t.sharesLengthOf(parent)); invalid != nil {
		return Terms{}, invalid
	}
	return t, nil
}

// sharesPeriodOf returns an error if a plan or an override is a quota with another period than its limit. A key's usage
// would end with the shorter of the two.
func (t *Terms) sharesPeriodOf(parent *Terms) *fieldError {
	if t.Quota == "" || parent.Quota == "" {
		return nil
	}
	own := t.bucketLimit(parent)
	if base := parent.bucketLimit(parent); own.Kind() == base.Kind() {
		return nil
	}
	return &fieldError{"quota", fmt.Errorf("%s has another period than the limit's %s: expected the same, "+
		"since a key keeps its usage when its quota changes", quote(t.Quota), quote(parent.Quota))}
}

// sharesLengthOf returns an error if a plan is a window with another length than its limit. Callers can name another plan
// in each check, and one check with the shorter length would erase hits that the longer one counts.
func (t *Terms) sharesLengthOf(parent *Terms) *fieldError {
	if t.Window == "" {
		return nil
	}
	own := t.bucketLimit(parent)
	if base := parent.bucketLimit(parent); own.FillTime() == base.FillTime() {
		return nil
	}
	return &fieldError{"window", fmt.Errorf("%s has another length than the limit's %s: expected the same, "+
		"since a key keeps its hits when its plan changes", quote(t.Window), quote(parent.Window))}
}

// This file finds the rule for a check from the limit, the override, and the plan and billing day that the caller names.

// A catalog has what the Extras of a limit offer to all its keys. It never changes. The nil catalog offers nothing.
type catalog struct {
	plans    map[string]planLimit
	planFrom string
	notifyAt []int
	billing  bucket.Billing
	base     bucket.Limit // the limit's own numbers
}

// A planLimit has the numbers of a plan.
type planLimit struct {
	name      string
	limit     bucket.Limit
	unlimited bool
	text      string // see Set.Parameters
}

// catalog builds the catalog of a limit. It returns nil if the limit has no plans, billing or thresholds, or if one of
// these is invalid.
func (t *Terms) catalog() *catalog {
	x := t.Extras.fields()
	if x.plans == nil && x.keepUsage == nil && x.anchorDay == 0 && x.notifyAt == nil {
		return nil
	}
	plans, err := t.validateCatalog()
	if err != nil {
		return nil
	}
	c := &catalog{
		plans:    map[string]planLimit{},
		planFrom: x.planFrom,
		notifyAt: x.notifyAt.Value(),
		billing:  bucket.Billing{AnchorDay: int(x.anchorDay), Keep: x.keepUsage.Value()},
	}
	c.base = withBilling(t.withOptions(t.bucketLimit(t)), c.billing)
	for name, plan := range plans {
		l := withBilling(t.withOptions(plan.bucketLimit(t)), c.billing)
		c.plans[name] = planLimit{name, l, plan.Unlimited, plan.parameters()}
	}
	return c
}

// validateCatalog validates the plans, keep_usage and notify_at of a limit, and returns the terms of each plan.
func (t *Terms) validateCatalog() (map[string]Terms, error) {
	x := t.Extras.fields()
	plans, err := planTerms(x.plans, t)
	return plans, cmp.Or(err, x.keepUsage.Err(), x.notifyAt.Err())
}

// withBilling returns a limit with as much of the billing as applies to it. After a file has changed the period of a limit,
// an override may still have the old one.
func withBilling(l bucket.Limit, b bucket.Billing) bucket.Limit {
	if !l.Monthly() {
		b.AnchorDay = 0
	}
	if with, err := l.WithBilling(b); err == nil {
		return with
	}
	return l // it is no quota
}

func (c *catalog) has(plan string) bool { return c != nil && c.plans[plan].name != "" }

func (c *catalog) anchored() bool { return c != nil && c.billing.AnchorDay != 0 }

// checkOverride returns an error if an override names what its limit does not offer. Of are the terms of that limit.
func (c *catalog) checkOverride(t, parent *Terms) *fieldError {
	if c != nil { // released versions accept any period, but have no catalogs
		if invalid := t.sharesPeriodOf(parent); invalid != nil {
			return invalid
		}
	}
	switch x := t.Extras.Terms(); {
	case x.AnchorDay != 0 && !c.anchored():
		return &fieldError{"anchor_day", errors.New("the limit has no billing days: give it an anchor_day too, as their default")}
	case x.Plan == "" || c.has(x.Plan):
		return nil
	case c == nil || len(c.plans) == 0:
		return &fieldError{"plan", fmt.Errorf("%q is not defined: the limit has no plans", x.Plan)}
	default:
		names := strings.Join(slices.Sorted(maps.Keys(c.plans)), ", ")
		return &fieldError{"plan", fmt.Errorf("%q is not defined: expected one of %s", x.Plan, names)}
	}
}
