package nemesis

import (
	"math"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/tokenring/tokenring/test/support/harness"
)

// A lagCount is the number of messages whose replication lag was not above a bound.
type lagCount struct{ upTo, messages float64 }

// lagCounts returns these numbers of a node, by rising bounds. The last bound is infinite.
func lagCounts(n *harness.Node) (counts []lagCount) {
	for line := range strings.Lines(n.Operate(http.MethodGet, "/metrics", "")) {
		rest, ok := strings.CutPrefix(line, `tokenring_replication_lag_seconds_bucket{le="`)
		bound, value, found := strings.Cut(strings.TrimSpace(rest), `"} `)
		if !ok || !found {
			continue
		}
		upTo, err := strconv.ParseFloat(bound, 64)
		if messages, bad := strconv.ParseFloat(value, 64); err == nil && bad == nil {
			counts = append(counts, lagCount{upTo, messages})
		}
	}
	return counts
}

// lag returns an upper bound of a node's replication lag since the last fault has healed. (The node's own
// maximum covers the last ten seconds, faults included.) It includes messages that are not acknowledged yet:
// after packets were lost, TCP can wait for a second until it sends them again.
func (r *run) lag(n *harness.Node) time.Duration {
	return max(r.heardLag(n), time.Duration(n.Metric("tokenring_replication_unacknowledged_seconds")*float64(time.Second)))
}

// heardLag is lag for acknowledged messages only.
func (r *run) heardLag(n *harness.Node) time.Duration {
	before, now := r.lags[n], lagCounts(n)
	if len(before) != len(now) || len(now) == 0 {
		r.t.Fatalf("%s does not report its replication lag", n.ID)
	}
	all := now[len(now)-1].messages - before[len(now)-1].messages
	for i, c := range now {
		if c.messages-before[i].messages == all && !math.IsInf(c.upTo, 1) {
			return time.Duration(c.upTo * float64(time.Second))
		}
	}
	return time.Duration(n.Metric("tokenring_replication_lag_max_seconds") * float64(time.Second))
}
