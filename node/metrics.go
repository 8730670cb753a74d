package node

import (
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"

	"github.com/tokenring/tokenring/node/internal/latency"
	"github.com/tokenring/tokenring/node/limits"
)

// metrics has the counters of a node. Finding a counter by its labels is slow, so those that every check needs are
// looked up in advance.
type metrics struct {
	checks         *prometheus.CounterVec
	shadowed       *prometheus.CounterVec
	durations      [paths]*latency.Histogram
	missingHeaders *prometheus.CounterVec
	ignoredHeaders *prometheus.CounterVec
	unknownPlans   *prometheus.CounterVec
	degraded       *prometheus.CounterVec
	forwards       *prometheus.CounterVec
	verdicts       struct{ denied, passed prometheus.Counter } // verdicts of replicas on checks whose owner was late
	registry       prometheus.Registerer
}

// checkCounts counts the checks of one limit.
type checkCounts struct {
	allowed, denied, failed, shadowed prometheus.Counter
	top, shadowTop, busiest           topKeyTracker
	secondary                         *secondaryCounts
}

type forwardCounts struct{ answered, failed prometheus.Counter }

// DurationBounds are the upper bounds of the histogram buckets of tokenring_check_duration_seconds, in seconds. Longer
// durations are counted in the +Inf bucket.
var DurationBounds = []float64{
	1e-6, 2.5e-6, 5e-6, 1e-5, 2.5e-5, 5e-5, 1e-4, 2.5e-4, 5e-4,
	1e-3, 2.5e-3, 5e-3, 1e-2, 2.5e-2, 5e-2, 0.1, 0.25, 1,
}

func newMetrics(r prometheus.Registerer) *metrics {
	if r == nil {
		r = prometheus.NewRegistry()
	}
	counter := func(name, help string, labels ...string) *prometheus.CounterVec {
		c := prometheus.NewCounterVec(prometheus.CounterOpts{Name: name, Help: help}, labels)
		r.MustRegister(c)
		return c
	}
	m := &metrics{
		registry: r,
		checks: counter("tokenring_checks_total",
			"Checks received from clients, by limit and result (allowed, denied, error). A check of several limits counts once. Undefined limits are named unknown.", "limit", "result"),
		shadowed: counter("tokenring_shadow_denied_total",
			"Checks that were allowed, and that a limit in shadow mode would have denied.", "limit"),
		missingHeaders: counter("tokenring_identify_missing_total",
			"Requests of gateways that lacked the identify header of a limit, and were limited by address.", "limit"),
		ignoredHeaders: counter("tokenring_identify_ignored_total",
			"Checks of a limit with identify that came from no gateway, and had an address as their key.", "limit"),
		unknownPlans: counter("tokenring_unknown_plan_total",
			"Checks whose caller or override named a plan that the limit does not have. The limit's own parameters applied.", "limit"),
		degraded: counter("tokenring_degraded_total",
			"Checks decided by a replica or a failure policy because the owner did not respond in time.", "limit", "policy"),
		forwards: counter("tokenring_forwards_total",
			"Groups of checks sent to other nodes, by node and result (answered, failed).", "peer", "result"),
	}
	verdicts := counter("tokenring_replica_verdicts_total",
		"Checks that a replica judged because the owner was late, by result (denied, or passed to the failure policy).", "result")
	m.verdicts.denied, m.verdicts.passed = verdicts.WithLabelValues("denied"), verdicts.WithLabelValues("passed")
	durations := prometheus.NewDesc("tokenring_check_duration_seconds", "Decision latency, by path (local, forwarded, redis).", []string{"path"}, nil)
	for i, label := range []string{"local", "forwarded", "redis"} {
		m.durations[i] = latency.NewHistogram(durations, DurationBounds, label)
	}
	r.MustRegister(latency.Histograms(m.durations[:]))
	return m
}

