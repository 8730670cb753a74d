package daemon

import (
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"
)

// certificateFlags has the flag of the certificate that a node presents to "nodes" or to "clients".
var certificateFlags = map[string]string{"nodes": "peer-cert", "clients": "tls-cert"}

// reportRefusal registers a gauge that is 1 while the file that a flag names cannot be loaded. The admin page and the commands
// health and doctor rely on it, since counters of good and bad reloads do not show which came last.
func reportRefusal(r prometheus.Registerer, flag string, isRefused func() bool) {
	r.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name:        "tokenring_file_refused",
		Help:        "1 while the file that this flag names cannot be loaded. The log says why.",
		ConstLabels: prometheus.Labels{"flag": flag},
	}, func() float64 {
		if isRefused() {
			return 1
		}
		return 0
	}))
}

// reportAs exports whether the watched files are invalid, as a gauge labelled with flag. It returns w.
func (w *watcher) reportAs(flag string, r prometheus.Registerer) *watcher {
	reportRefusal(r, flag, w.refused.Load)
	return w
}

// A reloadCounter counts the reloads of limits or Envoy rules by result, and records whether the last one failed.
type reloadCounter struct {
	*prometheus.CounterVec
	refused atomic.Bool
}

func (c *reloadCounter) succeed() {
	c.refused.Store(false)
	c.WithLabelValues("success").Inc()
}

func (c *reloadCounter) fail() {
	c.refused.Store(true)
	c.WithLabelValues("error").Inc()
}
