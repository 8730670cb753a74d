// Package rediskeys keeps Redis from losing buckets unnoticed.
//
// Redis can drop a bucket too early in two ways. It may evict keys when its memory is full, which [Monitor] detects
// (monitor.go). Or an idle key may expire by the TTL of its old limit after an edit that needs the key for longer,
// which [Extender] prevents (extender.go).
package rediskeys

import (
	"context"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tokenring/tokenring/redisstore"
	"github.com/tokenring/tokenring/transport/internal/checkup"
)

// Servers reports the state of the Redis servers. [redisstore.Store] implements it and documents the methods.
type Servers interface {
	Memories(context.Context) ([]redisstore.Memory, error)
	RefusedWrites() map[string]uint64
}

// A Monitor reports the keys that Redis evicts and the writes that it refuses. Evictions have to be polled for, because
// to a check, an evicted bucket looks like an unused one.
type Monitor struct {
	servers Servers
	log     *slog.Logger
	evicted prometheus.Gauge
	ahead   atomic.Int64    // see ClockAhead
	warned  map[string]bool // the addresses of the servers whose eviction policy has been logged; only Run uses it
}

// NewMonitor returns a Monitor and registers its metrics.
func NewMonitor(servers Servers, r prometheus.Registerer, log *slog.Logger) *Monitor {
	m := &Monitor{servers: servers, log: log, warned: map[string]bool{}}
	m.evicted = prometheus.NewGauge(prometheus.GaugeOpts{
		Name: "tokenring_redis_evicted_keys",
		Help: "Keys that the Redis servers have dropped for lack of memory since their start. Buckets among them are full again.",
	})
	r.MustRegister(m.evicted)
	for cause := range servers.RefusedWrites() {
		r.MustRegister(prometheus.NewCounterFunc(prometheus.CounterOpts{
			Name:        "tokenring_redis_refused_writes_total",
			Help:        "Operations that Redis has refused to write, by its error code: OOM (it is full), MISCONF, NOREPLICAS or READONLY.",
			ConstLabels: prometheus.Labels{"cause": cause},
		}, func() float64 { return float64(servers.RefusedWrites()[cause]) }))
	}
	return m
}

// Run polls the Redis servers every 30 seconds, until ctx is done.
func (m *Monitor) Run(ctx context.Context) {
	tick := time.NewTicker(30 * time.Second)
	defer tick.Stop()
	for {
		m.poll(ctx)
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
	}
}

// poll warns once about each server that is configured to evict keys. It updates the eviction metric only if all
// servers have responded, because a partial sum would make the metric drop.
func (m *Monitor) poll(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	all, err := m.servers.Memories(ctx)
	var total uint64
	var behind time.Duration
	for _, memory := range all {
		if memory.ClockAhead.Abs() > behind.Abs() {
			behind = memory.ClockAhead
		}
		total += memory.Evicted
		if memory.Drops() && !m.warned[memory.Server] {
			m.warned[memory.Server] = true
			checkup.OfEvictingRedis("This Redis").Log(m.log,
				"redis", memory.Server, "maxmemory-policy", memory.Policy, "evicted_keys", memory.Evicted)
		}
	}
	m.ahead.Store(int64(-behind))
	if err == nil {
		m.evicted.Set(float64(total))
	}
}

// ClockAhead returns how far this machine's clock was ahead of the Redis server that differed most, at the last poll.
func (m *Monitor) ClockAhead() time.Duration { return time.Duration(m.ahead.Load()) }
