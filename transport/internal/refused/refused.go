// Package refused detects services whose checks are refused for lack of a permission. Most of them fail open, so the
// node has to report it.
//
// A service differs from a scanner in that it repeats itself: it sends checks from one address with one credential.
package refused

import (
	"cmp"
	"hash/maphash"
	"log/slog"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tokenring/tokenring/input"
	"github.com/tokenring/tokenring/node/report"
	"github.com/tokenring/tokenring/transport/identity"
	"github.com/tokenring/tokenring/transport/internal/checkup"
)

const (
	quietAfter  = time.Minute     // how long Recent lists a refused caller, and the minimum time between similar log lines
	forgetAfter = 5 * time.Minute // a series of refusals ends after this long without one

	maxSources     = 1024
	maxCredentials = 32 // credentials tracked per source of requests, so that one that guesses tokens cannot evict others
	evictionSample = 8
)

// A Monitor has the refused callers of a node. It is safe for concurrent use.
type Monitor struct {
	// Defined reports whether a limit exists. Set it before the first use.
	Defined func(limit string) bool

	log   *slog.Logger
	total prometheus.Counter
	seed  maphash.Seed

	mu      sync.Mutex // guards what follows
	sources map[source]*history
	// When a one-off and a repeated refusal were last logged. They are throttled separately, so that scanners cannot keep
	// a service out of the log.
	loggedStray, loggedService time.Time
}

type source struct {
	network     netip.Prefix
	api, reason string
}

type history struct {
	runs map[uint64]run // the series of refusals of one source, by hash of the credential: see Monitor.runOf
	best run            // the series to report: the latest to reach checkup.Repeats, or else the longest recent one
	from netip.Addr     // the address of the caller in best
}

// A run is a series of refusals with the same source and credential. Its count stops at checkup.Repeats.
type run struct {
	count int
	last  time.Time
}

func (r run) length() int {
	if time.Since(r.last) >= forgetAfter {
		return 0
	}
	return r.count
}

func (h *history) length() int { return h.best.length() }

// New returns a monitor, and registers its metric.
func New(metrics prometheus.Registerer, log *slog.Logger) *Monitor {
	total := prometheus.NewCounter(prometheus.CounterOpts{
		Name: "tokenring_repeated_refusals_total",
		Help: "Checks refused because the caller lacks the permission. Counting begins at a caller's tenth refusal.",
	})
	metrics.MustRegister(total)
	return &Monitor{Defined: func(string) bool { return true }, log: log, total: total, seed: maphash.MakeSeed(), sources: map[source]*history{}}
}

// A Call is a refused check.
type Call struct {
	From       netip.Addr
	API        string
	Reason     string   // why the check was refused, such as checkup.NoToken
	Credential string   // the Authorization header; only its hash is kept
	Err        error    // what the caller was told, for the log
	Limits     []string // the limits that the check names; nil if unknown
	Stream     bool     // a whole gRPC stream was refused, before any of its checks was read
}

// Add counts a refused check, and logs it unless a similar warning was logged in the last minute. A check with the reason
// checkup.UntrustedProxy was decided, so it is only listed by Recent.
func (m *Monitor) Add(c Call) {
	c.From = c.From.Unmap().WithZone("")
	switch isService, logs := m.count(c); {
	case logs && isService:
		checkup.OfRefused(map[string][]report.RefusedCaller{"this node": m.Recent()}).Log(m.log)
	case logs:
		m.log.Warn("refused a caller, which may be failing open", "caller", c.From, "api", c.API,
			"error", input.Cut(c.Err.Error(), 200), "remedy", checkup.Remedy(c.Reason))
	}
}

// runOf returns the key under which a refusal is counted: a hash of the credential and, if the limit does not exist, its
// name. Each guess of a scanner thus has its own count, and never looks like a misconfigured service that keeps retrying.
func (m *Monitor) runOf(c Call) uint64 {
	guess := ""
	if len(c.Limits) > 0 && !slices.ContainsFunc(c.Limits, m.Defined) {
		guess = c.Limits[0]
	}
	return maphash.Comparable(m.seed, [2]string{c.Credential, guess})
}

func (m *Monitor) count(c Call) (isService, logs bool) {
	key, credential := source{identity.Network(c.From), c.API, c.Reason}, m.runOf(c)
	m.mu.Lock()
	defer m.mu.Unlock()
	h := m.sources[key]
	if h == nil {
		makeRoom(m.sources, maxSources)
		h = &history{runs: map[uint64]run{}}
		m.sources[key] = h
	}
	r, known := h.runs[credential]
	if !known {
		makeRoom(h.runs, maxCredentials)
	}
	r = run{min(r.length()+1, checkup.Repeats), time.Now()}
	if c.Stream { // report at once: only a real client opens a stream, and it backs off between attempts
		r.count = checkup.Repeats
	}
	h.runs[credential] = r
	if r.count >= h.length() || time.Since(h.best.last) >= quietAfter {
		h.best, h.from = r, c.From
	}
	if c.Reason == checkup.UntrustedProxy {
		return false, false
	}
	isService = r.count == checkup.Repeats
	logged := &m.loggedStray
	if isService {
		m.total.Inc()
		logged = &m.loggedService
	}
	logs = time.Since(*logged) >= quietAfter
	if logs {
		*logged = r.last
	}
	return isService, logs
}

// makeRoom evicts from a full map the entry with the fewest refusals in a random sample. So repeated callers outlast one-off ones.
func makeRoom[K comparable, V interface{ length() int }](all map[K]V, size int) {
	if len(all) < size {
		return
	}
	sample := make([]K, 0, evictionSample)
	for key := range all {
		sample = append(sample, key)
		if len(sample) == evictionSample {
			break
		}
	}
	delete(all, slices.MinFunc(sample, func(a, b K) int { return all[a].length() - all[b].length() }))
}

// Recent returns the callers that were refused in the last minute, most refusals first. It returns up to
// checkup.MaxCallers+1, so that a finding can say "and others", and as many untrusted proxies, so that neither kind
// hides the other. The result is never nil.
func (m *Monitor) Recent() []report.RefusedCaller {
	m.mu.Lock()
	defer m.mu.Unlock()
	all := []report.RefusedCaller{}
	for key, h := range m.sources {
		if time.Since(h.best.last) >= quietAfter {
			continue
		}
		from := "a Unix socket"
		if h.from.IsValid() {
			from = h.from.String()
		}
		all = append(all, report.RefusedCaller{From: from, API: key.api, Reason: key.reason, Checks: h.best.count})
	}
	slices.SortFunc(all, func(a, b report.RefusedCaller) int {
		return cmp.Or(b.Checks-a.Checks, cmp.Compare(a.From, b.From), cmp.Compare(a.API, b.API), cmp.Compare(a.Reason, b.Reason))
	})
	listed, counts := all[:0], map[bool]int{}
	for _, c := range all {
		isProxy := c.Reason == checkup.UntrustedProxy
		counts[isProxy]++
		if counts[isProxy] <= checkup.MaxCallers+1 {
			listed = append(listed, c)
		}
	}
	return listed
}
