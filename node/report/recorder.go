package report

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"

	"github.com/tokenring/tokenring/node"
)

// A Recorder samples the metrics of a node once per Step, and keeps a history of their increases.
type Recorder struct {
	metrics prometheus.Gatherer
	now     func() time.Time
	begin   time.Time

	mu      sync.Mutex         // guards what follows
	read    time.Time          // when the metrics were read last
	cost    time.Duration      // how long the last reading of the metrics took
	step    int                // index of the current step (sampling interval), counted from begin
	totals  map[series]float64 // the value of each counter at the latest reading
	before  map[series]float64 // the value of each counter one reading earlier
	total   history            // check counts of all limits together
	limits  map[string]*history
	latency [Steps][]int // ring buffer with a histogram of decision times for each step
	cores   [Steps]float64
	// troubles counts problems, such as failed writes, in each step. It has the keys of Report.Troubles.
	troubles map[string]*[Steps]float64
	refused  map[string]bool // whether a configuration file's latest change was rejected, by its key in Report.Troubles
	latest   Report          // the latest values of gauges, which have no history

	refusedNow atomic.Pointer[[]string] // the keys that are true in refused, for RefusedFiles to read without the lock

	stop    chan struct{}
	running sync.WaitGroup
	closing sync.Once
}

// A history counts the checks of one limit by result. Each array is a ring buffer with one count per Step.
type history struct{ allowed, denied, deniedByOther, degraded, shadowed [Steps]float64 }

func (h *history) clear(at int) {
	h.allowed[at], h.denied[at], h.deniedByOther[at], h.degraded[at], h.shadowed[at] = 0, 0, 0, 0, 0
}

// of returns the ring buffer for a value of the metric label "result", or nil if checks with that result are not recorded.
func (h *history) of(result string) *[Steps]float64 {
	switch result {
	case "allowed":
		return &h.allowed
	case "denied":
		return &h.denied
	case "denied_by_other":
		return &h.deniedByOther
	}
	return nil
}

// A series is one time series of a counter that the recorder reads.
type series struct {
	metric, of, kind string
	bucket           int // index of the histogram bucket; 0 for a plain counter
}

// New returns a recorder that reads these metrics. It records from Start on.
func New(metrics prometheus.Gatherer) *Recorder { return newAt(metrics, time.Now) }

func newAt(metrics prometheus.Gatherer, now func() time.Time) *Recorder {
	return &Recorder{
		metrics: metrics, now: now, begin: now(),
		totals: map[series]float64{}, limits: map[string]*history{}, troubles: map[string]*[Steps]float64{}, refused: map[string]bool{}, stop: make(chan struct{}),
	}
}

// Start begins to record, until Close.
func (r *Recorder) Start() {
	r.Record()
	r.running.Go(func() {
		tick := time.NewTicker(Step)
		defer tick.Stop()
		for {
			select {
			case <-r.stop:
				return
			case <-tick.C:
				r.Record()
			}
		}
	})
}

// Record reads the metrics now. Unlike Report, it never skips the reading to save CPU time.
func (r *Recorder) Record() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.record()
}

// Close ends the recording. It may be called twice.
func (r *Recorder) Close(context.Context) error {
	r.closing.Do(func() { close(r.stop) })
	r.running.Wait()
	return nil
}

// Report returns what was recorded so far. Fields that do not come from metrics are empty. Reading the metrics is slow
// with thousands of limits, so Report spends at most 1 % of a core on it, and may return data that is a Step old.
func (r *Recorder) Report() Report {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.now().Sub(r.read) >= 100*r.cost {
		r.record()
	}
	report := r.latest
	report.Up = int64(r.now().Sub(r.begin).Seconds())
	report.Cores = r.cores[r.slot(-1)] / Step.Seconds()
	report.Troubles = r.recentTroubles()
	for age := Steps - 1; age >= 0; age-- {
		report.Latency = append(report.Latency, slices.Clone(r.latency[r.slot(-age)]))
	}
	report.Total, report.Limits = r.show("", &r.total), []Limit{}
	sums := map[string]float64{}
	for name, h := range r.limits {
		for i := range Steps {
			sums[name] += h.allowed[i] + h.denied[i] + h.deniedByOther[i]
		}
	}
	names := slices.SortedFunc(maps.Keys(r.limits), func(a, b string) int {
		return cmp.Or(cmp.Compare(sums[b], sums[a]), cmp.Compare(a, b))
	})
	for _, name := range names[:min(len(names), mostLimits)] {
		h := r.limits[name]
		report.Limits = append(report.Limits, r.show(name, h))
	}
	report.Quiet = len(names) - len(report.Limits)
	return report
}

