package client

import (
	"context"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/codes"
	healthv1 "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"
)

// probeEvery is the longest time between two probes of a node while calls get no response.
const probeEvery = 200 * time.Millisecond

// A breaker is a circuit breaker. While it is open, calls do not wait for the nodes, so an outage costs the application almost
// nothing. It opens when a call fails and no node has responded for a whole timeout. Any response closes it, also one to a probe.
type breaker struct {
	born        time.Time
	silentSince atomic.Int64 // start of the first call since the last response, in nanoseconds since born; 0 if there is none
	open        atomic.Bool
	skipped     atomic.Uint64 // calls that were not sent since the breaker opened
}

// admit reports whether a call that began at this time may be sent.
func (b *breaker) admit(begin time.Time) bool {
	if b.open.Load() {
		b.skipped.Add(1)
		return false
	}
	if b.silentSince.Load() == 0 {
		b.silentSince.CompareAndSwap(0, max(int64(begin.Sub(b.born)), 1))
	}
	return true
}

// silence returns for how long calls have got no response.
func (b *breaker) silence() time.Duration {
	since := b.silentSince.Load()
	if since == 0 {
		return 0
	}
	return time.Since(b.born) - time.Duration(since)
}

func (c *Client) callFailed() {
	if c.breaker.silence() >= c.timeout {
		c.breaker.open.Store(true)
	}
}

func (c *Client) nodeResponded() {
	b := &c.breaker
	if b.silentSince.Load() != 0 {
		b.silentSince.Store(0)
	}
	if b.open.Load() && b.open.Swap(false) {
		c.log.Warn("a node responds again", "unsent_calls", b.skipped.Swap(0))
	}
}

// watch does the background work of a started client until it is closed. It starts to probe the nodes before the
// breaker would open, so that a single lost response does not open it.
func (c *Client) watch() {
	tick := time.NewTicker(max(min(c.timeout/4, probeEvery), time.Millisecond))
	defer tick.Stop()
	for {
		c.refreshHosts()
		overdue := c.breaker.open.Load() || c.breaker.silence() >= c.timeout/4
		for _, l := range c.allLinks() {
			if overdue || l.slow.Load() {
				c.startProbe(l)
			}
		}
		c.resumeBacklog()
		select {
		case <-c.life.Done():
			return
		case <-tick.C:
		}
	}
}

func (c *Client) startProbe(l *link) {
	if !l.Up() || l.probing.Swap(true) {
		return // a link that is down needs no probe: reconnecting closes the breaker
	}
	c.background.Go(func() {
		defer l.probing.Store(false)
		begin := time.Now()
		if l.probe(c.life, c.timeout) {
			l.learnSpeed(time.Since(begin))
			c.nodeResponded()
		}
	})
}

// probe sends a health check, and reports whether the node responds at all. "Not ready" counts, since such a node still
// decides checks.
func (l *link) probe(ctx context.Context, timeout time.Duration) bool {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	_, err := healthv1.NewHealthClient(l.conn.chosen()).Check(ctx, &healthv1.HealthCheckRequest{})
	code := status.Code(err)
	return code != codes.Unavailable && code != codes.DeadlineExceeded && code != codes.Canceled
}
