package admin

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/tokenring/tokenring/input"
	"github.com/tokenring/tokenring/node"
	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/transport/internal/events"
	"github.com/tokenring/tokenring/transport/request"
)

// A verdict says what the next check of a key would get, and how to change that. The node composes the text, and the
// CLI and the admin page only print it.
type verdict struct {
	State keyStatus `json:"state"`
	// Summary is a sentence without its full stop. If Until is set, clients append "until" and that time in the
	// reader's time zone.
	Summary  string    `json:"summary"`
	Until    time.Time `json:"until,omitzero"`
	Commands []string  `json:"commands,omitempty"` // CLI commands that change the state; each begins with "tokenring" and a two-word subcommand
	Effect   string    `json:"effect,omitempty"`   // what the commands do, such as "To lift the ban"
}

// A keyStatus is the state of a key in one word.
type keyStatus string

const (
	keyUnused       keyStatus = "unused" // no limit has state for the key; only in a lookup over all limits
	keyAllowed      keyStatus = "allowed"
	keyShadowDenied keyStatus = "shadow_denied"
	keyNearQuota    keyStatus = "near_quota"
	keyPartlyDenied keyStatus = "partly_denied" // only checks with a certain cost or plan are denied; only in a lookup over all limits
	keyUnknown      keyStatus = "unknown"
	keyExhausted    keyStatus = "exhausted"
	keyPaused       keyStatus = "paused" // denied, except for reservations that start after the pause
	keyLocked       keyStatus = "locked"
	keyBlocked      keyStatus = "blocked" // the limit or the override allows nothing, as with burst 0
	keyBanned       keyStatus = "banned"
)

// bySeverity lists all statuses, from the least severe to the most severe.
var bySeverity = []keyStatus{
	keyUnused, keyAllowed, keyShadowDenied, keyNearQuota, keyPartlyDenied, keyUnknown, keyExhausted,
	keyPaused, keyLocked, keyBlocked, keyBanned,
}

func (s keyStatus) severity() int { return slices.Index(bySeverity, s) }

func (s keyStatus) denies() bool { return s.severity() >= keyExhausted.severity() }

// compare returns a positive number if v is more severe than other. Of two verdicts with the same status, the one that
// lasts longer is more severe.
func (v *verdict) compare(other *verdict) int {
	end := func(v *verdict) int64 {
		if v.Until.IsZero() {
			return math.MaxInt64
		}
		return v.Until.Unix()
	}
	return cmp.Or(cmp.Compare(v.State.severity(), other.State.severity()), cmp.Compare(end(v), end(other)))
}

// nearPercent is the percentage of its quota that a key must have used to get the status keyNearQuota.
const nearPercent = 80

// A verdictBuilder describes for operators whether a key's next check would be allowed, based on the response to a
// peek.
type verdictBuilder struct {
	*node.Answer
	keyDetails
	set *limits.Set
}

func verdictOf(set *limits.Set, a *node.Answer) *verdict {
	b := verdictBuilder{a, keyDetailsOf(set, a), set}
	v := b.enforced()
	if a.Shadow && v.State.denies() && v.State != keyBanned {
		return &verdict{State: keyShadowDenied, Summary: fmt.Sprintf("Allowed, but only because %s is in shadow mode", a.Limit)}
	}
	return b.runnable(v)
}

// runnable removes the suggested CLI commands from v if the key contains a NUL byte, which no command line can pass.
func (b verdictBuilder) runnable(v *verdict) *verdict {
	if strings.ContainsRune(b.Key, 0) {
		v.Commands, v.Effect = nil, ""
	}
	return v
}

// enforced describes what the key's next check would get if the limit is enforced, even if it is in shadow mode, which
// only counts.
func (b verdictBuilder) enforced() *verdict {
	switch {
	case b.BannedFor != 0:
		return b.banned()
	case b.Unlimited:
		return &verdict{State: keyAllowed, Summary: "Allowed: unlimited in " + b.Limit}
	case b.Degraded:
		return unknownVerdict(b.Limit)
	case b.Burst == 0:
		return b.blocked()
	case b.LockedFor > 0:
		return b.locked()
	case b.Remaining == 0:
		return b.exhausted()
	case b.isNearQuota():
		v := &verdict{State: keyNearQuota, Summary: fmt.Sprintf("Allowed, but %.0f%% of the quota of %s is used", math.Floor(b.usedPercent()), b.Limit)}
		b.offerGrant(v, 1)
		return v
	}
	return &verdict{State: keyAllowed, Summary: "Allowed in " + b.Limit}
}

func unknownVerdict(where string) *verdict {
	return &verdict{State: keyUnknown, Summary: "The usage in " + where + " is unknown"}
}

