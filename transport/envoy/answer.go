package envoy

import (
	"context"
	"math"
	"time"

	rlsv3 "github.com/envoyproxy/go-control-plane/envoy/service/ratelimit/v3"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/transport/envoy/rules"
	"github.com/tokenring/tokenring/transport/identity"
	"github.com/tokenring/tokenring/transport/request"
)

const (
	ok   = rlsv3.RateLimitResponse_OK
	over = rlsv3.RateLimitResponse_OVER_LIMIT
)

type descriptorStatus = rlsv3.RateLimitResponse_DescriptorStatus

// figures holds a descriptor's status and the messages that it points to, in one allocation.
type figures struct {
	status descriptorStatus
	limit  rlsv3.RateLimitResponse_RateLimit
	reset  durationpb.Duration
}

// answer decides a request of an authorized caller. waited is the time that the request has spent in the queue.
func (s *Service) answer(
	ctx context.Context, client identity.Client, waited time.Duration, r *rlsv3.RateLimitRequest,
) (*rlsv3.RateLimitResponse, error) {
	c := calls.Get().(*call)
	defer c.release()
	c.service = s
	if err := c.read(r); err != nil {
		return nil, err
	}
	if err := c.ask(ctx, client, waited); err != nil {
		return nil, err
	}
	m := &rlsv3.RateLimitResponse{OverallCode: ok, Statuses: make([]*descriptorStatus, len(c.asked))}
	all := make([]figures, len(c.asked))
	for i := range c.asked {
		d := &c.asked[i]
		m.Statuses[i] = c.statusOf(d, &all[i])
		d.count(s.config.NearRatio)
	}
	denied := c.denied(m.Statuses)
	if denied && !s.config.Shadow {
		m.OverallCode = over
	}
	s.tracer.Span(ctx).Verdict(m.OverallCode == ok, denied && s.config.Shadow)
	c.addHeaders(m)
	if s.config.Metadata {
		m.DynamicMetadata = c.metadata(r, m.Statuses)
	}
	return m, nil
}

// statusOf returns the status of a descriptor. The status has no limit or reset time if nothing limits the descriptor,
// or if the bucket's owner has not responded in time.
func (c *call) statusOf(d *descriptor, f *figures) *descriptorStatus {
	st := &f.status
	st.Code = ok
	switch {
	case d.rule == nil:
		return st
	case d.rule.Unlimited:
		st.LimitRemaining = math.MaxUint32
		return st
	case !d.answer.Allowed:
		st.Code = over
	}
	if !d.answer.Degraded {
		st.CurrentLimit, st.DurationUntilReset = &f.limit, &f.reset
		f.limit.Name, f.limit.RequestsPerUnit = d.rule.Name, d.rule.Requests
		f.limit.Unit = rlsv3.RateLimitResponse_RateLimit_Unit(d.rule.Unit)
		if d.multiple > 0 {
			f.limit.UnitMultiplier = wrapperspb.UInt32(d.multiple)
		}
		if d.answer.Allowed && !d.answer.ShadowDenied {
			st.LimitRemaining = uint32(min(d.answer.Remaining, math.MaxUint32))
		}
		f.reset.Seconds = c.untilReset(d)
	}
	if d.answer.ShadowDenied {
		st.ProtoReflect().SetUnknown(shadowOverLimit)
	}
	return st
}

// shadowOverLimit is the protobuf encoding of shadow_over_limit = true, field 6 of a descriptor's status. It is encoded
// here because Envoy's published Go types do not have that field yet.
var shadowOverLimit = protowire.AppendVarint(protowire.AppendTag(nil, 6, protowire.VarintType), 1)

// untilReset returns the seconds until the period of a limit ends, at least 1.
func (c *call) untilReset(d *descriptor) int64 {
	left := d.answer.ResetAfter
	if d.rule.Requests == 0 { // a limit of 0 has no bucket to report a reset time, so compute the end of its period
		one, _ := bucket.NewQuota(1, c.service.periodOf(d.rule, d.multiple))
		_, end := one.Period(time.Now())
		left = time.Until(end)
	}
	return max(1, request.InUnits(left, time.Second))
}

// denied reports whether the request is over a limit. Rules with quota_mode are grouped by backend (see quotaGroups), and
// deny the request only if every backend has an exhausted limit.
func (c *call) denied(statuses []*descriptorStatus) bool {
	for i, st := range statuses {
		if st.GetCode() == over && !c.inQuotaMode(&c.asked[i]) {
			return true
		}
	}
	groups := c.quotaGroups(statuses)
	for _, g := range groups {
		if !g.over {
			return false
		}
	}
	return len(groups) > 0
}

func (c *call) inQuotaMode(d *descriptor) bool {
	if d.rule == nil {
		return c.service.config.Quota
	}
	return d.rule.Quota || (c.service.config.Quota && !d.rule.Unlimited)
}

// A quotaGroup stands for the descriptors of one backend, such as an AI model. It is exhausted (over) if any of their limits is.
type quotaGroup struct {
	backend, model string
	named          bool // the descriptors name their backend
	over           bool
}

// quotaGroups returns the groups of the descriptors in quota mode. A descriptor that names no backend forms a group
// with those that have the same entries.
func (c *call) quotaGroups(statuses []*descriptorStatus) []*quotaGroup {
	var groups []*quotaGroup
	byName := map[string]*quotaGroup{}
	for i := range c.asked {
		d := &c.asked[i]
		if !c.inQuotaMode(d) {
			continue
		}
		g := groupOf(d.entries)
		name := "backend " + g.backend + "\x00" + g.model
		if !g.named {
			name = string(appendKey(nil, "", d.entries, nil))
		}
		if byName[name] == nil {
			byName[name] = g
			groups = append(groups, g)
		}
		byName[name].over = byName[name].over || statuses[i].GetCode() == over
	}
	return groups
}

func groupOf(entries []rules.Entry) *quotaGroup {
	g := &quotaGroup{}
	for _, e := range entries {
		switch e.Key {
		case backendEntry:
			g.backend, g.named = e.Value, true
		case modelEntry:
			g.model, g.named = e.Value, true
		}
	}
	return g
}

// The entries by which Envoy AI Gateway names a backend.
const (
	backendEntry = "backend_name"
	modelEntry   = "model_name_override"
)
