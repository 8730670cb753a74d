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

// A verdict says what the next check of a key would get, and how to change that. The commands and the page only print it.
type verdict struct {
	State standing `json:"state"`
	// Summary is a sentence without its full stop. If Until is set, it goes on with "until" and that time in the reader's zone.
	Summary  string    `json:"summary"`
	Until    time.Time `json:"until,omitzero"`
	Commands []string  `json:"commands,omitempty"` // each begins with "tokenring" and the two words of the command
	Effect   string    `json:"effect,omitempty"`   // of the commands, such as "To lift the ban"
}

// A standing is the state of a key in one word.
type standing string

const (
	keyUnused       standing = "unused" // only of all limits together
	keyAllowed      standing = "allowed"
	keyShadowDenied standing = "shadow_denied"
	keyNearQuota    standing = "near_quota"
	keyPartlyDenied standing = "partly_denied" // only of all limits together
	keyUnknown      standing = "unknown"
	keyExhausted    standing = "exhausted"
	keyLocked       standing = "locked"
	keyBlocked      standing = "blocked" // by parameters that allow nothing
	keyBanned       standing = "banned"
)

var byGravity = []standing{
	keyUnused, keyAllowed, keyShadowDenied, keyNearQuota, keyPartlyDenied, keyUnknown, keyExhausted, keyLocked, keyBlocked, keyBanned,
}

func (s standing) gravity() int { return slices.Index(byGravity, s) }

func (s standing) denies() bool { return s.gravity() >= keyExhausted.gravity() }

// compare is positive if v is the graver verdict. Of two in the same state, that is the one which lasts longer.
func (v *verdict) compare(other *verdict) int {
	end := func(v *verdict) int64 {
		if v.Until.IsZero() {
			return math.MaxInt64
		}
		return v.Until.Unix()
	}
	return cmp.Or(cmp.Compare(v.State.gravity(), other.State.gravity()), cmp.Compare(end(v), end(other)))
}

// nearPercent is the usage from which a key counts as near its quota.
const nearPercent = 80

// A judge gives the verdict on a peek.
type judge struct {
	*node.Answer
	customer
	set *limits.Set
}

func verdictOf(set *limits.Set, a *node.Answer) *verdict {
	j := judge{a, customerIn(set, a), set}
	v := j.enforced()
	if a.Shadow && v.State.denies() && v.State != keyBanned {
		return &verdict{State: keyShadowDenied, Summary: fmt.Sprintf("Allowed, but only because %s is in shadow mode", a.Limit)}
	}
	return j.runnable(v)
}

// runnable drops the commands of a verdict if no command line can name the key.
func (j judge) runnable(v *verdict) *verdict {
	if strings.ContainsRune(j.Key, 0) {
		v.Commands, v.Effect = nil, ""
	}
	return v
}

// enforced returns the verdict without regard to shadow mode.
func (j judge) enforced() *verdict {
	switch {
	case j.BannedFor != 0:
		return j.banned()
	case j.Unlimited:
		return &verdict{State: keyAllowed, Summary: "Allowed: unlimited in " + j.Limit}
	case j.Degraded:
		return unknownVerdict(j.Limit)
	case j.Burst == 0:
		return j.blocked()
	case j.LockedFor > 0:
		return j.locked()
	case j.Remaining == 0:
		return j.exhausted()
	case j.isNearQuota():
		v := &verdict{State: keyNearQuota, Summary: fmt.Sprintf("Allowed, but %.0f%% of the quota of %s is used", math.Floor(j.usedPercent()), j.Limit)}
		j.offerGrant(v, 1)
		return v
	}
	return &verdict{State: keyAllowed, Summary: "Allowed in " + j.Limit}
}

func unknownVerdict(where string) *verdict {
	return &verdict{State: keyUnknown, Summary: "The usage in " + where + " is unknown"}
}

func (j judge) usedPercent() float64 { return 100 * float64(j.Used) / float64(j.Burst) }