// slot returns the index of a step in the ring buffers: step 0 is the current one, -1 the one before. The caller holds the lock.
func (r *Recorder) slot(step int) int { return (r.step + step + Steps) % Steps }

func (r *Recorder) show(name string, h *history) Limit {
	l := Limit{Name: name, Allowed: r.inOrder(&h.allowed), Denied: r.inOrder(&h.denied), Degraded: r.inOrder(&h.degraded)}
	if h.shadowed != [Steps]float64{} {
		l.ShadowDenied = r.inOrder(&h.shadowed)
	}
	if h.deniedByOther != [Steps]float64{} {
		l.DeniedByOther = r.inOrder(&h.deniedByOther)
	}
	return l
}

func (r *Recorder) inOrder(ring *[Steps]float64) []int {
	all := make([]int, Steps)
	for i := range all {
		all[i] = int(ring[r.slot(i+1)]) // in a ring buffer, the oldest step follows the current one
	}
	return all
}

// record reads the metrics, adds each counter's increase to the history, and only then advances to the current step.
// Each step begins with a call, so the increase happened in the step of the previous call. The caller holds the lock, so
// that nobody adds an older reading after a newer one.
func (r *Recorder) record() {
	// Ignore the error: Gather still returns all metrics that it could read.
	begin := r.now()
	families, _ := r.metrics.Gather()
	r.read = r.now()
	r.cost = r.read.Sub(begin)
	r.latest = Report{}
	// Start with an empty map, so that the counters of deleted limits, which no longer appear in the metrics, are dropped.
	r.before, r.totals = r.totals, make(map[series]float64, len(r.totals))
	for _, f := range families {
		read := readers[f.GetName()]
		if read == nil {
			continue
		}
		for _, m := range f.GetMetric() {
			read(r, m)
		}
	}
	r.advance(int(r.now().Sub(r.begin) / Step))
	var kinds []string
	for kind, faulty := range r.refused {
		if faulty {
			kinds = append(kinds, kind)
		}
	}
	slices.Sort(kinds)
	r.refusedNow.Store(&kinds)
}

// RefusedFiles returns a key of Report.Troubles, such as FileRefused, for each configuration file whose latest change
// was rejected. It never waits for the metrics to be read, so the result may be one Step old.
func (r *Recorder) RefusedFiles() []string {
	if kinds := r.refusedNow.Load(); kinds != nil {
		return slices.Clone(*kinds)
	}
	return nil
}

// advance moves on to the given step, and clears the entries of the ring buffers that it reuses. It drops the history of
// each limit whose counts are then all zero.
func (r *Recorder) advance(to int) {
	for range min(to-r.step, Steps) {
		r.step++
		now := r.slot(0)
		r.latency[now], r.cores[now] = nil, 0
		r.total.clear(now)
		for _, counts := range r.troubles {
			counts[now] = 0
		}
		for _, h := range r.limits {
			h.clear(now)
		}
	}
	r.step = to // after a jump of more than Steps, the loop has cleared everything
	maps.DeleteFunc(r.limits, func(_ string, h *history) bool { return *h == history{} })
}

// added returns by how much a counter has grown since it was read last. A counter that is lower than before
// belongs to a limit that was deleted and made anew.
func (r *Recorder) added(s series, total float64) float64 {
	before := r.before[s]
	r.totals[s] = total
	if total < before {
		return total
	}
	return total - before
}

