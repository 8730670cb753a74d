package embedded

import (
	"context"
	"log/slog"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tokenring/tokenring/redisstore"
)

// connectRedis creates the store in Redis, if Config.RedisURL is set. Node.Start has it connect.
func (n *Node) connectRedis() error {
	c := &n.config
	if c.RedisURL == "" {
		return nil
	}
	log := n.log
	if c.Backend != BackendRedis {
		log = log.With("role", "only the fallback for on_failure: redis, while buckets are in memory; --backend redis stores them in Redis")
	}
	var err error
	n.redis, err = redisstore.New(redisstore.Config{
		URL: c.RedisURL, Timeout: c.ForwardTimeout, IdleTTL: c.IdleTTL, Logger: log,
	})
	if err != nil {
		return err
	}
	n.evicted = prometheus.NewGauge(prometheus.GaugeOpts{
		Name: "tokenring_redis_evicted_keys",
		Help: "Keys that the Redis servers have dropped for lack of memory since their start. Buckets among them are full again.",
	})
	c.Registry.MustRegister(n.evicted)
	for cause := range n.redis.RefusedWrites() {
		c.Registry.MustRegister(prometheus.NewCounterFunc(prometheus.CounterOpts{
			Name:        "tokenring_redis_refused_writes_total",
			Help:        "Operations that Redis has refused to write, by its error code: OOM (it is full), MISCONF, NOREPLICAS or READONLY.",
			ConstLabels: prometheus.Labels{"cause": cause},
		}, func() float64 { return float64(n.redis.RefusedWrites()[cause]) }))
	}
	return nil
}

// watchMemory asks the Redis servers regularly, until ctx ends, whether they drop keys for lack of memory.
// Checks do not show it: a bucket that was dropped looks like a full one.
func watchMemory(ctx context.Context, store *redisstore.Store, evicted prometheus.Gauge, log *slog.Logger) {
	const every, timeout = 30 * time.Second, 5 * time.Second
	tick := time.NewTicker(every)
	defer tick.Stop()
	warned := map[string]bool{} // by address
	for {
		asking, cancel := context.WithTimeout(ctx, timeout)
		all, err := store.Memories(asking)
		cancel()
		total := uint64(0)
		for _, m := range all {
			total += m.Evicted
			if m.Drops() && !warned[m.Server] {
				warned[m.Server] = true
				log.Warn("this Redis drops keys when its memory is full, and "+
					"a bucket that was dropped is full again: set its maxmemory-policy to noeviction, and watch its memory",
					"redis", m.Server, "maxmemory-policy", m.Policy, "evicted_keys", m.Evicted)
			}
		}
		if err == nil {
			evicted.Set(float64(total))
		}
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
	}
}

// followLimits keeps idle keys in Redis for as long as their limits need them, until ctx ends. A node that is still joining may
// lack edits, so it waits.
func (n *Node) followLimits(ctx context.Context) {
	for n.cluster.decider.NotReady() != "" {
		select {
		case <-ctx.Done():
			return
		case <-time.After(20 * time.Millisecond):
		}
	}
	n.background.Go(func() { n.followBilling(ctx) })
	n.followWindows(ctx)
}