func (b verdictBuilder) usedPercent() float64 { return 100 * float64(b.Used) / float64(b.Burst) }

func (b verdictBuilder) isNearQuota() bool {
	return b.takesGrants() && !b.Shadow && b.usedPercent() >= nearPercent
}

// takesGrants reports whether operators can grant a key extra quota in this limit. The limit must be a quota, and not
// one that an Envoy rule defines.
func (b verdictBuilder) takesGrants() bool {
	return b.Kind == node.Quota && b.set.Resolve(b.Limit, "") != nil
}

// isNetworkOfKey reports whether a ban or an override, given by its key, is for a network that contains the peeked key.
func (b verdictBuilder) isNetworkOfKey(key string) bool {
	return key != b.Key && strings.Contains(key, "/")
}

func (b verdictBuilder) banned() *verdict {
	v := &verdict{State: keyBanned, Summary: "Banned from " + b.Limit, Effect: "To lift the ban"}
	key := b.Key
	if b.Ban != nil {
		key = b.Ban.Key
		v.Until, _ = time.Parse(time.RFC3339, b.Ban.Expires) // stays zero if there is no expiry
	}
	if b.isNetworkOfKey(key) {
		v.Summary += " with the network " + key
		v.Effect += " of the whole network"
	}
	v.Commands = []string{keyCommand("unban", b.Limit, key)}
	if b.isBlockedByOverride() { // the key would stay denied after the ban ends or is lifted
		v.Summary, v.Until = v.Summary+", and blocked by an override", time.Time{}
		v.Commands = append(v.Commands, b.blocked().Commands...)
		v.Effect += ", and delete the override"
	} else if v.Until.IsZero() {
		v.Summary += ", without an end"
	}
	return v
}

func (b verdictBuilder) isBlockedByOverride() bool {
	rule := b.set.Resolve(b.Limit, b.Key)
	if rule == nil || b.set.OverrideOf(b.Limit, b.Key) == nil {
		return false
	}
	chosen, _ := rule.Choose("", 0)
	return !chosen.Unlimited && !chosen.Shadow && chosen.Limit.Burst() == 0
}

func (b verdictBuilder) blocked() *verdict {
	override := b.set.OverrideOf(b.Limit, b.Key)
	if override == nil {
		return &verdict{State: keyBlocked, Summary: "Blocked in " + b.Limit + ", whose parameters allow nothing"}
	}
	v := &verdict{State: keyBlocked, Summary: "Blocked in " + b.Limit + " by an override", Effect: "To delete the override"}
	if b.isNetworkOfKey(override.Key) {
		v.Effect += " of the whole network"
	}
	command := fmt.Sprintf("tokenring limits rm %s --key %s", b.Limit, input.ShellWord(override.Key))
	v.Until, _ = time.Parse(time.RFC3339, termsOf(override).Expires) // stays zero if there is no expiry
	if !v.Until.IsZero() {
		command += " --temporary"
	}
	v.Commands = []string{command}
	return v
}

// locked describes a key that is locked out or paused.
func (b verdictBuilder) locked() *verdict {
	v := &verdict{State: keyLocked, Summary: "Locked out of " + b.Limit, Until: timeAfter(b.LockedFor)}
	remedy := "end the lockout"
	if b.Paused {
		v.State, v.Summary = keyPaused, "Paused in "+b.Limit
		remedy = "end the pause"
	}
	v.Effect = "To " + remedy
	if b.takesGrants() && b.Used >= b.Burst {
		// The quota is used up, so without extra quota the next check would be denied again.
		b.offerGrant(v, 1)
		v.Effect += ", and " + remedy
	}
	v.Commands = append(v.Commands, keyCommand("unlock", b.Limit, b.Key))
	return v
}

func (b verdictBuilder) exhausted() *verdict {
	v := &verdict{State: keyExhausted, Summary: "Rate limited in " + b.Limit, Effect: "To erase its usage"}
	v.Commands = []string{keyCommand("reset", b.Limit, b.Key)}
	wait := request.MoreAfter(b.Answer, request.NewFigures(b.Answer))
	switch {
	case b.Kind == node.Quota:
		v.Summary, v.Until = "Out of quota in "+b.Limit, resetTime(b.Answer)
	case b.Kind == node.Concurrent:
		v.Summary, v.Effect = "Out of slots in "+b.Limit, "To release all its slots"
	case wait < 0:
		v.Summary += ", which never refills"
	case b.Kind == node.Window: // a peek does not show when the window's oldest hit expires, so wait is an upper bound
		v.Summary, v.Until = v.Summary+", at most", timeAfter(wait)
	default:
		v.Until = timeAfter(wait)
	}
	if b.PlanUnknown {
		v.Summary = "Unless its checks name a plan: " + strings.ToLower(v.Summary[:1]) + v.Summary[1:]
	}
	if b.takesGrants() { // suggest extra quota instead of a reset, which would erase usage that may be invoiced
		b.offerGrant(v, 1)
	}
	return v
}

