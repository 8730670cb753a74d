// Package capacity reports, in metrics and log messages, how full the bucket store of a node is and how much usage
// eviction has lost. It also estimates whether the store would still have room after another node has failed.
package capacity

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/report"
	"github.com/tokenring/tokenring/transport/internal/checkup"
)

const (
	pollInterval            = time.Second
	evictionWarningInterval = time.Minute // minimum time between two warnings about evictions from the same limit
	reminderInterval        = time.Hour   // how often the warning about an ongoing problem is repeated

	// maxLimitLabels bounds the cardinality of the eviction metric. Further limits are counted under otherLimits.
	maxLimitLabels = 100
	otherLimits    = "(other)"
)

// Store is the part of [bucket.Store] that a Monitor reads.
type Store interface {
	Bytes() int64
	Load() bucket.Load
	Incomplete() []int
	TakeLosses() []bucket.Loss
}

// Config says which store a Monitor watches.
type Config struct {
	Store     Store
	MaxMemory int64 // the memory limit of the process in bytes, or 0 for none; only exported as a metric
	// LimitName returns the name under which operators know the limit of some evicted buckets. If ok is false, the
	// evictions are counted as "(other)".
	LimitName func(bucket.Loss) (name string, ok bool)
	Metrics   prometheus.Registerer
	Logger    *slog.Logger
}

// A Monitor polls a store, updates the capacity metrics and logs warnings.
type Monitor struct {
	store     Store
	limitName func(bucket.Loss) (string, bool)
	log       *slog.Logger
	nodes     atomic.Int64 // the number of nodes over which the partitions are spread

	load         *prometheus.GaugeVec
	failoverLoad prometheus.Gauge
	maxMemory    prometheus.Gauge
	incomplete   prometheus.Gauge
	evicted      *prometheus.CounterVec

	// Only New and Run use the fields below, so they need no lock.
	evictions          map[string]*evictions // by limit name
	noHeadroom         alert
	incompleteReplicas alert
	flagToRaise        string // --max-keys or --max-memory, whichever the store is closer to reaching
}

// evictions tracks the warnings about evicted buckets of one limit.
type evictions struct {
	unlogged int // buckets evicted since the last warning
	loggedAt time.Time
}

// An alert tracks a problem that is logged when it begins, every reminderInterval while it lasts, and when it ends.
type alert struct {
	loggedAt time.Time // zero while there is no problem
}

// update reports whether to log the problem or its end. If neither firing nor cleared is true, the alert keeps its
// state, which gives it hysteresis.
func (a *alert) update(firing, cleared bool) (warn, ended bool) {
	switch {
	case firing && time.Since(a.loggedAt) >= reminderInterval:
		a.loggedAt = time.Now()
		return true, false
	case cleared && !a.loggedAt.IsZero():
		a.loggedAt = time.Time{}
		return false, true
	}
	return false, false
}

// New returns a Monitor and registers its metrics.
func New(c Config) *Monitor {
	gauge := func(name, help string) prometheus.Gauge {
		return prometheus.NewGauge(prometheus.GaugeOpts{Name: name, Help: help})
	}
	m := &Monitor{
		store:     c.Store,
		limitName: c.LimitName,
		log:       c.Logger,
		evictions: map[string]*evictions{},
		load: prometheus.NewGaugeVec(prometheus.GaugeOpts{
			Name: "tokenring_capacity_ratio",
			Help: "Buckets with usage as a fraction of what --max-keys (keys) or --max-memory (memory) allows. At 1, new keys evict them.",
		}, []string{"bound"}),
		failoverLoad: gauge("tokenring_failover_capacity_ratio",
			"What the higher of the two values of tokenring_capacity_ratio would be after the loss of another node. 0 if there is no other node."),
		maxMemory:  gauge("tokenring_max_memory_bytes", "The value of --max-memory, or 0 for none."),
		incomplete: gauge("tokenring_incomplete_replicas", "Replicas on this node that have lost buckets to --max-memory."),
		evicted: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "tokenring_evicted_usage_total",
			Help: "Buckets with usage that were evicted at --max-keys or --max-memory, by limit. Evictions from replicas do not count.",
		}, []string{"limit"}),
	}
	bucketBytes := prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "tokenring_bucket_bytes", Help: "Memory of all buckets with their keys and leases, including replicas and buckets that are kept for merging.",
	}, func() float64 { return float64(m.store.Bytes()) })
	m.SetMaxMemory(c.MaxMemory)
	c.Metrics.MustRegister(m.load, m.failoverLoad, m.incomplete, m.evicted, m.maxMemory, bucketBytes)
	m.evicted.WithLabelValues(otherLimits) // creates a series, so that the metric exists before the first eviction
	m.checkLoad()
	return m
}

