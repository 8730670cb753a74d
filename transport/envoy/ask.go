package envoy

import (
	"context"
	"slices"
	"sync"
	"time"

	ratelimitv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/common/ratelimit/v3"
	rlsv3 "github.com/envoyproxy/go-control-plane/envoy/service/ratelimit/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node"
	"github.com/tokenring/tokenring/transport/envoy/rules"
	"github.com/tokenring/tokenring/transport/identity"
	"github.com/tokenring/tokenring/transport/request"
)

// A Limiter decides checks, as node.Node does.
type Limiter interface {
	CheckWithin(ctx context.Context, budget time.Duration, checks []node.Check, answers []node.Answer)
	// SetOthers registers the names of limits that are not in the limits file, here Envoy's rules, so that each gets its
	// own metrics.
	SetOthers(names []string)
}

// A call is the state of one request while it is decided. Calls are pooled.
type call struct {
	service *Service
	rules   *ruleSet
	domain  string
	asked   []descriptor
	entries []rules.Entry // the key-value pairs of all descriptors, in one slice
	order   []int         // checks[i] is for asked[order[i]]
	checks  []node.Check
	answers []node.Answer
}

type bucketID struct{ name, key string }

// A descriptor is one list of key-value pairs in Envoy's request, such as user=ann, with the rule that limits it.
type descriptor struct {
	*ratelimitv3.RateLimitDescriptor
	entries  []rules.Entry
	rule     *rules.Rule // nil if nothing limits the descriptor
	terms    *terms      // the rule as a Tokenring limit
	multiple uint32      // unit_multiplier of the limit override in the request, or 0
	key      string      // the key of the descriptor's bucket
	hits     int64
	joint    bool         // part of the all-or-nothing check: charged only if all its descriptors allow the request
	late     bool         // checked last, since a joint descriptor has the same bucket with another limit
	spent    bool         // the hits count even if the request is denied
	first    *descriptor  // the earlier joint descriptor that this one duplicates, and that takes its hits; or nil
	more     int64        // the hits of this descriptor's duplicates
	answer   *node.Answer // nil if the descriptor needed no check
}

var calls = sync.Pool{New: func() any { return new(call) }}

// release clears c and gives it back to the pool.
func (c *call) release() {
	clear(c.asked)
	clear(c.entries)
	clear(c.checks)
	clear(c.answers)
	*c = call{
		asked: c.asked[:0], entries: c.entries[:0], order: c.order[:0], checks: c.checks[:0], answers: c.answers[:0],
	}
	calls.Put(c)
}

// read finds the rule for each descriptor of a request.
func (c *call) read(r *rlsv3.RateLimitRequest) error {
	c.rules, c.domain = c.service.rules.Load(), r.GetDomain()
	switch {
	case c.domain == "":
		return status.Error(codes.Unknown, "the domain is empty: expected the domain of the rules")
	case len(r.GetDescriptors()) == 0:
		return status.Error(codes.Unknown, "there is no descriptor: expected at least one")
	case len(r.GetDescriptors()) > request.MaxChecks:
		return status.Errorf(codes.InvalidArgument, "%d descriptors: expected at most %d", len(r.GetDescriptors()), request.MaxChecks)
	case c.rules == nil:
		return status.Error(codes.Unknown, "there are no valid rate limits yet: see the log of this node")
	}
	known := c.rules.Has(c.domain)
	for _, m := range r.GetDescriptors() {
		d := descriptor{RateLimitDescriptor: m}
		d.countHits(r.GetHitsAddend())
		first := len(c.entries)
		for _, e := range m.GetEntries() {
			c.entries = append(c.entries, rules.Entry{Key: e.GetKey(), Value: e.GetValue()})
		}
		d.entries = c.entries[first:]
		if known && len(d.entries) > 0 {
			if err := c.findRule(&d); err != nil {
				return err
			}
		}
		c.asked = append(c.asked, d)
	}
	c.replace()
	return nil
}

// findRule sets the rule of a descriptor: the limit override in the request, or else the matching rule of the configuration.
func (c *call) findRule(d *descriptor) error {
	if brought := d.GetLimit(); brought != nil {
		if err := d.bring(brought); err != nil {
			return err
		}
		d.terms = c.service.termsOf(d.rule, d.multiple)
		return nil
	}
	d.rule = c.rules.Match(c.domain, d.entries)
	if d.rule != nil {
		d.terms = c.rules.terms[d.rule]
	}
	return nil
}

// countHits sets the number of hits, which is that of the whole request unless the descriptor has its own.
//
// Envoy can also report a cost after it has served a request, and then ignores the verdict. Any number but the default of
// one hit may be such a report. So it is marked as spent, and is charged even if it exceeds the limit.
func (d *descriptor) countHits(all uint32) {
	d.hits, d.spent = int64(max(all, 1)), all > 1
	if own := d.GetHitsAddend(); own != nil {
		d.hits, d.spent = int64(min(own.GetValue(), bucket.MaxCost)), true
	}
	d.hits = min(d.hits, bucket.MaxCost)
}

