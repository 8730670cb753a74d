package envoy

import (
	"strconv"
	"strings"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	rlsv3 "github.com/envoyproxy/go-control-plane/envoy/service/ratelimit/v3"

	"github.com/tokenring/tokenring/transport/envoy/rules"
)

// addHeaders adds the configured headers, which describe the tightest limit. Response headers ignore limits in shadow
// mode, since clients would throttle themselves.
func (c *call) addHeaders(m *rlsv3.RateLimitResponse) {
	s := c.service
	if s.config.ResponseHeaders == (Headers{}) && s.config.RequestHeaders == (Headers{}) {
		return
	}
	var enforced []*descriptorStatus
	for i, st := range m.GetStatuses() {
		if a := c.asked[i].answer; !s.config.Shadow && (a == nil || !a.Shadow) {
			enforced = append(enforced, st)
		}
	}
	m.ResponseHeadersToAdd = s.headers(s.config.ResponseHeaders, enforced)
	m.RequestHeadersToAdd = s.headers(s.config.RequestHeaders, m.GetStatuses())
}

func (s *Service) headers(names Headers, statuses []*descriptorStatus) []*corev3.HeaderValue {
	tightest := tightestOf(statuses, rules.NoUnit)
	if names == (Headers{}) || tightest == nil {
		return nil
	}
	var all []*corev3.HeaderValue
	add := func(name string, value int64) {
		all = append(all, &corev3.HeaderValue{Key: name, Value: strconv.FormatInt(value, 10)})
	}
	for unit := rules.Second; s.config.PerUnit && unit <= rules.Week; unit++ {
		if st := tightestOf(statuses, unit); st != nil {
			suffix := "-" + strings.ToUpper(unit.String()[:1]) + unit.String()[1:] + "s"
			add(names.Limit+suffix, int64(st.GetCurrentLimit().GetRequestsPerUnit()))
			add(names.Remaining+suffix, int64(st.GetLimitRemaining()))
		}
	}
	add(names.Limit, int64(tightest.GetCurrentLimit().GetRequestsPerUnit()))
	add(names.Remaining, int64(tightest.GetLimitRemaining()))
	add(names.Reset, tightest.GetDurationUntilReset().GetSeconds())
	return all
}

// tightestOf returns the last denied status, or else the first one with the fewest hits left. It considers only limits
// with the given unit, or all limits with NoUnit.
func tightestOf(statuses []*descriptorStatus, unit rules.Unit) *descriptorStatus {
	var best *descriptorStatus
	for _, st := range statuses {
		limit := st.GetCurrentLimit()
		switch {
		case limit == nil || unit != rules.NoUnit && rules.Unit(limit.GetUnit()) != unit:
		case best == nil, st.GetCode() == over, best.GetCode() != over && st.GetLimitRemaining() < best.GetLimitRemaining():
			best = st
		}
	}
	return best
}
