package simulation

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/tokenring/tokenring/node/limits"
)

const (
	freeQuota = 5000 // denies from the eighth operation on
	unlimited = math.MaxInt64
)

// billed are the quotas with keep_usage. Their periods end at periodEnd, unless a key has another billing day.
var billed = []string{"tiers", "metered", "trial"}

// periodEnd falls into the faults of each run. It does not end the calendar month of the other quotas.
var periodEnd = time.Date(2000, time.January, 17, 0, 0, 0, 0, time.UTC)

// A priceList models one version of the limit tiers.
type priceList struct {
	policy    string
	pro       int64
	overrides map[string][]override  // by key: the first that has not expired applies
	layers    map[[2]string]override // bans and grants, by kind and key; a grant has its tokens as quota
}

func (o override) appliesAt(at time.Time) bool { return o.expires.IsZero() || at.Before(o.expires) }

// layer returns the ban or the grant of an operation's key at a time.
func (p priceList) layer(kind string, e *entry, at time.Time) (o override, ok bool) {
	if o, ok = p.layers[[2]string{kind, e.key}]; ok && o.appliesAt(at) {
		return o, true
	}
	return override{}, false
}

// An override has a plan, a quota or neither.
type override struct {
	plan    string
	quota   int64
	day     int
	expires time.Time
}

func (p priceList) fields() string {
	return fmt.Sprintf(`quota: %d/month, anchor_day: 17, keep_usage: 7d, on_failure: %s,
      plans: {pro: {quota: %d/month}, max: {quota: %d/month}, custom: {unlimited: true}}`, freeQuota, p.policy, p.pro, quota)
}

// billedLimits returns the lines of the limits file for the quotas in billed.
func billedLimits(tiers priceList) string {
	return fmt.Sprintf(`
  - {name: tiers, %s}
  - {name: metered, quota: %d/day, keep_usage: 1d, on_failure: allow}
  - {name: trial, quota: %d/day, keep_usage: 1d, on_failure: local, shadow: true}`, tiers.fields(), quota, freeQuota)
}

// quotaOf returns the plan that applies to an operation at a time, and its quota without a grant.
func (p priceList) quotaOf(e *entry, at time.Time) (plan string, tokens int64) {
	if e.limit != "tiers" {
		return "", map[string]int64{"metered": quota, "trial": freeQuota}[e.limit]
	}
	plan = e.plan
	if i := slices.IndexFunc(p.overrides[e.key], func(o override) bool { return o.appliesAt(at) }); i >= 0 {
		o := p.overrides[e.key][i]
		if o.quota != 0 {
			return "", o.quota
		}
		plan = cmp.Or(o.plan, plan)
	}
	if tokens, ok := map[string]int64{"pro": p.pro, "max": quota, "custom": unlimited}[plan]; ok {
		return plan, tokens
	}
	return "", freeQuota
}

func (o override) body() []byte {
	b := []byte("{")
	switch {
	case o.plan != "":
		b = fmt.Appendf(b, "plan: %s, ", o.plan)
	case o.quota == unlimited:
		b = append(b, "unlimited: true, "...)
	case o.quota != 0:
		b = fmt.Appendf(b, "quota: %d/month, ", o.quota)
	}
	if o.day != 0 {
		b = fmt.Appendf(b, "anchor_day: %d, ", o.day)
	}
	if !o.expires.IsZero() {
		b = fmt.Appendf(b, "expires: %q", o.expires.Format(time.RFC3339))
	}
	return append(b, '}')
}

// editPlans reprices a plan, or sets or deletes overrides. One node hears of it first.
func (c *cluster) editPlans(at *process) {
	prices := c.edits[len(c.edits)-1].prices
	if c.rand.IntN(4) == 0 {
		prices.pro = pick(c.rand, []int64{100, 5_000_000, 2 * quota})
		c.logf("%s: pro has %d tokens", at.id, prices.pro)
		c.must(c.registry.PutLimit("", "tiers", []byte("{"+prices.fields()+"}")))
		c.publish(at, prices)
		return
	}
	a := pick(c.rand, c.ledger.of("tiers"))
	id := limits.ID{Limit: a.limit, Key: a.key}
	prices.overrides = maps.Clone(prices.overrides)
	if old, ok := prices.overrides[a.key]; ok && c.rand.IntN(2) == 0 {
		c.logf("%s: %s has no override", at.id, a.key)
		delete(prices.overrides, a.key)
		if err := c.registry.Delete("", id); (err == nil) != old[len(old)-1].appliesAt(time.Now()) {
			c.failf("the deletion of %v: %v", old, err)
		}
	} else {
		o := c.anyOverride(a)
		c.logf("%s: %s has the override %s", at.id, a.key, o.body())
		prices.overrides[a.key] = o.over(prices.overrides[a.key])
		c.must(c.registry.PutOverride("", id, o.body()))
	}
	c.publish(at, prices)
}

// over returns the overrides of a key after a PUT. Longer temporary ones resume, unless the PUT only shortens the present one.
func (o override) over(before []override) []override {
	all := []override{o}
	for i, old := range slices.DeleteFunc(slices.Clone(before), func(old override) bool { return !old.appliesAt(time.Now()) }) {
		shortened := old
		if shortened.expires = o.expires; !o.expires.IsZero() && old.expires.After(o.expires) && (i > 0 || shortened != o) {
			all = append(all, old)
		}
	}
	return all
}

// editLayers bans a key of tiers for some seconds, grants it tokens, or removes one of these. One node hears of it first.
func (c *cluster) editLayers(at *process) {
	r, prices := c.timed.layers, c.edits[len(c.edits)-1].prices
	kind, key := pick(r, []string{limits.Ban, limits.Grant, limits.Grant}), pick(r, c.ledger.of("tiers")).key
	id := limits.ID{Limit: "tiers", Key: key}
	layers := map[[2]string]override{}
	maps.Copy(layers, prices.layers)
	if c.registry.Expire(); r.IntN(3) == 0 {
		c.logf("%s: %s has no %s", at.id, key, kind)
		delete(layers, [2]string{kind, key})
		_, err := c.registry.DeleteLayer("", kind, id)
		c.must(err)
	} else {
		o := override{quota: 1 + r.Int64N(100_000), expires: time.Now().Add(time.Duration(1+r.IntN(3)) * time.Second)}
		c.logf("%s: %s has a %s of %d until %v", at.id, key, kind, o.quota, o.expires)
		_, err := c.registry.PutLayer("", kind, id, o.quota, o.expires)
		if c.must(err); kind == limits.Grant || o.expires.After(layers[[2]string{kind, key}].expires) {
			layers[[2]string{kind, key}] = o
		}
	}
	prices.layers = layers
	c.publish(at, prices)
}

func (c *cluster) anyOverride(a *account) override {
	o := pick(c.rand, []override{{plan: "pro"}, {plan: "max"}, {plan: "custom"}, {quota: 70}, {quota: 3 * quota}, {quota: unlimited}, {}})
	if o.day = c.anyDay(a); o == (override{}) {
		o.day = periodEnd.Day()
	}
	if c.rand.IntN(3) > 0 {
		o.expires = time.Now().Add(time.Second + c.upTo(6*time.Second)).Truncate(time.Second).UTC()
	}
	return o
}

// anyDay returns a billing day for a check or an override, or 0 for none.
func (c *cluster) anyDay(a *account) int {
	if !a.movesDay {
		return 0
	}
	return pick(c.rand, []int{0, 0, 0, 17, 3, 16, 18, 31})
}
