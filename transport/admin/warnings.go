package admin

import (
	"fmt"
	"net/netip"
	"strings"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node"
	"github.com/tokenring/tokenring/node/limits"
)

// mostWarnings is about how many a response has. A limits file may have a million overrides.
const mostWarnings = 100

// editWarnings returns the warnings about the changes that a request about an ID has made.
func editWarnings(set *limits.Set, id limits.ID, changes []limits.Change) (all []string) {
	for _, c := range changes {
		if len(all) >= mostWarnings {
			break
		}
		for _, w := range set.WarningsOf(c, id.Key) {
			all = append(all, changePrefix(id, c)+w.Field+": "+w.Message)
		}
	}
	return all
}

// changePrefix names what a change is about, as far as the ID of its request does not.
func changePrefix(id limits.ID, c limits.Change) (prefix string) {
	if id.Limit == "" {
		prefix = c.Limit + ": "
	}
	if c.Key != "" && id.Key == "" {
		prefix += fmt.Sprintf("key %q: ", c.Key)
	}
	return prefix
}

// restoreWarnings says why a reset or an unlock, which the cost selects, may not help a key that now has this state.
func restoreWarnings(key string, cost int64, total *restored, a *node.Answer) (all []string) {
	isUnlock := cost == bucket.Unlock
	switch _, err := netip.ParsePrefix(key); {
	case total.Keys > 0:
	case isUnlock && a.Used > 0:
		all = append(all, "the key was not locked, so nothing has changed")
	case err == nil || strings.ContainsAny(key, "*?%"):
		all = append(all, "the key had no usage and no lockout, so nothing has changed: a pattern or a network stands only for itself here, "+
			"and --all or all=true for every key")
	default:
		all = append(all, "the key had no usage and no lockout, so nothing has changed: check its spelling and its limit")
	}
	if isUnlock && a.Kind == node.Quota && !a.Unlimited && a.Burst > 0 && a.Remaining == 0 {
		all = append(all, "its quota is used up, so its next check locks it again: a grant adds to it")
	}
	return all
}
