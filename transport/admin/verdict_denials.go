package admin

import (
	"context"
	"fmt"
	"time"

	"github.com/tokenring/tokenring/node"
	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/transport/internal/events"
)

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
		if a.Err == nil && !a.Degraded && !a.Unlimited && !a.Shadow && a.Remaining < checks[i].Cost {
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
