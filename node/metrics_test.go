package node

import (
	"testing"

	"github.com/tokenring/tokenring/node/limits"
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
