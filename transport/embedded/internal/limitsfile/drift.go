package limitsfile

import (
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tokenring/tokenring/node/members"
	"github.com/tokenring/tokenring/transport/internal/checkup"
)

// gracePeriod is how long the limits files of two nodes may differ without a warning. A new file needs time to reach
// all nodes, for example as a Kubernetes ConfigMap.
const gracePeriod = time.Minute

// A DriftDetector reports the members whose limits file has differed from this node's for more than a minute.
type DriftDetector struct {
	log          *slog.Logger
	differsSince map[uint64]time.Time     // by the member's incarnation; needs no lock, since only Compare uses it
	drifted      atomic.Pointer[[]string] // the ids of the members whose grace period has passed
}

// NewDriftDetector returns a DriftDetector and registers its metric.
func NewDriftDetector(r prometheus.Registerer, log *slog.Logger) *DriftDetector {
	d := &DriftDetector{log: log}
	d.drifted.Store(new([]string))
	r.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "tokenring_limits_file_differs", Help: "Members whose limits file has differed from this node's for more than a minute.",
	}, func() float64 { return float64(len(d.Drifted())) }))
	return d
}

// Drifted returns the ids of the members whose limits file has differed for more than a minute. It may be called
// concurrently with Compare.
func (d *DriftDetector) Drifted() []string { return *d.drifted.Load() }

// Compare checks the file digests that the members have announced through gossip. It logs when more members have
// drifted, and when none is left. Call it every few seconds, from one goroutine.
func (d *DriftDetector) Compare(v members.View, now time.Time) {
	var ids []string
	differsSince := map[uint64]time.Time{}
	own := v.Self().LimitsFile
	for _, m := range v {
		bothKnown := m.LimitsFile != 0 && own != 0
		if m.State == members.Dead || !bothKnown || m.LimitsFile == own {
			continue
		}
		since := d.differsSince[m.Boot]
		if since.IsZero() {
			since = now
		}
		differsSince[m.Boot] = since
		if now.Sub(since) >= gracePeriod {
			ids = append(ids, m.ID)
		}
	}
	switch before := len(d.Drifted()); {
	case len(ids) > before:
		checkup.OfDrift("this node", ids).Log(d.log)
	case len(ids) == 0 && before > 0:
		d.log.Info("all nodes have the same limits file again")
	}
	d.differsSince = differsSince
	d.drifted.Store(&ids)
}
