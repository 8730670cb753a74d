package admin

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"iter"
	"net/http"
	"net/url"
	"slices"
	"sort"
	"strings"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node"
	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/transport/request"
)

// A keyLookup is the response to GET /v1/keys: one key under all limits.
type keyLookup struct {
	// Key is the key itself, or its hash if the key is a secret such as an API key. It is empty if the key may be a
	// credential, and no limit has state for it.
	Key      string            `json:"key,omitempty"`
	Verdict  *verdict          `json:"verdict"`
	DeniedBy []string          `json:"denied_by"` // the limits that would deny the key's next check
	Limits   []json.RawMessage `json:"limits"`    // the key's state in each limit that has one, the most severe first
	Searched int               `json:"searched"`  // how many limits and Envoy rules were searched
	Unknown  []string          `json:"unknown"`   // the limits for which the owner or Redis did not respond
	Complete bool              `json:"complete"`  // every owner has responded, and this node has reached its cluster
}

// A limitFinding is the state of a key in one limit: the most restricted of its buckets, and a summary of whether its
// next check would be allowed.
type limitFinding struct {
	*node.Answer
	verdict *verdict
}

// lookUp serves GET /v1/keys.
func (h keyHandler) lookUp(w http.ResponseWriter, r *http.Request) {
	set := h.limits.Set()
	key, named, err := parseKeyQuery(r)
	if err == nil && named.Plan != "" && !anyHasPlan(set, named.Plan) {
		err = fmt.Errorf("plan: no limit has the plan %s: expected one that tokenring limits get lists", request.Quote(named.Plan))
	}
	if err != nil {
		respondError(w, err)
		return
	}
	checks := append(h.checksInLimits(set, key, named), checksInEnvoyRules(h.envoy, key)...)
	responses := h.peek(r.Context(), checks)
	if named.Plan == "" {
		h.peekWithRememberedPlan(r.Context(), set, checks, responses)
	}
	if err := r.Context().Err(); err != nil {
		respondError(w, err)
		return
	}
	l := lookupOf(set, key, named.Plan, responses)
	if l.Verdict.State.severity() < keyPartlyDenied.severity() {
		l.Verdict = cmp.Or(h.partialDenial(r.Context(), set, key), l.Verdict)
	}
	if h.limits.Isolated() { // the rest of the cluster may know other usage and bans
		l.Complete = false
		l.Verdict = &verdict{State: keyUnknown, Summary: "This node has not reached its cluster, so it shows only what it knows by itself"}
	}
	respond(w, http.StatusOK, l)
}

// hasPlan reports whether a limit defines the given plan (a named set of parameters, such as "pro"). Peeks must name
// only defined plans, or operators would be warned that clients name unknown ones.
func hasPlan(set *limits.Set, limit, plan string) bool {
	rule := set.Resolve(limit, "")
	if rule == nil || plan == "" {
		return false
	}
	_, choice := rule.Choose(plan, 0)
	return choice.Plan == plan
}

func anyHasPlan(set *limits.Set, plan string) bool {
	return slices.ContainsFunc(slices.Collect(set.Names()), func(limit string) bool { return hasPlan(set, limit, plan) })
}

// checksInLimits returns a peek for each bucket of a key, in all limits. The argument named has the plan and the
// billing day from the operator's request. A peek gets each only if its limit supports it.
func (h keyHandler) checksInLimits(set *limits.Set, key string, named node.Check) (checks []node.Check) {
	for limit := range set.Names() {
		rule := set.Resolve(limit, "")
		if rule == nil {
			continue
		}
		for _, c := range h.clientPeeks(limits.ID{Limit: limit, Key: key}) {
			if hasPlan(set, limit, named.Plan) {
				c.Plan = named.Plan
			}
			if rule.Anchored() {
				c.AnchorDay = named.AnchorDay
			}
			checks = append(checks, c)
		}
	}
	return checks
}

// peekWithRememberedPlan repeats the peeks for which the key's plan (such as "pro") is unknown, and updates responses.
// Only the buckets of quotas store a key's plan, so if they agree on one, it is assumed for the other limits that
// define it. Otherwise a customer on a larger plan would be measured against a limit's default parameters, and seem
// exhausted.
func (h keyHandler) peekWithRememberedPlan(ctx context.Context, set *limits.Set, checks []node.Check, responses []node.Answer) {
	var plans []string
	for _, a := range responses {
		if a.Customer != nil && a.Customer.Named != "" {
			plans = append(plans, a.Customer.Named)
		}
	}
	plans = slices.Compact(plans)
	if len(plans) != 1 {
		return
	}
	var again []node.Check
	var positions []int
	for i, c := range checks {
		if keyDetailsOf(set, &responses[i]).PlanUnknown && hasPlan(set, c.Limit, plans[0]) {
			c.Plan = plans[0]
			again = append(again, c)
			positions = append(positions, i)
		}
	}
	if len(again) == 0 {
		return
	}
	for i, a := range h.decide(ctx, again) {
		responses[positions[i]] = a
	}
}