// SetNodes sets the number of nodes over which the partitions are spread. It may be called concurrently with Run.
func (m *Monitor) SetNodes(nodes int) { m.nodes.Store(int64(nodes)) }

// SetMaxMemory updates the metric for the memory limit of the process. It may be called concurrently with Run.
func (m *Monitor) SetMaxMemory(bytes int64) { m.maxMemory.Set(float64(bytes)) }

// Run polls the store until ctx is done. Before it returns, it logs all evictions that have not been logged yet.
func (m *Monitor) Run(ctx context.Context) {
	tick := time.NewTicker(pollInterval)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			m.checkEvictions(0)
			return
		case <-tick.C:
			m.checkLoad()
			m.checkReplicas()
			m.checkEvictions(evictionWarningInterval)
		}
	}
}

// loadAfterFailover estimates the load that this node would have if one of the other nodes failed.
func loadAfterFailover(l bucket.Load, nodes int64) bucket.Load {
	if nodes < 2 {
		return bucket.Load{}
	}
	growth := float64(nodes) / float64(nodes-1)
	if nodes == 2 {
		// The surviving node becomes the owner of the buckets that it now keeps as replicas, and has no other node to
		// keep replicas for.
		return bucket.Load{Keys: l.Keys * growth, Bytes: max(l.Bytes, l.OwnedBytes*growth)}
	}
	return bucket.Load{Keys: l.Keys * growth, Bytes: l.Bytes * growth}
}

// checkLoad updates the load metrics, and warns if the store is nearly full or would overflow after a failover.
func (m *Monitor) checkLoad() {
	now := m.store.Load()
	after := loadAfterFailover(now, m.nodes.Load())
	used, usedAfter := max(now.Keys, now.Bytes), max(after.Keys, after.Bytes)
	m.load.WithLabelValues("keys").Set(now.Keys)
	m.load.WithLabelValues("memory").Set(now.Bytes)
	m.failoverLoad.Set(usedAfter)

	m.flagToRaise = "--max-keys"
	if max(now.Bytes, after.Bytes) > max(now.Keys, after.Keys) {
		m.flagToRaise = "--max-memory"
	}
	const hysteresis = 1.1
	firing := report.LacksHeadroom(used, usedAfter)
	cleared := !report.LacksHeadroom(used*hysteresis, usedAfter*hysteresis)
	warn, ended := m.noHeadroom.update(firing, cleared)
	switch {
	case warn:
		checkup.OfHeadroom("this node", used, usedAfter, m.flagToRaise).Log(m.log, "used", checkup.Percent(used), "after_node_loss", checkup.Percent(usedAfter))
	case ended:
		m.log.Info("this node has headroom again", "used", checkup.Percent(used))
	}
}

// checkReplicas warns while replicas on this node are incomplete because some of their buckets were evicted.
func (m *Monitor) checkReplicas() {
	partitions := len(m.store.Incomplete())
	m.incomplete.Set(float64(partitions))
	warn, ended := m.incompleteReplicas.update(partitions > 0, partitions == 0)
	switch {
	case warn:
		checkup.OfEvictedReplicas("this node", partitions).Log(m.log, "partitions", partitions)
	case ended:
		m.log.Info("all replicas on this node are complete again")
	}
}

// checkEvictions counts the buckets with usage that the store has evicted since the last call. It logs a warning for
// each affected limit, unless the previous warning for that limit is more recent than minInterval.
func (m *Monitor) checkEvictions(minInterval time.Duration) {
	for _, loss := range m.store.TakeLosses() {
		name := m.labelOf(loss)
		if m.evictions[name] == nil {
			m.evictions[name] = &evictions{}
		}
		m.evictions[name].unlogged += loss.Buckets
		m.evicted.WithLabelValues(name).Add(float64(loss.Buckets))
	}
	for _, name := range slices.Sorted(maps.Keys(m.evictions)) {
		e := m.evictions[name]
		if e.unlogged > 0 && time.Since(e.loggedAt) >= minInterval {
			m.log.Warn("buckets with usage were evicted, so their clients start again with a full bucket. "+
				"Raise "+m.flagToRaise+" or add nodes", "limit", name, "buckets", e.unlogged)
			*e = evictions{loggedAt: time.Now()}
		}
	}
}

// labelOf returns the value of the metric label "limit" for some evicted buckets.
func (m *Monitor) labelOf(loss bucket.Loss) string {
	name, ok := m.limitName(loss)
	tooManyLabels := m.evictions[name] == nil && len(m.evictions) >= maxLimitLabels
	if !ok || tooManyLabels {
		return otherLimits
	}
	return name
}
