package embedded

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node"
	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/node/report"
	"github.com/tokenring/tokenring/transport/envoy"
	"github.com/tokenring/tokenring/transport/resp"
)

// MinMemory is the lowest Config.MaxMemory, and what a node needs without any buckets.
const MinMemory = 64 << 20

// stateBytes returns the part of MaxMemory that buckets may take. The rest is for the garbage collector, for requests,
// and for changes on their way to replicas.
func stateBytes(maxMemory int64) int64 {
	if maxMemory == 0 {
		return 0
	}
	return max((maxMemory-MinMemory)/5*3, max(maxMemory, MinMemory)/8)
}

// localBytes returns the part of MaxMemory for the failure policy local.
func localBytes(maxMemory int64) int64 { return stateBytes(maxMemory) / 16 }

// SetMaxMemory changes Config.MaxMemory, as after a resize of the container, and evicts the buckets that no longer fit. A
// value other than 0 counts as at least MinMemory.
func (n *Node) SetMaxMemory(bytes int64) {
	n.buckets.SetMaxBytes(stateBytes(bytes))
	n.node.SetMaxBytes(localBytes(bytes))
	n.activity.setMaxMemory(bytes)
	n.capacity.maxMemory.Set(float64(bytes))
}

const (
	capacityEvery = time.Second
	repeatLoss    = time.Minute // between two warnings about the losses of one limit
	repeatWarning = time.Hour   // between two about a state that lasts
	mostLossNames = 100         // label values of the metric; the rest is otherLimits
	otherLimits   = "(other)"
)

// capacity tells operators how full the store is, and what eviction has cost.
type capacity struct {
	buckets *bucket.Store
	envoy   *envoy.Service // may be nil
	log     *slog.Logger
	nodes   atomic.Int64 // on which partitions are placed

	load       *prometheus.GaugeVec
	failover   prometheus.Gauge
	maxMemory  prometheus.Gauge
	incomplete prometheus.Gauge
	lost       *prometheus.CounterVec

	// Only run uses these.
	losses         map[string]*loss // by the name of the limit
	full, replicas condition
	bound          string // the flag whose bound is nearest
}

type loss struct {
	unlogged int
	logged   time.Time
}

// A condition is logged when it begins, each hour while it lasts, and when it ends.
type condition struct{ logged time.Time }

// update reports whether to log the condition, or its end. With neither is nor over, it stays as it was.
func (c *condition) update(is, over bool) (warn, ended bool) {
	switch {
	case is && time.Since(c.logged) >= repeatWarning:
		c.logged = time.Now()
		return true, false
	case over && !c.logged.IsZero():
		c.logged = time.Time{}
		return false, true
	}
	return false, false
}

func (n *Node) newCapacity() *capacity {
	gauge := func(name, help string) prometheus.Gauge {
		return prometheus.NewGauge(prometheus.GaugeOpts{Name: name, Help: help})
	}
	c := &capacity{
		buckets: n.buckets, envoy: n.envoy, log: n.log, losses: map[string]*loss{},
		load: prometheus.NewGaugeVec(prometheus.GaugeOpts{
			Name: "tokenring_capacity_ratio",
			Help: "Buckets with usage as a fraction of a bound (keys, memory). At 1, new keys evict them.",
		}, []string{"bound"}),
		failover: gauge("tokenring_failover_capacity_ratio",
			"What the higher tokenring_capacity_ratio would be after the loss of another node. 0 if there is no other node."),
		incomplete: gauge("tokenring_incomplete_replicas", "Replicas on this node that have lost buckets to --max-memory."),
		lost: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "tokenring_evicted_usage_total",
			Help: "Buckets with usage that were evicted at --max-keys or --max-memory, by limit. Those of replicas do not count.",
		}, []string{"limit"}),
	}
	c.maxMemory = gauge("tokenring_max_memory_bytes", "The value of --max-memory, or 0 for none.")
	c.maxMemory.Set(float64(n.config.MaxMemory))
	n.config.Registry.MustRegister(c.load, c.failover, c.incomplete, c.lost, c.maxMemory, prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "tokenring_bucket_bytes", Help: "Memory of all buckets with their keys and leases, replicas and stashes included.",
	}, func() float64 { return float64(n.buckets.Bytes()) }))
	c.lost.WithLabelValues(otherLimits) // so that the metric exists before the first loss
	c.watchLoad()
	return c
}

