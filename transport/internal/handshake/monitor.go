// Package handshake detects callers that cannot use a client port because their TLS settings do not match the node's.
// Most of them fail open silently, so the node has to report it.
//
//	Listener ── first bytes ──┐
//	server ── FirstRead ──────┼──> Monitor ──> log, metric, report
//	server ── Refused ────────┘
//
// All work is done once for a connection, or for a request that is refused anyway.
package handshake

import (
	"cmp"
	"log/slog"
	"net/netip"
	"sort"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tokenring/tokenring/input"
	"github.com/tokenring/tokenring/node/report"
)

const (
	// quietAfter is how long Recent lists a failed handshake, and how long the log waits before it repeats a warning.
	quietAfter = time.Minute
	// countedMinutes is how many minutes of failed handshakes Recent sums, so that even an infrequent caller reaches a
	// notable count.
	countedMinutes = 5
)

// A Monitor records the failed TLS handshakes of all ports of a node. It is safe for concurrent use.
type Monitor struct {
	log   *slog.Logger
	total *prometheus.CounterVec
	begin time.Time

	mu       sync.Mutex // guards failures
	failures map[kind]*history
}

type kind struct {
	port  string
	cause Cause
}

type history struct {
	minutes      [countedMinutes]struct{ number, count int } // ring buffer of failures per minute; number counts minutes since Monitor.begin
	last, logged time.Time
	from         netip.Addr
}

// New returns a monitor, and registers its metric.
func New(metrics prometheus.Registerer, log *slog.Logger) *Monitor {
	total := prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "tokenring_tls_handshake_failures_total",
		Help: "Failed TLS handshakes on client ports.",
	}, []string{"port", "cause"})
	metrics.MustRegister(total)
	return &Monitor{log: log, total: total, begin: time.Now(), failures: map[kind]*history{}}
}

// fail records a failure. err may be nil.
func (m *Monitor) fail(k kind, from netip.Addr, err error) {
	m.total.WithLabelValues(k.port, string(k.cause)).Inc()
	if !m.add(k, from) {
		return
	}
	what, remedy := k.cause.Explain()
	attrs := []any{"port", k.port, "cause", k.cause, "from", from, "remedy", remedy}
	if err != nil {
		attrs = append(attrs, "error", input.Cut(err.Error(), 200))
	}
	m.log.Warn("a TLS handshake failed, so a caller may be failing open: "+what, attrs...)
}

// add enters a failure into its history, and reports whether it should be logged.
func (m *Monitor) add(k kind, from netip.Addr) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.failures[k] == nil {
		m.failures[k] = &history{}
	}
	h, now := m.failures[k], time.Now()
	number := int(now.Sub(m.begin) / time.Minute)
	minute := &h.minutes[number%countedMinutes]
	if minute.number != number {
		minute.number, minute.count = number, 0
	}
	minute.count++
	h.last, h.from = now, from
	if now.Sub(h.logged) < quietAfter {
		return false
	}
	h.logged = now
	return true
}

// Recent returns the kinds of failure that have occurred in the last minute.
func (m *Monitor) Recent() (all []report.Handshakes) {
	m.mu.Lock()
	defer m.mu.Unlock()
	now := int(time.Since(m.begin) / time.Minute)
	for k, h := range m.failures {
		if time.Since(h.last) >= quietAfter {
			continue
		}
		recent := report.Handshakes{Port: k.port, Cause: string(k.cause), From: h.from.String()}
		for _, minute := range h.minutes {
			if now-minute.number < countedMinutes {
				recent.Count += minute.count
			}
		}
		all = append(all, recent)
	}
	sort.Slice(all, func(i, j int) bool {
		return cmp.Or(cmp.Compare(all[i].Port, all[j].Port), cmp.Compare(all[i].Cause, all[j].Cause)) < 0
	})
	return all
}
