package limits

import (
	"fmt"
	"iter"
	"slices"
	"strings"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/internal/protocol"
)

// A Policy says how a check is answered if no node can decide it in time.
type Policy uint8

const (
	Allow Policy = iota // allow the check; the default
	Deny                // deny the check
	Local               // decide from a bucket with this node's share of the limit
	Redis               // decide from a bucket of the same limit and key in Redis
)

var policies = []string{Allow: "allow", Deny: "deny", Local: "local", Redis: "redis"}

// ParsePolicy reads the name of a policy, in any letter case.
func ParsePolicy(s string) (Policy, error) {
	p := slices.Index(policies, strings.ToLower(strings.TrimSpace(s)))
	if p < 0 {
		return Allow, fmt.Errorf("%s is not a failure policy: expected allow, deny, local or redis", quote(s))
	}
	return Policy(p), nil
}

func (p Policy) String() string {
	if int(p) < len(policies) {
		return policies[p]
	}
	return fmt.Sprintf("policy %d", uint8(p))
}

// A Rule is what decides a check: a limit as it holds for one key. Rules are shared and never change.
type Rule struct {
	Name      string
	Limit     bucket.Limit
	Version   uint64 // higher for a newer rule of the same key
	Unlimited bool   // every check is allowed, and Limit has no meaning unless the rule is Metered
	OnFailure Policy
	Shadow    bool // checks that Limit denies are counted, but allowed
	Secret    bool // keys are credentials: see Key
	// Needs is the version of the peer protocol that all members must speak to decide the rule; 0 for any.
	Needs uint8
	// Planned says that the rule of a key can change without an edit: see [bucket.Take].
	Planned bool
	// Metered says that the rule denies nothing, and that its quota counts all usage nevertheless.
	Metered bool
	// Identify is the canonical name of the header by which gateways tell clients apart, or "" for their IP
	// address.
	Identify string
	// Since is the time of the last edit in Unix nanoseconds, or 0 for a file that was read at the start. Edits that
	// keep the period of a quota do not count.
	Since int64

	options *options // nil if the rule has no Extras
}

// keepSince carries the time of the last edit over if a quota keeps its period or a window its length. Otherwise each
// edit would bring back what idle keys had used under an earlier period, or drop hits by an earlier length.
func (r *Rule) keepSince(before *Rule) {
	if before != nil && (r.Limit.IsQuota() || r.Limit.IsWindow()) && before.Limit.Kind() == r.Limit.Kind() {
		r.Since = before.Since
	}
}

// options are what a Rule has beyond its numbers.
type options struct {
	catalog *catalog
	// What an override has decided, so that callers cannot.
	ownParameters bool
	plan          string
	anchorDay     int

	expires int64 // Unix nanoseconds, or 0
	then    *Rule // applies from then on

	ban, grant *Entry // of the key, or nil
}

// addOptions adds plans, billing and expiry to a rule whose parameters are already set. override has the extras of the
// override that the rule is for, and is nil for the rule of the limit itself.
func (r *Rule) addOptions(c *catalog, override *Extras) {
	hasExtras := override != nil && *override != Extras{}
	if c == nil && !hasExtras {
		return
	}
	o := &options{catalog: c}
	if override != nil {
		x := override.fields()
		o.ownParameters = !x.inherits
		o.plan = x.plan
		o.anchorDay = int(x.anchorDay)
		o.expires = x.expiresNanos
	}
	r.options = o
	r.Planned = o.expires != 0 || r.HasPlans() || c.anchored()
	if c != nil {
		r.setParameters(planLimit{limit: withBilling(r.Limit, c.billing), unlimited: r.Unlimited})
	}
}

// setParameters gives a rule with a catalog the numbers of a tier. An unlimited one counts its usage in the limit's own quota.
func (r *Rule) setParameters(t planLimit) {
	r.Limit, r.Unlimited = t.limit, t.unlimited
	if t.unlimited && r.options.catalog.base.IsQuota() {
		r.Limit = r.options.catalog.base
	}
}

// setMetered sets Metered, once the rule has its numbers.
func (r *Rule) setMetered() { r.Metered = r.Limit.IsQuota() && (r.Unlimited || r.Shadow) }

func (r *Rule) expires() int64 {
	if r.options == nil {
		return 0
	}
	return r.options.expires
}

func (r *Rule) catalog() *catalog {
	if r.options == nil {
		return nil
	}
	return r.options.catalog
}

// A Choice says which plan a check has got.
type Choice struct {
	Plan    string // "" for the numbers of the limit or of an override
	Unknown bool   // the caller or the override has named a plan that the limit lacks
}

// Choose returns the rule for a check that names a plan and a billing day, which may be "" and 0. An override wins over both.
// It need only be called if the rule is Planned, or to learn that a plan is unknown.
func (r *Rule) Choose(plan string, anchorDay int) (chosen Rule, as Choice) {
	chosen, c := *r, r.catalog()
	if o := r.options; o != nil {
		if o.ownParameters || o.plan != "" {
			plan = o.plan
		}
		if o.anchorDay != 0 {
			anchorDay = o.anchorDay
		}
	}
	if c.has(plan) {
		t := c.plans[plan]
		chosen.setParameters(t)
		chosen.setMetered()
		as.Plan = t.name // the caller's text may be part of a whole request
	}
	if c.anchored() && anchorDay != 0 {
		chosen.Limit = withBilling(chosen.Limit, bucket.Billing{AnchorDay: anchorDay, Keep: c.billing.Keep})
	}
	if !chosen.Unlimited {
		chosen.Limit = chosen.Limit.Plus(r.granted())
	}
	as.Unknown = plan != as.Plan
	return chosen, as
}