// count adds the growth of a counter to the history of its limit and to that of all limits.
func (r *Recorder) count(m *dto.Metric, kind string, of func(*history) *[Steps]float64) {
	limit := label(m, "limit")
	n := r.added(series{"checks", limit, kind, 0}, m.GetCounter().GetValue())
	if n == 0 {
		return
	}
	of(r.historyOf(limit))[r.slot(0)] += n
	of(&r.total)[r.slot(0)] += n
}

func (r *Recorder) historyOf(limit string) *history {
	h := r.limits[limit]
	if h == nil {
		h = &history{}
		r.limits[limit] = h
	}
	return h
}

// trouble adds the increase of the counter m to the count of one kind of problem, a key of Report.Troubles. If several
// counters feed the same kind, the argument `of` tells them apart.
func (r *Recorder) trouble(kind, of string, m *dto.Metric) {
	n := r.added(series{"trouble", of, kind, 0}, m.GetCounter().GetValue())
	if n == 0 {
		return
	}
	if r.troubles[kind] == nil {
		r.troubles[kind] = &[Steps]float64{}
	}
	r.troubles[kind][r.slot(0)] += n
}

// refusal records from the gauge m whether the node has rejected a configuration file. The label "flag" says which file.
func (r *Recorder) refusal(m *dto.Metric) {
	flag := label(m, "flag")
	kind := cmp.Or(map[string]string{"limits": FileRefused, "envoy-config": EnvoyRefused}[flag], FlagRefused+flag)
	r.refused[kind] = m.GetGauge().GetValue() > 0
}

// recentTroubles counts the problems of the last five minutes by kind. The window is short, so that a problem disappears
// from reports soon after it is fixed. The caller holds the lock.
func (r *Recorder) recentTroubles() map[string]int {
	all := map[string]int{}
	for kind, counts := range r.troubles {
		for age := range int(5 * time.Minute / Step) {
			if n := int(counts[r.slot(-age)]); n > 0 {
				all[kind] += n
			}
		}
	}
	for kind, faulty := range r.refused {
		if faulty {
			all[kind] = 1
		}
	}
	return all
}

