package embedded

import (
	"context"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/limits"
)

// followBilling gives idle buckets in Redis the keep_usage and anchor_day of their limit, until ctx ends: at the start, since
// the limits file may have changed, and after each edit of these fields. In memory, the sweep does that.
func (n *Node) followBilling(ctx context.Context) {
	const every, afterError = time.Second, time.Minute
	done := map[string]bucket.Billing{} // by limit
	for {
		set, pause := n.limits.Set(), every
		was := done
		done = map[string]bucket.Billing{}
		for name := range set.Names() {
			rule := set.Resolve(name, "")
			if rule == nil || rule.Limit.Billing() == (bucket.Billing{}) {
				continue
			}
			if billing := rule.Limit.Billing(); billing == was[name] || n.prolong(ctx, set, name, billing) {
				done[name] = billing
			} else {
				pause = afterError
			}
		}
		select {
		case <-ctx.Done():
			return
		case <-time.After(pause):
		}
	}
}

// prolong reports whether all buckets of a limit have its billing now.
func (n *Node) prolong(ctx context.Context, set *limits.Set, name string, billing bucket.Billing) bool {
	keys, err := n.redis.Prolong(ctx, name, billing, currentRule(set))
	if err != nil && ctx.Err() == nil {
		n.log.Warn("idle keys in Redis may not have the keep_usage and anchor_day of their limit yet; retrying in a minute", "error", err)
	} else if keys > 0 {
		n.log.Info("applied keep_usage and anchor_day to idle keys in Redis", "limit", name, "keys", keys)
	}
	return err == nil
}

// currentRule returns a function that sets the limit of a take's key.
func currentRule(set *limits.Set) func(*bucket.Take) {
	return func(t *bucket.Take) {
		if rule := set.Resolve(t.Name, t.Key); rule != nil {
			r, choice := rule.Choose("", 0)
			r.Apply(t, choice)
			t.Tier.StandIn = true
		}
	}
}
