//go:build linux && current

package monitoring

import (
	"fmt"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/support/wait"
)

// Grafana assumes a scrape interval of 15 s, but Prometheus's own default is a minute.
func TestDashboardAtUsualScrapeIntervals(t *testing.T) {
	targets := startNodes(t)
	for _, interval := range []time.Duration{15 * time.Second, time.Minute} {
		t.Run(interval.String(), func(t *testing.T) {
			t.Parallel()
			p := startPrometheus(t, targets, interval)
			wait.For(t, 5*interval, "three scrapes of each node", func() bool {
				var found struct{ Result []sample }
				enough := fmt.Sprintf("count(count_over_time(up[1h]) >= 3) == %d", len(targets))
				return p.get("/api/v1/query", map[string][]string{"query": {enough}}, &found) == nil && len(found.Result) > 0
			})
			p.checkDashboard(t)
		})
	}
}
