package node

import (
	"maps"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/test/support/golden"
)

// A search for the series of a deleted limit would read those of all limits, which makes deleting many of them
// quadratic. Only such a search finds the decoy.
func TestSeriesOfADeletedLimitAreNotSearched(t *testing.T) {
	set, err := limits.Parse([]byte("limits: [{name: api, rate: 1/s}]"), limits.Allow)
	if err != nil {
		t.Fatal(err)
	}
	m := newMetrics(nil)
	before := m.withCounts(nil, set, nil)
	m.checks.WithLabelValues("api", "decoy")
	m.withCounts(before, limits.Default(limits.Allow), nil)
	if left, decoy := m.checks.DeleteLabelValues("api", "allowed"), m.checks.DeleteLabelValues("api", "decoy"); left || !decoy {
		t.Errorf("the limit's series is left: %t, the decoy is left: %t; want only the decoy", left, decoy)
	}
}

// wantCounters asserts all series of a counter, by their labels, and compares its help text with the recorded one.
func wantCounters(t *testing.T, registry *prometheus.Registry, name string, want map[string]float64) {
	t.Helper()
	families, err := registry.Gather()
	if err != nil {
		t.Fatal(err)
	}
	got := map[string]float64{}
	for _, family := range families {
		if family.GetName() != name {
			continue
		}
		golden.Text(t, name, family.GetHelp())
		for _, series := range family.Metric {
			var labels []string
			for _, label := range series.Label {
				labels = append(labels, label.GetName()+"="+label.GetValue())
			}
			got[strings.Join(labels, " ")] = series.Counter.GetValue()
		}
	}
	if !maps.Equal(got, want) {
		t.Errorf("%s is %v, want %v", name, got, want)
	}
}