// bring sets the descriptor's rule from the limit override in the request.
func (d *descriptor) bring(l *ratelimitv3.RateLimitDescriptor_RateLimitOverride) error {
	unit := rules.Unit(l.GetUnit())
	if _, known := lengths[unit]; !known {
		return status.Errorf(codes.InvalidArgument, "a descriptor has a limit with the unit %v: expected SECOND, MINUTE, HOUR, DAY, WEEK, MONTH or YEAR", l.GetUnit())
	}
	if m := l.GetUnitMultiplier(); m != nil {
		d.multiple = m.GetValue()
		if d.multiple == 0 || uint64(d.multiple) > uint64(mostYears*lengths[rules.Year]/lengths[unit]) {
			return status.Errorf(codes.InvalidArgument, "a descriptor has a limit for %d times a %v: expected 1 or more, and at most %d years",
				d.multiple, unit, mostYears)
		}
	}
	d.rule = &rules.Rule{Limit: rules.Limit{Requests: l.GetRequestsPerUnit(), Unit: unit}}
	return nil
}

// replace drops the matched rules that another matched rule lists under replaces. An unlimited rule stays, as in envoyproxy/ratelimit.
func (c *call) replace() {
	var replaced []string
	for i := range c.asked {
		if r := c.asked[i].rule; r != nil {
			replaced = append(replaced, r.Replaces...)
		}
	}
	for i := range c.asked {
		if r := c.asked[i].rule; r != nil && !r.Unlimited && r.Name != "" && slices.Contains(replaced, r.Name) {
			c.asked[i].rule = nil
		}
	}
}

// ask decides all descriptors that have a limit. Independent descriptors come first, then the all-or-nothing (joint)
// check, and last the descriptors that share a bucket with that check but have another limit.
func (c *call) ask(ctx context.Context, client identity.Client, waited time.Duration) error {
	c.chooseJoint()
	for i := range c.asked {
		if d := &c.asked[i]; d.limited() && !d.joint && d.first == nil && !d.late {
			c.add(i)
		}
	}
	alone := len(c.checks)
	for i := range c.asked {
		if c.asked[i].joint {
			c.add(i)
		}
	}
	for i := alone; i < len(c.checks); i++ {
		c.checks[i].Apart, c.checks[i].Joint = true, i < len(c.checks)-1
	}
	for i := range c.asked {
		if c.asked[i].late {
			c.add(i)
		}
	}
	if len(c.checks) == 0 {
		return nil
	}
	c.answers = append(c.answers, make([]node.Answer, len(c.checks))...)
	c.service.gate.Decide(ctx, client, waited, c.checks, c.answers)
	for i, at := range c.order {
		c.asked[at].answer = &c.answers[i]
		if err := c.answers[i].Err; err != nil {
			if ctx.Err() != nil {
				return status.FromContextError(ctx.Err()).Err()
			}
			return status.Error(codes.Unknown, err.Error())
		}
	}
	for i := range c.asked {
		if first := c.asked[i].first; first != nil {
			c.asked[i].answer = first.answer
		}
	}
	return nil
}

// chooseJoint sets the key of each limited descriptor, and selects those that form the all-or-nothing (joint) check. That check may
// name a bucket only once, so duplicates are merged. Envoy sends duplicates if a route and its virtual host have the same action.
func (c *call) chooseJoint() {
	buckets := map[bucketID]*descriptor{} // of the joint descriptors
	var space [256]byte                   // large enough for most keys
	for i := range c.asked {
		d := &c.asked[i]
		if !d.limited() {
			continue
		}
		d.key = string(appendKey(space[:0], c.domain, d.entries, d.rule.Patterns))
		if len(c.asked) == 1 || d.spent || d.GetIsNegativeHits() || d.rule.Shadow || c.inQuotaMode(d) {
			continue
		}
		id := bucketID{d.terms.bucket, d.key}
		if first := buckets[id]; first == nil {
			d.joint, buckets[id] = true, d
		} else if first.terms.limit == d.terms.limit { // an override in the request can give the same bucket another limit
			d.first, first.more = first, first.more+d.hits
		} else {
			d.late = true
		}
	}
}

func (d *descriptor) limited() bool { return d.rule != nil && !d.rule.Unlimited }

// add adds the check for a descriptor.
func (c *call) add(at int) {
	d := &c.asked[at]
	check := node.Check{
		Inline: true, Rule: d.terms.limit, Bucket: d.terms.bucket, Limit: d.terms.name, Key: d.key,
		Cost: min(d.hits+d.more, bucket.MaxCost), Charge: d.spent, Shadow: d.rule.Shadow, Unenforced: c.service.config.Shadow,
	}
	switch {
	case d.GetIsNegativeHits():
		check.Cost, check.Charge = -d.hits, false
	case d.rule.Requests == 0:
		check.Cost = max(check.Cost, 1) // a limit of 0 has no bucket, so a cost of 0 would never be denied
	}
	c.order, c.checks = append(c.order, at), append(c.checks, check)
}
