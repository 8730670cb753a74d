package admin

import (
	"cmp"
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

// keyState returns the JSON of a peek or a reset, with the members that only operators get.
func keyState(set *limits.Set, a *node.Answer) []byte {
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
	return append(b, '}')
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
