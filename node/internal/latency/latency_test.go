package latency

import (
	"math"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"
)

func TestClockTellsTheTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var c Clock
		for _, step := range []time.Duration{0, 1, wallValidFor / 2, wallValidFor / 2, time.Hour, 1} {
			time.Sleep(step)
			if got := c.Now(); !got.Equal(time.Now()) || time.Since(c.read) >= wallValidFor {
				t.Errorf("%v from a reading at %v, want %v", got, c.read, time.Now())
			}
		}
	})
}

func TestHistogramAgreesWithTheLibrary(t *testing.T) {
	collect := func(c prometheus.Collector) *dto.Histogram {
		metrics := make(chan prometheus.Metric, 1)
		c.Collect(metrics)
		var m dto.Metric
		if err := (<-metrics).Write(&m); err != nil {
			t.Fatal(err)
		}
		m.Histogram.CreatedTimestamp = nil
		m.Histogram.SampleSum = new(math.Round(m.Histogram.GetSampleSum() * 1e9))
		return m.Histogram
	}
	bounds := []float64{1e-6, 2.5e-6, 0.1, 1}
	library := prometheus.NewHistogram(prometheus.HistogramOpts{Name: "seconds", Buckets: bounds})
	h := NewHistogram(library.Desc(), bounds)
	for _, d := range []time.Duration{0, 1000, 1001, 2500, time.Second, time.Second + 1, time.Minute} {
		h.Observe(d)
		library.Observe(d.Seconds())
		if got, want := collect(Histograms{h}).String(), collect(library).String(); got != want {
			t.Errorf("after %v: %s, want %s", d, got, want)
		}
	}
}
