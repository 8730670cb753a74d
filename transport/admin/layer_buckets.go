package admin

import (
	"cmp"
	"context"
	"net/netip"
	"slices"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node"
	"github.com/tokenring/tokenring/node/limits"
)

// This file reads the buckets of the client that an operator names, who may be counted in several.

// clientKeys returns the keys under which the client that an operator names may be counted, the likeliest first. Some may come twice.
func clientKeys(set *limits.Set, id limits.ID) []string {
	keys := append(bucketKeys(id.Key), set.LayerKeys(id)...)
	if addr, err := netip.ParseAddr(id.Key); err == nil {
		mapped := netip.AddrFrom16(addr.As16()) // as a service on a dual-stack socket sends an IPv4 address
		keys = append(keys, addr.Unmap().String(), mapped.String())
	}
	return keys
}

// coveredChecks returns a peek of each bucket of clientKeys.
func (h keyHandler) coveredChecks(id limits.ID) (checks []node.Check) {
	set := h.limits.Set()
	rule := set.Resolve(id.Limit, "")
	for _, key := range clientKeys(set, id) {
		if rule != nil {
			key = rule.Key(key)
		}
		if !slices.ContainsFunc(checks, func(c node.Check) bool { return c.Key == key }) {
			checks = append(checks, node.Check{Limit: id.Limit, Key: key, Recall: true})
		}
	}
	return checks
}

// otherSpellings returns those clientKeys beyond bucketKeys that a peek, a reset or an unlock has to reach as well: the ones that have
// usage or a lock. The cost selects the operation.
func (h keyHandler) otherSpellings(ctx context.Context, id limits.ID, cost int64) (keys []string) {
	rule := h.limits.Set().Resolve(id.Limit, "")
	if rule == nil {
		return nil
	}
	if cost == bucket.Reset && rule.Limit.Billing().Keep > 0 { // each spelling is a row of an invoice, and the operator has named one
		return nil
	}
	others := slices.DeleteFunc(h.coveredChecks(id), func(c node.Check) bool {
		return slices.ContainsFunc(bucketKeys(id.Key), func(key string) bool { return rule.Key(key) == c.Key })
	})
	if len(others) == 0 {
		return nil
	}
	for _, a := range h.peek(ctx, others) {
		mayStayLocked := a.Degraded && cost != 0 // the change must then fail, and not report success
		if a.Err == nil && (hasUsage(&a) || mayStayLocked) {
			keys = append(keys, a.Key)
		}
	}
	return keys
}

// isUnknown reports whether nothing shows that a key is that of a client. It is false if that cannot be told, as for a network.
func (h keyHandler) isUnknown(ctx context.Context, id limits.ID) bool {
	network, err := netip.ParsePrefix(id.Key)
	hasManyAddresses := err == nil && !network.IsSingleIP()
	if hasManyAddresses || h.limiter == nil {
		return false
	}
	set := h.limits.Set()
	return !slices.ContainsFunc(h.peek(ctx, h.coveredChecks(id)), func(a node.Answer) bool {
		uncounted := a.Err != nil || a.Degraded || a.Unlimited || a.Burst == 0
		return uncounted || hasUsage(&a) || set.Override(a.Limit, a.Key) != ""
	})
}

// mostUsed returns the answer with the highest usage, or the first of several.
func mostUsed(answers []node.Answer) *node.Answer {
	return new(slices.MaxFunc(answers, func(a, b node.Answer) int { return cmp.Compare(a.Used, b.Used) }))
}

// periodEnd returns when the current period of a key ends. It is zero if the limit can have no grant.
func (h keyHandler) periodEnd(ctx context.Context, id limits.ID) (time.Time, error) {
	if e := h.limits.Set().Find(limits.ID{Limit: id.Limit}); e == nil || e.Quota == "" {
		return time.Time{}, nil
	}
	if err := h.understood("a grant"); err != nil {
		return time.Time{}, err
	}
	a := mostUsed(h.decide(ctx, h.coveredChecks(id)))
	switch {
	case a.Err != nil:
		return time.Time{}, a.Err
	case a.Customer == nil:
		return time.Time{}, errUnreachable
	}
	return time.Unix(0, a.Customer.PeriodEnd), nil
}

// updateReport has a key with usage remember its quota anew, by a charge of nothing. Otherwise a grant would only reach the usage
// report with the key's next check. It returns the state of the key.
func (h keyHandler) updateReport(ctx context.Context, id limits.ID) *node.Answer {
	ctx = context.WithoutCancel(ctx)
	checks := h.coveredChecks(id)
	answers := h.peek(ctx, checks)
	for i := range checks {
		if answers[i].Used > 0 {
			checks[i].Charge = true
			h.decide(ctx, checks[i:i+1]) // the node owes it if the owner does not respond
		}
	}
	return mostUsed(answers)
}
