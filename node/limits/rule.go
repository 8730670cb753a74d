package limits

import (
	"fmt"
	"slices"
	"strings"

	"github.com/tokenring/tokenring/bucket"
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