// readers maps the name of each metric that a report needs to the function that records its value.
var readers = map[string]func(r *Recorder, m *dto.Metric){
	// tokenring_checks_total counts a multi-limit check once, and tokenring_limit_checks_total once for each limit.
	"tokenring_checks_total": func(r *Recorder, m *dto.Metric) {
		limit, result := label(m, "limit"), label(m, "result")
		if counts := r.total.of(result); counts != nil {
			counts[r.slot(0)] += r.added(series{"checks", limit, result, 0}, m.GetCounter().GetValue())
		} else if limit == node.UnknownLimit {
			r.trouble(UnknownLimit, "", m)
		}
	},
	"tokenring_limit_checks_total": func(r *Recorder, m *dto.Metric) {
		limit, result := label(m, "limit"), label(m, "result")
		if r.total.of(result) == nil {
			return
		}
		if n := r.added(series{"limit checks", limit, result, 0}, m.GetCounter().GetValue()); n > 0 {
			r.historyOf(limit).of(result)[r.slot(0)] += n
		}
	},
	"tokenring_identify_ignored_total": func(r *Recorder, m *dto.Metric) { r.trouble(IgnoredIdentify+label(m, "limit"), "", m) },
	"tokenring_unknown_plan_total":     func(r *Recorder, m *dto.Metric) { r.trouble(UnknownPlan+label(m, "limit"), "", m) },
	"tokenring_degraded_total": func(r *Recorder, m *dto.Metric) {
		r.count(m, "degraded by "+label(m, "policy"), func(h *history) *[Steps]float64 { return &h.degraded })
	},
	"tokenring_shadow_denied_total": func(r *Recorder, m *dto.Metric) {
		r.count(m, "shadow denied", func(h *history) *[Steps]float64 { return &h.shadowed })
	},
	"tokenring_check_duration_seconds": func(r *Recorder, m *dto.Metric) {
		path, h := label(m, "path"), m.GetHistogram()
		at := &r.latency[r.slot(0)]
		if *at == nil {
			*at = make([]int, len(node.DurationBounds)+1)
		}
		lower := 0.0
		for i := range *at {
			total := float64(h.GetSampleCount())
			if i < len(h.GetBucket()) {
				total = float64(h.GetBucket()[i].GetCumulativeCount())
			}
			(*at)[i] += int(r.added(series{"latency", path, "", i}, total-lower))
			lower = total
		}
	},
	"tokenring_evictions_total": func(r *Recorder, m *dto.Metric) {
		if label(m, "kind") == "lossy" {
			r.trouble(Dropped, "", m)
		}
	},
	"tokenring_evicted_usage_total":     func(r *Recorder, m *dto.Metric) { r.trouble(Lost+label(m, "limit"), "", m) },
	"tokenring_capacity_ratio":          func(r *Recorder, m *dto.Metric) { r.latest.Load = max(r.latest.Load, m.GetGauge().GetValue()) },
	"tokenring_failover_capacity_ratio": func(r *Recorder, m *dto.Metric) { r.latest.FailoverLoad = m.GetGauge().GetValue() },
	"tokenring_incomplete_replicas":     func(r *Recorder, m *dto.Metric) { r.latest.Incomplete = int(m.GetGauge().GetValue()) },
	"tokenring_connections_refused_total": func(r *Recorder, m *dto.Metric) {
		if of := label(m, "of"); of != "operators" && of != "metrics" {
			r.trouble(Refused, of, m)
		}
	},
	"tokenring_envoy_errors_total": func(r *Recorder, m *dto.Metric) {
		if label(m, "reason") == "refused" {
			r.trouble(EnvoyCalls, "", m)
		}
	},
	"tokenring_unidentified_total": func(r *Recorder, m *dto.Metric) { r.trouble(Unidentified, "", m) },
	"tokenring_data_errors_total":  func(r *Recorder, m *dto.Metric) { r.trouble(NotKept, "", m) },
	"tokenring_file_refused":       (*Recorder).refusal,
	"process_cpu_seconds_total": func(r *Recorder, m *dto.Metric) {
		cpu := series{metric: "cpu"}
		n := r.added(cpu, m.GetCounter().GetValue())
		if _, ok := r.before[cpu]; ok { // skip the first reading, which has all CPU time since the process started
			r.cores[r.slot(0)] += n
		}
	},
	"tokenring_partitions": func(r *Recorder, m *dto.Metric) {
		if label(m, "state") == "holding" {
			r.latest.Partitions = int(m.GetGauge().GetValue())
		}
	},
	"tokenring_partitions_without_zone_copy": func(r *Recorder, m *dto.Metric) {
		r.latest.WithoutZoneCopy = int(m.GetGauge().GetValue())
	},
	"tokenring_build_info":                  func(r *Recorder, m *dto.Metric) { r.latest.Version = label(m, "version") },
	"tokenring_partitions_replicated":       func(r *Recorder, m *dto.Metric) { r.latest.Copied = int(m.GetGauge().GetValue()) },
	"tokenring_replication_lag_max_seconds": func(r *Recorder, m *dto.Metric) { r.latest.Lag = m.GetGauge().GetValue() },
	"tokenring_members_over_tcp":            func(r *Recorder, m *dto.Metric) { r.latest.OverTCP = int(m.GetGauge().GetValue()) },
	"tokenring_keys":                        func(r *Recorder, m *dto.Metric) { r.latest.Keys = int(m.GetGauge().GetValue()) },
	"tokenring_copies":                      func(r *Recorder, m *dto.Metric) { r.latest.Copies = int(m.GetGauge().GetValue()) },
	"process_resident_memory_bytes":         func(r *Recorder, m *dto.Metric) { r.latest.Memory = int64(m.GetGauge().GetValue()) },
}

func label(m *dto.Metric, name string) string {
	for _, l := range m.GetLabel() {
		if l.GetName() == name {
			return l.GetValue()
		}
	}
	return ""
}
