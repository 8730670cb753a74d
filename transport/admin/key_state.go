package admin

import (
	"cmp"
	"encoding/json"
	"fmt"
	"time"

	"github.com/tokenring/tokenring/node"
	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/transport/request"
)

// isTighter reports whether a is the more interesting of two buckets of one client: the one that is locked for longer, or
// else has less left, or else has used more.
func isTighter(a, b *node.Answer) bool {
	return cmp.Or(cmp.Compare(a.LockedFor, b.LockedFor), cmp.Compare(b.Remaining, a.Remaining), cmp.Compare(a.Used, b.Used)) > 0
}

// keyState returns the JSON of a peek, a reset or an unlock, with the members that only operators get. The plan is the one that the
// request has named, and the total may be nil.
func keyState(set *limits.Set, a *node.Answer, plan string, total *restored) []byte {
	b := request.AppendAnswer(nil, a, request.NewFigures(a))
	b = b[:len(b)-1] // the closing brace
	if override := set.Override(a.Limit, a.Key); override != "" {
		b = request.AppendString(append(b, `,"override":`...), override)
	}
	appendDuration := func(name string, d time.Duration) {
		if d > 0 && !a.Degraded && !a.Unlimited {
			b = fmt.Appendf(b, ",%q:%d", name, request.InUnits(d, time.Millisecond))
		}
	}
	if a.Kind == node.Window {
		appendDuration("window_ms", a.FillTime)
	}
	appendDuration("locked_for_ms", a.LockedFor)
	appendDuration("reserved_for_ms", reservedFor(set, a))
	who := customerIn(set, a)
	if total == nil {
		who.Rule = ruleOf(set, a, plan)
		who.Verdict = verdictOf(set, a)
		who.KindName = kindNames[a.Kind]
		who.ResetsAt = resetTime(a)
	}
	more, _ := json.Marshal(struct { // cannot fail for these types
		customer
		*restored
	}{who, total})
	if len(more) > len("{}") {
		b = append(b, ',')
	}
	return append(b, more[1:]...)
}

// A customer has what applies to a key beside its override.
type customer struct {
	Ban       *Layer `json:"ban,omitempty"`
	Grant     *Layer `json:"grant,omitempty"`
	AnchorDay int    `json:"anchor_day,omitempty"` // that its callers have named last
	// PlanUnknown says that the limit has plans, and that its buckets do not remember one.
	PlanUnknown bool `json:"plan_unknown,omitempty"`

	// Only a peek has these.
	Rule     *appliedRule `json:"rule,omitempty"`
	Verdict  *verdict     `json:"verdict,omitempty"`
	KindName string       `json:"kind,omitempty"`
	ResetsAt time.Time    `json:"resets_at,omitzero"`
}

var kindNames = map[node.Kind]string{node.Rate: "rate", node.Quota: "quota", node.Concurrent: "concurrent", node.Window: "window"}

// An appliedRule says which parameters apply to a key, and where they come from.
type appliedRule struct {
	Parameters string    `json:"parameters"`
	Shadow     bool      `json:"shadow,omitempty"`
	Lockout    string    `json:"lockout,omitempty"`
	Limit      Terms     `json:"limit"`
	Override   *Override `json:"override,omitempty"`
	// PlanFrom says who has named the plan: override, request, or last_check if the bucket of a quota remembers it.
	PlanFrom string `json:"plan_from,omitempty"`
}

// ruleOf explains the answer for a key. Named is the plan in the operator's request.
func ruleOf(set *limits.Set, a *node.Answer, named string) *appliedRule {
	limit, override := set.Find(limits.ID{Limit: a.Limit}), set.OverrideOf(a.Limit, a.Key)
	if limit == nil { // a rule for Envoy
		return nil
	}
	r := &appliedRule{Parameters: set.Parameters(a.Limit, a.Key, cmp.Or(a.Plan, named)), Shadow: limit.Shadow, Lockout: limit.Extras.Terms().Lockout, Limit: termsOf(limit)}
	if override != nil {
		r.Override = &Override{Key: override.Key, Terms: termsOf(override)}
	}
	switch {
	case a.Plan == "":
	case override != nil && r.Override.Plan == a.Plan:
		r.PlanFrom = "override"
	case named != "":
		r.PlanFrom = "request"
	default:
		r.PlanFrom = "last_check"
	}
	return r
}

func customerIn(set *limits.Set, a *node.Answer) (c customer) {
	rule := set.Resolve(a.Limit, a.Key)
	if rule == nil {
		return c
	}
	if e := rule.Layer(limits.Ban); e != nil {
		c.Ban = new(layerOf(e))
	}
	if e := rule.Layer(limits.Grant); e != nil {
		c.Grant = new(layerOf(e))
	}
	if a.Customer != nil {
		c.AnchorDay = a.Customer.AnchorDay
	}
	c.PlanUnknown = rule.HasPlans() && a.Customer == nil && a.Plan == "" && !a.Degraded && set.Override(a.Limit, a.Key) == ""
	return c
}

// reservedFor returns for how long the tokens that come back to a rate with max_wait are already taken. Reservations are a
// debt, so that is the part of ResetAfter beyond the time in which an empty bucket fills.
func reservedFor(set *limits.Set, a *node.Answer) time.Duration {
	rule := set.Resolve(a.Limit, a.Key)
	if rule == nil || a.ResetAfter <= a.LockedFor { // the end of the lock hides the bucket's own time
		return 0
	}
	if chosen, _ := rule.Choose(a.Plan, 0); chosen.Limit.Options().MaxWait == 0 {
		return 0
	}
	return a.ResetAfter - a.FillTime
}
