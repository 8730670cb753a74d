package limits

import (
	"cmp"
	"fmt"
)

// This file tells people what applies to a key. Keys are those that Rule.Key has returned.

// OverrideOf returns the override that applies to a key now, or nil. Its key may be a network.
func (s *Set) OverrideOf(name, key string) *Entry {
	key = s.Override(name, key)
	if key == "" {
		return nil
	}
	if e := s.Find(ID{name, key}); e != nil {
		return e.unexpired(s.Now())
	}
	return nil
}

// Parameters returns the numbers that apply to a check of a key, as they were written, or "" if the limit is not defined. The plan is
// the one that the check names.
func (s *Set) Parameters(name, key, plan string) string {
	rule := s.Resolve(name, key)
	if rule == nil {
		return ""
	}
	l, override := s.limits[name], s.OverrideOf(name, key)
	chosen, choice := rule.Choose(plan, 0)
	text := l.entry.parameters()
	switch {
	case choice.Plan != "":
		text = l.catalog.plans[choice.Plan].text
	case override != nil && !override.inherits():
		text = override.parameters() + ", by an override"
	case rule.HasPlans() && choice.Unknown:
		text += ", since the plan " + quote(cmp.Or(rule.options.plan, plan)) + " is not defined"
	case rule.HasPlans():
		text += ", without a plan"
	}
	if rule.granted() > 0 && chosen.Limit.IsQuota() && !chosen.Unlimited {
		text += fmt.Sprint(", plus a grant of ", rule.granted())
	}
	return text
}

func (t *Terms) parameters() string {
	if t.Rate != "" && !t.Unlimited {
		return "rate " + t.String()
	}
	return t.String()
}
