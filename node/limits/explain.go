package limits

import "fmt"

// This file tells people what applies to a key. Keys are those that Rule.Key has returned.

// OverrideOf returns the override that applies to a key now, or nil. Its key may be a network.
func (s *Set) OverrideOf(name, key string) *Entry {
	if key = s.Override(name, key); key == "" {
		return nil
	}
	if e := s.Find(ID{name, key}); e != nil {
		return e.unexpired()
	}
	return nil
}

// Parameters returns the numbers that apply to a key with a plan, as they were written, or "" if the limit is not defined. The
// plan is the one that Rule.Choose has chosen.
func (s *Set) Parameters(name, key, plan string) string {
	rule := s.Resolve(name, key)
	if rule == nil {
		return ""
	}
	l := s.limits[name]
	text := l.entry.parameters()
	if l.catalog.has(plan) {
		text = l.catalog.plans[plan].text
	} else if e := s.OverrideOf(name, key); e != nil && !e.inherits() {
		text = e.parameters() + ", by an override"
	} else if rule.HasPlans() {
		text += ", without a plan"
	}
	if chosen, _ := rule.Choose(plan, 0); rule.granted() > 0 && chosen.Limit.IsQuota() && !chosen.Unlimited {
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
