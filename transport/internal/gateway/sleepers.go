package gateway

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tokenring/tokenring/transport/internal/waitlist"
)

// longestSleepOnClose bounds how long Close waits for delayed requests.
const longestSleepOnClose = 3 * time.Second

// Sleepers bounds how many requests a front end delays at once until their tokens are due. Each holds a connection
// and two goroutines.
type Sleepers struct {
	most, mostEach int // how many requests may wait: in total, and per key or client address
	waiting        waitlist.List

	asleep                prometheus.Gauge
	full, share, shutdown prometheus.Counter // requests that could not wait: most reached, mostEach reached, server closing

	closing chan struct{} // closed when the server begins to shut down, after cutoff is set
	cutoff  time.Time     // during shutdown, requests that would wait beyond this time are denied

	mu   sync.Mutex // guards the fields below, and is held to close the channel above
	used int
	held map[string]int // waiting requests per key or client address; entries are deleted at 0
}

// A Slot is one request's permission to wait. It has the key and the client address under which the request is counted, or
// "" for none.
type Slot [2]string

// NewSleepers returns room for most requests. The front ends of a node share the metrics, which may be nil.
func NewSleepers(most int, metrics prometheus.Registerer) *Sleepers {
	refused := shared(metrics, prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "tokenring_sleepers_refused_total",
		Help: "Requests of gateways and the proxy that could not wait: --max-sleepers was reached (full), or the share of one key or address (share), " +
			"or the node was stopping (shutdown).",
	}, []string{"reason"}))
	return &Sleepers{
		most: most, mostEach: max(1, most/10), closing: make(chan struct{}), held: map[string]int{},
		asleep: shared(metrics, prometheus.NewGauge(prometheus.GaugeOpts{
			Name: "tokenring_sleepers", Help: "Requests of gateways and the proxy that this node is delaying until their tokens are due.",
		})),
		full: refused.WithLabelValues("full"), share: refused.WithLabelValues("share"), shutdown: refused.WithLabelValues("shutdown"),
	}
}

// shared registers a metric and returns it, or returns the one that another front end has registered.
func shared[M prometheus.Collector](r prometheus.Registerer, metric M) M {
	if r == nil {
		return metric
	}
	err := r.Register(metric)
	if taken, ok := errors.AsType[prometheus.AlreadyRegisteredError](err); ok {
		return taken.ExistingCollector.(M)
	}
	if err != nil {
		panic(err) // as MustRegister does
	}
	return metric
}

// Acquire takes a slot for a request that is about to wait, if one is free. Slots are capped per key, and also per client
// address unless that is "", since a client could evade the first cap by inventing keys.
func (s *Sleepers) Acquire(key, address string) (taken Slot, ok bool) {
	taken[0] = key
	if address != key {
		taken[1] = address
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.IsClosing():
		s.shutdown.Inc()
	case s.used >= s.most:
		s.full.Inc()
	case max(s.held[key], s.held[address]) >= s.mostEach:
		s.share.Inc()
	default:
		s.count(taken, 1)
		return taken, true
	}
	return Slot{}, false
}

// Release frees a slot.
func (s *Sleepers) Release(taken Slot) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.count(taken, -1)
}

// count adds change to the total, and to the counts of the slot's key and address. The caller holds s.mu.
func (s *Sleepers) count(of Slot, change int) {
	s.used += change
	for _, holder := range of {
		s.held[holder] += change
		if holder == "" || s.held[holder] == 0 {
			delete(s.held, holder)
		}
	}
}

// sleep waits until the ticket's reservation is due, marks it as used and returns true. It abandons the reservation if the
// client disconnects (gone is closed), or if the server will close before it is due.
func (s *Sleepers) sleep(ticket *waitlist.Ticket, gone <-chan struct{}) bool {
	s.asleep.Inc()
	defer s.asleep.Dec()
	for closing := s.closing; ; closing = nil {
		select {
		case <-ticket.Due():
			ticket.Use()
			return true
		case <-gone:
			ticket.Abandon()
			return false
		case <-closing:
			if ticket.Start().After(s.cutoff) {
				ticket.Abandon()
				s.shutdown.Inc()
				return false
			}
		}
	}
}

// Close admits no more sleepers, and wakes those that could not respond before ctx ends: their connections would be cut,
// and gateways would fail open. It may be called twice.
func (s *Sleepers) Close(ctx context.Context) {
	grace := longestSleepOnClose
	if deadline, ok := ctx.Deadline(); ok {
		grace = min(grace, time.Until(deadline)/4*3) // leaves a quarter of the time for sending the responses
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.IsClosing() {
		s.cutoff = time.Now().Add(grace)
		close(s.closing)
	}
}

// Closing returns a channel that Close closes.
func (s *Sleepers) Closing() <-chan struct{} { return s.closing }

// IsClosing reports whether Close was called.
func (s *Sleepers) IsClosing() bool {
	select {
	case <-s.closing:
		return true
	default:
		return false
	}
}

// IsEmpty reports whether all slots are free.
func (s *Sleepers) IsEmpty() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.used == 0 && len(s.held) == 0
}