func (c *capacity) run(ctx context.Context) {
	tick := time.NewTicker(capacityEvery)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			c.watchLosses(0)
			return
		case <-tick.C:
			c.watchLoad()
			c.watchReplicas()
			c.watchLosses(repeatLoss)
		}
	}
}

// afterFailover returns the load that a node would have if one of the others were gone.
func afterFailover(l bucket.Load, nodes int64) bucket.Load {
	switch share := float64(nodes) / float64(nodes-1); {
	case nodes < 2:
		return bucket.Load{}
	case nodes == 2: // the replicas become owned, and there are no new ones
		return bucket.Load{Keys: l.Keys * share, Bytes: max(l.Bytes, l.OwnedBytes*share)}
	default:
		return bucket.Load{Keys: l.Keys * share, Bytes: l.Bytes * share}
	}
}

func (c *capacity) watchLoad() {
	now := c.buckets.Load()
	after := afterFailover(now, c.nodes.Load())
	used, usedAfter := max(now.Keys, now.Bytes), max(after.Keys, after.Bytes)
	c.load.WithLabelValues("keys").Set(now.Keys)
	c.load.WithLabelValues("memory").Set(now.Bytes)
	c.failover.Set(usedAfter)
	const hysteresis = 1.1
	warn, ended := c.full.update(report.LacksHeadroom(used, usedAfter), !report.LacksHeadroom(used*hysteresis, usedAfter*hysteresis))
	c.bound = "--max-keys"
	if max(now.Bytes, after.Bytes) > max(now.Keys, after.Keys) {
		c.bound = "--max-memory"
	}
	switch {
	case warn && usedAfter > 0:
		c.log.Warn("no headroom: the cluster could not lose a node without evicting usage. Raise "+c.bound+" or add nodes",
			"used", percent(used), "after_node_loss", percent(usedAfter))
	case warn:
		c.log.Warn("no headroom: at 100% new keys evict usage. Raise "+c.bound+" or add nodes", "used", percent(used))
	case ended:
		c.log.Info("this node has headroom again", "used", percent(used))
	}
}

func percent(ratio float64) string { return fmt.Sprintf("%.0f%%", 100*ratio) }

func (c *capacity) watchReplicas() {
	n := len(c.buckets.Incomplete())
	c.incomplete.Set(float64(n))
	switch warn, ended := c.replicas.update(n > 0, n == 0); {
	case warn:
		c.log.Warn("replicas on this node have lost buckets to eviction, so a failover would lose usage. Raise --max-memory or add nodes",
			"partitions", n)
	case ended:
		c.log.Info("no replica on this node lacks buckets any more")
	}
}

// watchLosses counts the losses, and logs those of each limit that was not logged within the given time.
func (c *capacity) watchLosses(quiet time.Duration) {
	for _, l := range c.buckets.TakeLosses() {
		name := c.limitOf(l)
		if c.losses[name] == nil && len(c.losses) >= mostLossNames {
			name = otherLimits
		}
		if c.losses[name] == nil {
			c.losses[name] = &loss{}
		}
		c.losses[name].unlogged += l.Buckets
		c.lost.WithLabelValues(name).Add(float64(l.Buckets))
	}
	for _, name := range slices.Sorted(maps.Keys(c.losses)) {
		if l := c.losses[name]; l.unlogged > 0 && time.Since(l.logged) >= quiet {
			c.log.Warn("buckets with usage were evicted, so their clients start again with a full one. "+
				"Raise "+c.bound+" or add nodes", "limit", name, "buckets", l.unlogged)
			*l = loss{logged: time.Now()}
		}
	}
}

// limitOf returns the name by which operators know the limit of some buckets.
func (c *capacity) limitOf(l bucket.Loss) string {
	switch {
	case limits.ValidName(l.Name):
		return l.Name
	case strings.HasPrefix(l.Name, node.InlineLimit+" "):
		return node.InlineLimit
	case resp.IsDatabase(l.Name):
		return "CL.THROTTLE"
	case c.envoy != nil && l.Name != "":
		return c.envoy.RuleOf(l.Key)
	}
	return otherLimits
}
