package limits

import (
	"time"

	"github.com/tokenring/tokenring/internal/protocol"
)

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
	first.keepSince(before.withoutLayers(l.entry.Limit, key))
	for r := first; r.expires() != 0; r = r.options.then {
		next := l.ruleAfter(r.expires(), covering, before.onFailure)
		next.Version, next.Since, next.Planned, r.options.then = version, max(since, r.expires()), true, next
		next.keepSince(r)
		if r.expires() <= l.clock.now().UnixNano() {
			next.keepSince(before.withoutLayers(l.entry.Limit, key))
		}
	}
	return *first
}

// ruleAfter returns the rule by the first of the overrides that is in force after a Unix time in nanoseconds.
func (l *limit) ruleAfter(at int64, covering []*override, onFailure Policy) *Rule {
	terms := &l.entry.Terms
	for _, o := range covering {
		if own := o.entry.inForce(time.Unix(0, at), &l.entry.Terms); own != nil && l.counts(&o.entry) {
			terms = own
			break
		}
	}
	return terms.ruleFor(&l.entry, l.catalog, onFailure)
}

// ruleFor returns the rule with these terms. Of is the entry of the limit that they belong to, and c its catalog.
func (t *Terms) ruleFor(of *Entry, c *catalog, onFailure Policy) *Rule {
	numbers := t
	if t.inherits() {
		numbers = &of.Terms
	}
	// There is no error: entries are validated when they are read.
	amount, _ := numbers.limit(&of.Terms)
	r := &Rule{
		Name: of.Limit, Limit: of.withOptions(amount), Version: of.Version, Unlimited: numbers.Unlimited,
		OnFailure: onFailure, Identify: of.Identify, Shadow: of.Shadow, Secret: of.Secret, Since: of.Time * int64(time.Second),
	}
	if version := max(t.ownerNeeds(), of.ownerNeeds()); version > protocol.Rates {
		r.Needs = uint8(version)
	}
	if of.OnFailure != "" {
		r.OnFailure, _ = ParsePolicy(of.OnFailure)
	}
	if t == &of.Terms {
		r.addOptions(c, nil)
	} else {
		r.addOptions(c, new(t.Extras.Terms()))
	}
	r.meter()
	return r
}