func (j judge) isNearQuota() bool {
	return j.takesGrants() && !j.Shadow && j.usedPercent() >= nearPercent
}

// takesGrants is false for the quotas that Envoy rules are.
func (j judge) takesGrants() bool { return j.Kind == node.Quota && j.set.Resolve(j.Limit, "") != nil }

// isNetworkOfKey reports whether the key of a ban or an override stands for more than this key.
func (j judge) isNetworkOfKey(key string) bool { return key != j.Key && strings.Contains(key, "/") }

func (j judge) banned() *verdict {
	v := &verdict{State: keyBanned, Summary: "Banned from " + j.Limit, Effect: "To lift the ban"}
	key := j.Key
	if j.Ban != nil {
		key = j.Ban.Key
		v.Until, _ = time.Parse(time.RFC3339, j.Ban.Expires) // zero if it has no end
	}
	if j.isNetworkOfKey(key) {
		v.Summary += " with the network " + key
		v.Effect += " of the whole network"
	}
	v.Commands = []string{keyCommand("unban", j.Limit, key)}
	if j.isBlockedByOverride() { // so neither the end of the ban nor the command would let the key go on
		v.Summary, v.Until = v.Summary+", and blocked by an override", time.Time{}
		v.Commands = append(v.Commands, j.blocked().Commands...)
		v.Effect += ", and delete the override"
	} else if v.Until.IsZero() {
		v.Summary += ", without an end"
	}
	return v
}

func (j judge) isBlockedByOverride() bool {
	rule := j.set.Resolve(j.Limit, j.Key)
	if rule == nil || j.set.OverrideOf(j.Limit, j.Key) == nil {
		return false
	}
	chosen, _ := rule.Choose("", 0)
	return !chosen.Unlimited && !chosen.Shadow && chosen.Limit.Burst() == 0
}

func (j judge) blocked() *verdict {
	override := j.set.OverrideOf(j.Limit, j.Key)
	if override == nil {
		return &verdict{State: keyBlocked, Summary: "Blocked in " + j.Limit + ", whose parameters allow nothing"}
	}
	v := &verdict{State: keyBlocked, Summary: "Blocked in " + j.Limit + " by an override", Effect: "To delete the override"}
	if j.isNetworkOfKey(override.Key) {
		v.Effect += " of the whole network"
	}
	command := fmt.Sprintf("tokenring limits rm %s --key %s", j.Limit, input.ShellWord(override.Key))
	v.Until, _ = time.Parse(time.RFC3339, termsOf(override).Expires) // zero if it has no end
	if !v.Until.IsZero() {
		command += " --temporary"
	}
	v.Commands = []string{command}
	return v
}

func (j judge) locked() *verdict {
	v := &verdict{State: keyLocked, Summary: "Locked out of " + j.Limit, Until: secondAfter(j.LockedFor), Effect: "To end the lockout"}
	if j.takesGrants() && j.Used >= j.Burst { // the next check would lock the key again
		j.offerGrant(v, 1)
		v.Effect += ", and end the lockout"
	}
	v.Commands = append(v.Commands, keyCommand("unlock", j.Limit, j.Key))
	return v
}

func (j judge) exhausted() *verdict {
	v := &verdict{State: keyExhausted, Summary: "Rate limited in " + j.Limit, Effect: "To erase its usage"}
	v.Commands = []string{keyCommand("reset", j.Limit, j.Key)}
	wait := request.MoreAfter(j.Answer, request.NewFigures(j.Answer))
	switch {
	case j.Kind == node.Quota:
		v.Summary, v.Until = "Out of quota in "+j.Limit, resetTime(j.Answer)
	case j.Kind == node.Concurrent:
		v.Summary, v.Effect = "Out of slots in "+j.Limit, "To release all its slots"
	case wait < 0:
		v.Summary += ", which never refills"
	case j.Kind == node.Window: // a peek does not say when the oldest hit expires
		v.Summary, v.Until = v.Summary+", at most", secondAfter(wait)
	default:
		v.Until = secondAfter(wait)
	}
	if j.PlanUnknown {
		v.Summary = "Unless its checks name a plan: " + strings.ToLower(v.Summary[:1]) + v.Summary[1:]
	}
	if j.takesGrants() { // a reset would erase billed usage
		j.offerGrant(v, 1)
	}
	return v
}