// withCounts returns a set of limits with their counters. It reuses the counters of the previous set, before, and
// deletes the series of limits that no longer exist.
func (m *metrics) withCounts(before *countedLimits, set *limits.Set, extraNames []string) *countedLimits {
	if before == nil {
		before = &countedLimits{undefined: &topKeyTracker{}}
	}
	next := &countedLimits{
		Set:            set,
		extraNames:     extraNames,
		preparedLimits: preparedLimits{byName: map[string]*preparedLimit{}},
		hidden:         map[string]*limits.Rule{},
		undefined:      before.undefined,
		unknownPlans:   m.unknownPlans,
	}
	keep := func(name string) {
		counts := before.named(name).counts
		if counts == nil {
			counts = m.countsOf(name)
		}
		next.prepare(set, name, counts)
	}
	for name := range set.Names() {
		keep(name)
		rule := set.Resolve(name, "")
		if rule.Limit.Burst() == 0 {
			next.hidden[name] = before.hiddenRuleIn(set, name)
		}
		if rule.Identify != "" {
			m.missingHeaders.WithLabelValues(name)
			m.ignoredHeaders.WithLabelValues(name)
		}
		if rule.HasPlans() {
			m.unknownPlans.WithLabelValues(name)
		}
		if rule.Secret && before.Set != nil {
			if old := before.Resolve(name, ""); old != nil && !old.Secret {
				next.named(name).counts = m.countsOf(name) // the limit has begun to hash its keys, so forget the top keys recorded in plain text
				next.named(name).counts.secondary = before.named(name).counts.secondary
			}
		}
	}
	for _, name := range extraNames {
		keep(name)
	}
	keep(InlineLimit)
	keep(UnknownLimit)
	for name := range before.byName {
		if next.named(name).counts == nil {
			m.deleteSeries(name)
		}
	}
	return next
}

// deleteSeries deletes all series of a limit. It names each of them, because DeletePartialMatch would scan the series
// of all limits.
func (m *metrics) deleteSeries(limit string) {
	for _, result := range [...]string{"allowed", "denied", "error"} {
		m.checks.DeleteLabelValues(limit, result)
	}
	for policy := limits.Allow; policy <= limits.Redis; policy++ {
		m.degraded.DeleteLabelValues(limit, policy.String())
	}
	m.missingHeaders.DeleteLabelValues(limit)
	m.ignoredHeaders.DeleteLabelValues(limit)
	m.shadowed.DeleteLabelValues(limit)
	m.unknownPlans.DeleteLabelValues(limit)
}

func (m *metrics) countsOf(limit string) *checkCounts {
	return &checkCounts{
		allowed:   m.checks.WithLabelValues(limit, "allowed"),
		denied:    m.checks.WithLabelValues(limit, "denied"),
		failed:    m.checks.WithLabelValues(limit, "error"),
		shadowed:  m.shadowed.WithLabelValues(limit),
		secondary: new(secondaryCounts),
	}
}

// registerGauges registers metrics that are read from the node each time they are collected.
func (m *metrics) registerGauges(n *Node) {
	m.registry.MustRegister(limitChecksCollector{&n.limits})
	m.registry.MustRegister(prometheus.NewCounterFunc(prometheus.CounterOpts{
		Name: "tokenring_unconfirmed_operations_total",
		Help: "Queued charges, refunds and releases that were dropped, because their key's owner never confirmed them or the queue was full.",
	}, func() float64 { return float64(n.owed.Dropped()) }))
	m.registry.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "tokenring_owed_operations",
		Help: "Charges, refunds and releases that this node has queued until their key's owner responds. Several for one key may count as one.",
	}, func() float64 { return float64(n.owed.Len()) }))
	m.registry.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "tokenring_members", Help: "Active members of the cluster.",
	}, func() float64 { return float64(n.peers.Load().nodes) }))
}

// count adds answers to the metrics, by limit and result.
func (l *countedLimits) count(answers []Answer) {
	for len(answers) > 0 {
		answers = answers[l.countLeading(answers):]
	}
}

// countLeading counts the leading answers that have the same limit, and returns their number. Counting them together
// saves atomic operations and locks.
func (l *countedLimits) countLeading(answers []Answer) (n int) {
	of := l.named(answers[0].Limit).counts
	allowed := 0
	denied := 0
	for ; n < len(answers) && answers[n].Limit == answers[0].Limit; n++ {
		a := &answers[n]
		l.countUnknownPlan(a)
		switch {
		case a.Err != nil:
			of.failed.Inc()
			l.countUndefined(a.Err)
		case a.isShadowDenial(), a.isDenial() && a.unenforced:
			allowed++
			of.countShadowDenial(a.Key)
		case a.isDenial():
			denied++
		default:
			allowed++
		}
	}
	if allowed > 0 {
		of.allowed.Add(float64(allowed))
	}
	if denied > 0 {
		of.denied.Add(float64(denied))
		of.top.addDenied(answers[:n])
	}
	return n
}