func (r *Rule) granted() int64 {
	if e := r.Layer(Grant); e != nil {
		return e.Extras.handle.Value().grant
	}
	return 0
}

// Apply gives a take the limit of a rule that Choose has returned with this choice, or of one that needs no choice.
func (r *Rule) Apply(t *bucket.Take, as Choice) {
	t.Limit = r.Limit
	t.Version = r.Version
	t.Since = r.Since
	t.Planned = r.Planned
	t.Own = true
	t.Tier = (bucket.Tier{})
	if r.options == nil || !r.Limit.IsQuota() {
		return
	}
	t.Tier = bucket.Tier{
		Plan: as.Plan, Grant: r.granted(), Override: r.options.ownParameters, Unlimited: r.Unlimited,
		KeepsDay: r.Anchored() && r.options.anchorDay == 0 && t.AnchorDay == 0,
	}
}

// HasPlans reports whether the limit of the rule has plans.
func (r *Rule) HasPlans() bool { return r.catalog() != nil && len(r.catalog().plans) > 0 }

// Anchored reports whether the limit of the rule has billing days.
func (r *Rule) Anchored() bool { return r.catalog().anchored() }

// PlanFrom returns the canonical name of the header in which gateways name the plan, or "".
func (r *Rule) PlanFrom() string {
	if c := r.catalog(); c != nil {
		return c.planFrom
	}
	return ""
}

// Limits returns all numbers that buckets can get from the rule: its own and those of each plan.
func (r *Rule) Limits() iter.Seq[bucket.Limit] {
	return func(yield func(bucket.Limit) bool) {
		hasBuckets := !r.Unlimited || r.Metered
		if hasBuckets && !yield(r.Limit) {
			return
		}
		if r.catalog() == nil {
			return
		}
		for _, t := range r.catalog().plans {
			if !t.unlimited && !yield(t.limit) {
				return
			}
		}
	}
}

// NotifyAt returns the thresholds of a quota in percent, in ascending order. The caller must not change them.
func (r *Rule) NotifyAt() []int {
	if c := r.catalog(); c != nil {
		return c.notifyAt
	}
	return nil
}

// Layer returns the Ban or the Grant that applies to the key of the rule, or nil. Its key may be a network.
func (r *Rule) Layer(kind string) *Entry {
	switch {
	case r.options == nil:
		return nil
	case kind == Ban:
		return r.options.ban
	}
	return r.options.grant
}

// This file builds the rule of a key from its limit and the overrides that match it.

// ruleOf returns the rule for a key, by the limit and all overrides that match the key.
func (l *limit) ruleOf(key string, before *Set) Rule {
	version, since := l.entry.Version, l.entry.Time*int64(time.Second)
	if l.rule != nil {
		since = l.rule.Since
	}
	covering := l.covering(key)
	for _, o := range covering {
		// A bucket adopts a rule only if its version is higher. The sum of the versions grows with each edit
		// of any matching override, and does not depend on the order in which the edits arrive.
		version += o.entry.Version
		since = max(since, o.entry.Time*int64(time.Second))
	}
	// An expiry keeps the version, or an override that a later limits file prolongs would have the lower one.
	first := l.ruleAfter(0, covering, before.onFailure)
	first.Version, first.Since = version, since
	first.keepSince(before.resolveWithoutLayers(l.entry.Limit, key))
	for r := first; r.expires() != 0; r = r.options.then {
		next := l.ruleAfter(r.expires(), covering, before.onFailure)
		next.Version = version
		next.Since = max(since, r.expires())
		next.Planned = true
		r.options.then = next
		next.keepSince(r)
		if r.expires() <= l.clock.now().UnixNano() {
			next.keepSince(before.resolveWithoutLayers(l.entry.Limit, key))
		}
	}
	return *first
}

// ruleAfter returns the rule by the first of the overrides that is in force after a Unix time in nanoseconds.
func (l *limit) ruleAfter(at int64, covering []*override, onFailure Policy) *Rule {
	terms := &l.entry.Terms
	for _, o := range covering {
		if own := o.entry.activeAt(time.Unix(0, at), &l.entry.Terms); own != nil && l.isActive(&o.entry) {
			terms = own
			break
		}
	}
	return terms.ruleFor(&l.entry, l.catalog, onFailure)
}

// ruleFor returns the rule with these terms. Of is the entry of the limit that they belong to, and c its catalog.
func (t *Terms) ruleFor(parent *Entry, c *catalog, onFailure Policy) *Rule {
	parameters := t
	if t.inherits() {
		parameters = &parent.Terms
	}
	amount := parameters.bucketLimit(&parent.Terms)
	r := &Rule{
		Name: parent.Limit, Limit: parent.withOptions(amount), Version: parent.Version, Unlimited: parameters.Unlimited,
		OnFailure: onFailure, Identify: parent.Identify, Shadow: parent.Shadow, Secret: parent.Secret, Since: parent.Time * int64(time.Second),
	}
	if version := max(t.ownerNeeds(), parent.ownerNeeds()); version > protocol.Rates {
		r.Needs = uint8(version)
	}
	if parent.OnFailure != "" {
		r.OnFailure, _ = ParsePolicy(parent.OnFailure) // validated with the entry
	}
	if t == &parent.Terms {
		r.addOptions(c, nil)
	} else {
		r.addOptions(c, &t.Extras)
	}
	r.setMetered()
	return r
}
