package envoy

import (
	"math"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tokenring/tokenring/input"
	"github.com/tokenring/tokenring/transport/envoy/rules"
)

// Bounds on the number and length of rule names in metric labels. Envoy Gateway can send thousands of rules.
const (
	mostNames   = 1000
	longestName = 200 // bytes
	// otherRules is the label that all further rules share, once mostNames rules have a label of their own.
	otherRules = "envoy:others"
)

// nameOf returns the display name of a rule, for metrics and the admin API. It cannot collide with a name in the limits
// file, which has no colon.
func nameOf(r *rules.Rule) string { return "envoy:" + input.Cut(r.Path, longestName) }

type metrics struct {
	hits   *prometheus.CounterVec
	errors *prometheus.CounterVec
	names  map[string]*hitCounts // the counters of the current rules
}

// hitCounts count the hits of one rule.
type hitCounts struct{ within, near, over, shadow, back prometheus.Counter }

func newMetrics(r prometheus.Registerer) *metrics {
	m := &metrics{
		hits: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "tokenring_envoy_hits_total",
			Help: "Hits requested by Envoy, by limit and result (within, near, over, shadow, given_back).",
		}, []string{"limit", "result"}),
		errors: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "tokenring_envoy_errors_total",
			Help: "Envoy calls that failed, by reason (refused: not in --envoy-callers, invalid, late).",
		}, []string{"reason"}),
	}
	r.MustRegister(m.hits, m.errors)
	for _, reason := range []string{refused, invalid, late} {
		m.errors.WithLabelValues(reason)
	}
	return m
}

// The values of the label "reason" for failed calls.
const (
	refused = "refused"
	invalid = "invalid"
	late    = "late"
)

func (m *metrics) countsOf(name string) *hitCounts {
	of := func(result string) prometheus.Counter { return m.hits.WithLabelValues(name, result) }
	return &hitCounts{of("within"), of("near"), of("over"), of("shadow"), of("given_back")}
}

// keep deletes all counters but those of these names.
func (m *metrics) keep(names map[string]*hitCounts) {
	for name := range m.names {
		if names[name] == nil {
			m.hits.DeletePartialMatch(prometheus.Labels{"limit": name})
		}
	}
	m.names = names
}

// count adds the hits of a descriptor to the metrics. Allowed hits beyond nearRatio of the limit count as "near".
func (d *descriptor) count(nearRatio float64) {
	if d.rule == nil || d.terms.counts == nil {
		return
	}
	counts, hits := d.terms.counts, float64(d.hits)
	switch {
	case d.rule.Unlimited || d.answer.Degraded && d.answer.Allowed:
		counts.within.Add(hits)
	case d.GetIsNegativeHits():
		counts.back.Add(hits)
	case d.answer.ShadowDenied:
		counts.shadow.Add(hits)
	case !d.answer.Allowed:
		counts.over.Add(hits)
	default:
		used := float64(int64(d.rule.Requests) - d.answer.Remaining)
		near := max(0, min(hits, used-math.Floor(float64(d.rule.Requests)*nearRatio)))
		counts.near.Add(near)
		counts.within.Add(hits - near)
	}
}