// lookupOf builds the response from the peeks at all buckets of a key. The plan is the one named in the request.
func lookupOf(set *limits.Set, key, plan string, responses []node.Answer) keyLookup {
	l := keyLookup{DeniedBy: []string{}, Limits: []json.RawMessage{}, Unknown: []string{}}
	var found []limitFinding
	for len(responses) > 0 {
		end := 1 // the responses for one limit are adjacent
		for end < len(responses) && responses[end].Limit == responses[0].Limit {
			end++
		}
		buckets := responses[:end]
		responses = responses[end:]
		l.Searched++
		if slices.ContainsFunc(buckets, func(a node.Answer) bool { return a.Degraded }) {
			l.Unknown = append(l.Unknown, buckets[0].Limit)
		}
		if f, ok := findingOf(set, buckets); ok {
			found = append(found, f)
		}
	}
	sort.SliceStable(found, func(i, j int) bool { return found[i].verdict.compare(found[j].verdict) > 0 })
	for _, f := range found {
		named := ""
		if hasPlan(set, f.Limit, plan) {
			named = plan
		}
		l.Limits = append(l.Limits, keyState(set, f.Answer, named, nil))
		if f.verdict.State.denies() {
			l.DeniedBy = append(l.DeniedBy, f.Limit)
		}
	}
	l.Key = shownKey(set, key, found)
	l.Verdict = overallVerdict(found, l.Unknown)
	l.Complete = len(l.Unknown) == 0
	return l
}

// findingOf picks the most relevant of a key's buckets in one limit. It returns false if the key has no state in any of
// them.
func findingOf(set *limits.Set, buckets []node.Answer) (best limitFinding, ok bool) {
	for i := range buckets {
		a := &buckets[i]
		if a.Err != nil || !isKnown(set, a) { // an error means that the limit has just been deleted
			continue
		}
		f := limitFinding{a, verdictOf(set, a)}
		if !ok || f.outweighs(best) {
			best, ok = f, true
		}
	}
	return best, ok
}

func (f limitFinding) outweighs(other limitFinding) bool {
	if f.verdict.State != other.verdict.State {
		return f.verdict.State.severity() > other.verdict.State.severity()
	}
	return isMoreRestricted(f.Answer, other.Answer)
}

// hasUsage reports whether a response from the bucket's owner shows usage, a lockout or a pause.
func hasUsage(a *node.Answer) bool {
	return !a.Degraded && (a.Used > 0 || a.Remaining < a.Burst || a.LockedFor > 0)
}

// isKnown reports whether a key has usage, a lockout, a pause, an override, a grant of extra quota or a ban.
func isKnown(set *limits.Set, a *node.Answer) bool {
	return hasUsage(a) || a.BannedFor != 0 || keyDetailsOf(set, a).Grant != nil || set.Override(a.Limit, a.Key) != ""
}

// shownKey returns the form of a key that is safe to show, since a limit that is marked as secret has credentials as
// its keys, and stores only their hashes (digests). That is the key itself if a limit already shows it in plain text,
// or if no limit would hash it. It is the digest if only secret limits have state for the key, and otherwise "".
func shownKey(set *limits.Set, key string, found []limitFinding) string {
	if slices.ContainsFunc(found, func(f limitFinding) bool { return !bucket.IsDigest(f.Key) }) {
		return key
	}
	if len(found) > 0 {
		return found[0].Key
	}
	for limit := range set.Names() {
		if rule := set.Resolve(limit, ""); rule != nil && !bucket.IsDigest(key) && bucket.IsDigest(rule.Key(key)) {
			return ""
		}
	}
	return key
}

// overallVerdict sums up whether the next check of a key would be allowed, over all limits. The findings must be sorted
// with the most severe first, and unknown lists the limits whose owner did not respond.
func overallVerdict(found []limitFinding, unknown []string) *verdict {
	switch {
	case len(found) > 0 && found[0].verdict.State.denies():
		return found[0].verdict
	case len(unknown) == 1:
		return unknownVerdict(unknown[0])
	case len(unknown) > 1:
		return unknownVerdict(fmt.Sprint(len(unknown), " limits"))
	case len(found) == 0:
		return &verdict{State: keyUnused, Summary: "No limit has usage, an override, a grant, a ban or a lock for this key"}
	case found[0].verdict.State == keyAllowed:
		return &verdict{State: keyAllowed, Summary: "Allowed by every limit that knows this key"}
	}
	return found[0].verdict
}

// An envoyIndex has the optional methods of Config.Envoy that find the rules for a key.
type envoyIndex interface {
	Limits() iter.Seq2[string, bucket.Limit]
	RuleOf(key string) string
}

// checksInEnvoyRules returns a peek for each Envoy rule that limits a key, sorted by rule. The key is either a whole
// descriptor, such as "shop user=ann", or only the value of a single-entry descriptor, such as "ann".
func checksInEnvoyRules(envoy Envoy, key string) (checks []node.Check) {
	index, ok := envoy.(envoyIndex)
	if !ok {
		return nil
	}
	descriptors := []string{key}
	for rule := range index.Limits() {
		descriptors = append(descriptors, descriptorsOf(rule, key)...)
	}
	for _, descriptor := range descriptors {
		if c, ok, err := envoy.CheckOf(index.RuleOf(descriptor), descriptor, 0); ok && err == nil {
			c.Recall = true
			checks = append(checks, c)
		}
	}
	order := func(a, b node.Check) int { return cmp.Or(cmp.Compare(a.Limit, b.Limit), cmp.Compare(a.Key, b.Key)) }
	slices.SortFunc(checks, order)
	return slices.CompactFunc(checks, func(a, b node.Check) bool { return order(a, b) == 0 })
}

// descriptorsOf returns the single-entry descriptors that a rule may match for a value: "shop user=ann" for the rule
// envoy:shop.user and the value ann. Domains and entry names can both contain dots, so it tries each dot as their
// separator.
func descriptorsOf(rule, value string) (all []string) {
	path := url.PathEscape(strings.TrimPrefix(rule, "envoy:"))
	for i, c := range path {
		if c == '.' {
			all = append(all, path[:i]+" "+path[i+1:]+"="+url.PathEscape(value))
		}
	}
	return all
}