// offerGrant proposes a grant that covers the key's overage, and a further tenth of its quota or at least a cost. The command replaces
// the present grant, so it includes that amount, and lasts as long.
func (j judge) offerGrant(v *verdict, cost int64) {
	var granted int64
	var ends time.Time
	if j.Grant != nil {
		granted = j.Grant.Amount
		ends, _ = time.Parse(time.RFC3339, j.Grant.Expires) // every grant has an end
	}
	more := max((j.Burst-granted)/10, cost) + max(j.Used-j.Burst, 0)
	verb := "grant"
	v.Effect = "To raise its quota for this period"
	if ends.After(resetTime(j.Answer)) {
		verb += fmt.Sprintf(" --for %.0fd", math.Ceil(time.Until(ends).Hours()/24))
		v.Effect = "To raise its grant"
	}
	v.Commands = []string{fmt.Sprint(keyCommand(verb, j.Limit, j.Key), " ", granted+more)}
}

// keyCommand returns the command line that applies a verb of tokenring key.
func keyCommand(verb, limit, key string) string {
	if strings.HasPrefix(key, "-") { // it would be read as a flag
		verb += " --"
	}
	return fmt.Sprintf("tokenring key %s %s %s", verb, input.ShellWord(limit), input.ShellWord(key))
}

// resetTime returns when a bucket is full again, or zero for never and for a full one. The end of a period is exact, if the owner
// has sent it.
func resetTime(a *node.Answer) time.Time {
	switch {
	case a.Degraded:
	case a.Customer != nil && a.Customer.PeriodEnd != 0:
		return time.Unix(0, a.Customer.PeriodEnd).UTC()
	case a.ResetAfter > 0:
		return secondAfter(a.ResetAfter)
	}
	return time.Time{}
}

// secondAfter returns the time after a duration, to the nearest second.
func secondAfter(d time.Duration) time.Time { return time.Now().Add(d).Round(time.Second).UTC() }

// A peek judges a check that costs one token, with the plan that the bucket remembers. A customer whose checks cost more than is
// left, or name a plan that allows nothing, would seem to be allowed. Only its denials show what its checks are like.

// The denials that a verdict considers.
const (
	recentDenials     = time.Hour
	mostRecentDenials = 20
)

// partialDenial returns the verdict on the latest recent denial of a key that would be repeated now, or nil.
func (h keyHandler) partialDenial(ctx context.Context, set *limits.Set, key string) *verdict {
	if h.feed == nil {
		return nil
	}
	page, _ := h.feed.Read(ctx, events.Query{ // the query is valid
		Keys: spellings(set, "", key), Types: []events.Type{events.Denied}, Since: time.Now().Add(-recentDenials),
		Newest: true, Most: mostRecentDenials,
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
			return judge{&a, customerIn(set, &a), set}.partlyDenied(checks[i].Cost)
		}
	}
	return nil
}

func (j judge) partlyDenied(cost int64) *verdict {
	v := &verdict{State: keyPartlyDenied}
	if j.Remaining == 0 && j.Plan != "" {
		v.Summary = fmt.Sprintf("Denied in %s when its checks name the plan %s", j.Limit, j.Plan)
		return v
	}
	v.Summary = fmt.Sprintf("Denied in %s when a check costs %d, since %d are left", j.Limit, cost, j.Remaining)
	if j.takesGrants() {
		j.offerGrant(v, cost)
	}
	return j.runnable(v)
}