func (l *countedLimits) countUnknownPlan(a *Answer) {
	if a.unknownPlan {
		l.unknownPlans.WithLabelValues(a.Limit).Inc()
	}
}

func (c *checkCounts) countShadowDenial(key string) {
	c.shadowed.Inc()
	c.shadowTop.add(key)
}

func (m *metrics) observeDuration(p path, d time.Duration) { m.durations[p].Observe(d) }

func (m *metrics) countDegraded(r *limits.Rule) {
	m.degraded.WithLabelValues(r.Name, r.OnFailure.String()).Inc()
}

func (m *metrics) countVerdict(passed bool) {
	if passed {
		m.verdicts.passed.Inc()
	} else {
		m.verdicts.denied.Inc()
	}
}

func (m *metrics) forwardsTo(id string) forwardCounts {
	return forwardCounts{
		answered: m.forwards.WithLabelValues(id, "answered"),
		failed:   m.forwards.WithLabelValues(id, "failed"),
	}
}

func (c forwardCounts) count(err error) {
	if err == nil {
		c.answered.Inc()
	} else {
		c.failed.Inc()
	}
}

// secondaryCounts counts the results of a limit in multi-limit checks whose combined answer came from another limit.
// tokenring_checks_total counts such a check only under that other limit.
type secondaryCounts struct{ allowed, denied, deniedByOther, failed atomic.Uint64 }

// countSecondary counts the answer of one limit in a multi-limit check whose combined answer came from another limit.
// allowed is the verdict of the whole check, and undone says that the check was rejected, so that no tokens stay taken.
func (l *countedLimits) countSecondary(a *Answer, allowed, undone bool) {
	of := l.named(a.Limit).counts
	l.countUnknownPlan(a)
	switch {
	case a.Err != nil:
		of.secondary.failed.Add(1)
	case a.isDenial():
		of.secondary.denied.Add(1)
		of.top.add(a.Key)
	case undone:
		of.secondary.deniedByOther.Add(1)
	default:
		of.secondary.allowed.Add(1)
		if a.isShadowDenial() && allowed {
			of.countShadowDenial(a.Key)
		}
	}
}

// limitChecksCollector exports tokenring_limit_checks_total. It adds a limit's checkCounts and secondaryCounts when the
// metric is collected, so that a single-limit check increments only one counter.
type limitChecksCollector struct {
	limits *atomic.Pointer[countedLimits]
}

var limitChecksDesc = prometheus.NewDesc("tokenring_limit_checks_total",
	"Checks per limit and result (allowed, denied, denied_by_other, error). A check of several limits counts for each.",
	[]string{"limit", "result"}, nil)

func (limitChecksCollector) Describe(to chan<- *prometheus.Desc) { to <- limitChecksDesc }

func (c limitChecksCollector) Collect(to chan<- prometheus.Metric) {
	for name, limit := range c.limits.Load().byName {
		of := limit.counts
		send := func(result string, count float64) {
			to <- prometheus.MustNewConstMetric(limitChecksDesc, prometheus.CounterValue, count, name, result)
		}
		send("allowed", valueOf(of.allowed)+float64(of.secondary.allowed.Load()))
		send("denied", valueOf(of.denied)+float64(of.secondary.denied.Load()))
		// The other two series are exported only if they are not 0. Most limits never need them, and there may be
		// thousands of limits.
		if count := float64(of.secondary.deniedByOther.Load()); count > 0 {
			send("denied_by_other", count)
		}
		if count := valueOf(of.failed) + float64(of.secondary.failed.Load()); count > 0 {
			send("error", count)
		}
	}
}

func valueOf(c prometheus.Counter) float64 {
	var m dto.Metric
	_ = c.Write(&m) // cannot fail for a counter
	return m.GetCounter().GetValue()
}