// offerGrant makes v suggest the CLI command that grants the key extra quota. The amount covers the usage beyond the
// quota, plus a tenth of the quota or the cost, whichever is larger. A new grant replaces the existing one, so it
// includes the existing amount and lasts at least as long.
func (b verdictBuilder) offerGrant(v *verdict, cost int64) {
	var granted int64
	var ends time.Time
	if b.Grant != nil {
		granted = b.Grant.Amount
		ends, _ = time.Parse(time.RFC3339, b.Grant.Expires) // cannot fail, since every grant has an expiry
	}
	more := max((b.Burst-granted)/10, cost) + max(b.Used-b.Burst, 0)
	verb := "grant"
	v.Effect = "To raise its quota for this period"
	if ends.After(resetTime(b.Answer)) {
		verb += fmt.Sprintf(" --for %.0fd", math.Ceil(time.Until(ends).Hours()/24))
		v.Effect = "To raise its grant"
	}
	v.Commands = []string{fmt.Sprint(keyCommand(verb, b.Limit, b.Key), " ", granted+more)}
}

// keyCommand returns the command line "tokenring key VERB LIMIT KEY", quoted for a shell.
func keyCommand(verb, limit, key string) string {
	if strings.HasPrefix(key, "-") { // without --, the key would be parsed as a flag
		verb += " --"
	}
	return fmt.Sprintf("tokenring key %s %s %s", verb, input.ShellWord(limit), input.ShellWord(key))
}

// resetTime returns when a bucket is full again. It is zero if the bucket is full, never refills, or its state is
// unknown. For a quota it is the exact end of the period, if the owner has sent that.
func resetTime(a *node.Answer) time.Time {
	switch {
	case a.Degraded:
	case a.Customer != nil && a.Customer.PeriodEnd != 0:
		return time.Unix(0, a.Customer.PeriodEnd).UTC()
	case a.ResetAfter > 0:
		return timeAfter(a.ResetAfter)
	}
	return time.Time{}
}

// timeAfter returns the time d from now, rounded to a second.
func timeAfter(d time.Duration) time.Time { return time.Now().Add(d).Round(time.Second).UTC() }

// A peek shows the result of a check that costs one token, under the plan (named set of parameters) that the bucket has
// stored. So a key can seem allowed although its real checks are denied, because they cost more than is left or name a
// plan that allows nothing. The key's recent denial events reveal those costs and plans.

// partialDenial considers only a key's denials up to this age, and at most this many.
const (
	recentDenialAge  = time.Hour
	maxRecentDenials = 20
)

// partialDenial looks for a recent denial of the key whose check would still be denied now. It describes the latest
// such denial for operators, or returns nil if there is none.
func (h keyHandler) partialDenial(ctx context.Context, set *limits.Set, key string) *verdict {
	if h.feed == nil {
		return nil
	}
	page, _ := h.feed.Read(ctx, events.Query{ // Read fails only for an invalid query
		Keys: recordedKeys(set, "", key), Types: []events.Type{events.Denied}, Since: time.Now().Add(-recentDenialAge),
		Newest: true, Most: maxRecentDenials,
	})
	var checks []node.Check
	for _, e := range page.Events {
		if set.Resolve(e.Limit, "") == nil {
			continue
		}
		c := node.Check{Limit: e.Limit, Key: e.Key, Cost: e.Cost, Recall: true}
		if hasPlan(set, e.Limit, e.Plan) {
			c.Plan = e.Plan
		}
		checks = append(checks, c)
	}
	if len(checks) == 0 {
		return nil
	}
	for i, a := range h.peek(ctx, checks) {
		isEnforced := a.Err == nil && !a.Degraded && !a.Unlimited && !a.Shadow
		if isEnforced && a.Remaining < checks[i].Cost {
			return verdictBuilder{&a, keyDetailsOf(set, &a), set}.partlyDenied(checks[i].Cost)
		}
	}
	return nil
}

func (b verdictBuilder) partlyDenied(cost int64) *verdict {
	v := &verdict{State: keyPartlyDenied}
	if b.Remaining == 0 && b.Plan != "" {
		v.Summary = fmt.Sprintf("Denied in %s when its checks name the plan %s", b.Limit, b.Plan)
		return v
	}
	v.Summary = fmt.Sprintf("Denied in %s when a check costs %d, since %d are left", b.Limit, cost, b.Remaining)
	if b.takesGrants() {
		b.offerGrant(v, cost)
	}
	return b.runnable(v)
}
