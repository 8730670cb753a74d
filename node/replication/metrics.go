package replication

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tokenring/tokenring/node/ownership"
)

// metrics has the Prometheus metrics that are updated as events happen. gaugeCollector has the others.
type metrics struct {
	freezes   prometheus.Histogram
	claims    prometheus.Counter
	failovers prometheus.Counter
	inexact   prometheus.Counter
	moved     struct{ in, out prometheus.Counter }
	lag       prometheus.Histogram

	// The largest replication lag in the current lagWindow and the previous one, and the start of the current one.
	// Guarded by the keeper's lock.
	maxLag, previousMaxLag, windowStart time.Duration
}

func newMetrics(k *Keeper) *metrics {
	r := k.config.Metrics
	m := &metrics{
		freezes: prometheus.NewHistogram(prometheus.HistogramOpts{
			Name:    "tokenring_handoff_freeze_seconds",
			Help:    "Time for which a partition could not decide checks, because it was being handed over or merged.",
			Buckets: []float64{2.5e-4, 5e-4, 1e-3, 2e-3, 3e-3, 4e-3, 5e-3, 7.5e-3, 1e-2, 2.5e-2, 5e-2, 0.1, 0.25, 1},
		}),
		claims: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "tokenring_claims_total",
			Help: "Partitions claimed because they had no owner, at first start or after a failure.",
		}),
		failovers: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "tokenring_failovers_total",
			Help: "Partitions taken over from a node that is gone.",
		}),
		inexact: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "tokenring_inexact_merges_total",
			Help: "Merges that kept only one version of a bucket, because the usage that both versions had in common was unknown.",
		}),
		lag: prometheus.NewHistogram(prometheus.HistogramOpts{
			Name:    "tokenring_replication_lag_seconds",
			Help:    "Replication lag: age of the oldest change in a message when the replica applied it.",
			Buckets: []float64{5e-4, 1e-3, 2.5e-3, 5e-3, 7.5e-3, 1e-2, 2.5e-2, 5e-2, 0.1, 0.25, 0.5, 1},
		}),
	}
	moved := prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "tokenring_handoff_buckets_total",
		Help: "Buckets in partitions that were handed over, by direction (in, out).",
	}, []string{"direction"})
	m.moved.in, m.moved.out = moved.WithLabelValues("in"), moved.WithLabelValues("out")
	r.MustRegister(m.freezes, m.claims, m.failovers, m.inexact, moved, m.lag, newGaugeCollector(k))
	return m
}

// lagWindow is the interval over which the largest lag is tracked. The metric covers the current and the previous one.
const lagWindow = 10 * time.Second

// observeLag records the age of a message's oldest change at its acknowledgement. The keeper's lock must be held.
func (m *metrics) observeLag(now, lag time.Duration) {
	m.lag.Observe(lag.Seconds())
	m.rotateWindow(now)
	m.maxLag = max(m.maxLag, lag)
}

func (m *metrics) rotateWindow(now time.Duration) {
	if now-m.windowStart >= lagWindow {
		m.windowStart = now
		m.previousMaxLag = m.maxLag
		m.maxLag = 0
	}
}

// A gaugeCollector reads its metrics from the keeper at each scrape.
type gaugeCollector struct {
	keeper                                         *Keeper
	partitions, replicated, lagMax, unacknowledged *prometheus.Desc
	withoutZoneCopy, belowMinNodes                 *prometheus.Desc
}

func newGaugeCollector(k *Keeper) *gaugeCollector {
	return &gaugeCollector{
		keeper: k,
		partitions: prometheus.NewDesc("tokenring_partitions",
			"Partitions of this node, by state (holding, frozen, claiming, paused; copied: this node has a complete replica).",
			[]string{"state"}, nil),
		replicated: prometheus.NewDesc("tokenring_partitions_replicated",
			"Partitions of this node that have a complete replica. The node can safely fail once this equals the number that it owns.", nil, nil),
		lagMax: prometheus.NewDesc("tokenring_replication_lag_max_seconds",
			"Largest replication lag of the last ten to twenty seconds, including changes in flight.", nil, nil),
		unacknowledged: prometheus.NewDesc("tokenring_replication_unacknowledged_seconds",
			"Age of the oldest change that was sent to a replica and not acknowledged.", nil, nil),
		withoutZoneCopy: prometheus.NewDesc("tokenring_partitions_without_zone_copy",
			"Partitions of this node that have no complete replica in another zone. 0 without --zone.", nil, nil),
		belowMinNodes: prometheus.NewDesc("tokenring_below_min_nodes",
			"1 while this node reaches fewer nodes than --min-nodes, so that failure policies decide its checks.", nil, nil),
	}
}

// Describe implements prometheus.Collector.
func (c *gaugeCollector) Describe(to chan<- *prometheus.Desc) {
	to <- c.partitions
	to <- c.replicated
	to <- c.lagMax
	to <- c.unacknowledged
	to <- c.withoutZoneCopy
	to <- c.belowMinNodes
}

// Collect implements prometheus.Collector.
func (c *gaugeCollector) Collect(to chan<- prometheus.Metric) {
	k := c.keeper
	k.mu.Lock()
	counts := k.inventory.counts()
	k.metrics.rotateWindow(k.now())
	unacknowledged := k.inventory.unacknowledgedAge()
	lag := max(k.metrics.previousMaxLag, k.metrics.maxLag, unacknowledged)
	below := 0.0
	if is, _ := k.machine.BelowMinNodes(); is {
		below = 1
	}
	k.mu.Unlock()
	gauge := func(of *prometheus.Desc, value float64, labels ...string) {
		to <- prometheus.MustNewConstMetric(of, prometheus.GaugeValue, value, labels...)
	}
	for role, n := range counts.Roles {
		if role := ownership.Role(role); role != ownership.None {
			gauge(c.partitions, float64(n), role.String())
		}
	}
	gauge(c.partitions, float64(counts.Copies), "copied")
	gauge(c.replicated, float64(counts.Copied))
	gauge(c.lagMax, lag.Seconds())
	gauge(c.unacknowledged, unacknowledged.Seconds())
	gauge(c.withoutZoneCopy, float64(counts.WithoutZoneCopy))
	gauge(c.belowMinNodes, below)
}
