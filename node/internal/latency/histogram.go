package latency

import (
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// A Histogram is a Prometheus histogram of durations that needs half the atomic operations of the library's. In return, a
// scrape may see an observation in the sum and not yet in the counts, or the reverse.
type Histogram struct {
	desc    *prometheus.Desc
	labels  []string
	created time.Time
	bounds  []time.Duration
	counts  []atomic.Uint64 // one for each bound, and one for longer durations
	nanos   atomic.Int64    // the sum since the last Collect, which empties it so that it does not overflow

	mu      sync.Mutex // guards seconds
	seconds float64    // the sum up to the last Collect
}

// NewHistogram returns a histogram with these ascending upper bounds, in seconds, and these values of labels.
func NewHistogram(desc *prometheus.Desc, bounds []float64, labels ...string) *Histogram {
	h := &Histogram{desc: desc, labels: labels, created: time.Now(), counts: make([]atomic.Uint64, len(bounds)+1)}
	for _, seconds := range bounds {
		h.bounds = append(h.bounds, time.Duration(math.Round(seconds*float64(time.Second))))
	}
	return h
}

// Observe counts a duration.
func (h *Histogram) Observe(d time.Duration) {
	i := 0
	for i < len(h.bounds) && d > h.bounds[i] {
		i++
	}
	h.counts[i].Add(1)
	h.nanos.Add(int64(d))
}

// Histograms are the series of one metric.
type Histograms []*Histogram

// Describe implements [prometheus.Collector].
func (all Histograms) Describe(to chan<- *prometheus.Desc) { to <- all[0].desc }

// Collect implements [prometheus.Collector].
func (all Histograms) Collect(to chan<- prometheus.Metric) {
	for _, h := range all {
		to <- h.metric()
	}
}

func (h *Histogram) metric() prometheus.Metric {
	var count uint64
	cumulative := make(map[float64]uint64, len(h.bounds))
	for i, bound := range h.bounds {
		count += h.counts[i].Load()
		cumulative[bound.Seconds()] = count
	}
	count += h.counts[len(h.bounds)].Load()
	return prometheus.MustNewConstHistogramWithCreatedTimestamp(h.desc, count, h.sum(), cumulative, h.created, h.labels...)
}

func (h *Histogram) sum() (seconds float64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.seconds += time.Duration(h.nanos.Swap(0)).Seconds()
	return h.seconds
}
