package node

import (
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"
)

// besideCounts counts the results of a limit in checks that tokenring_checks_total counts under another limit.
type besideCounts struct{ allowed, denied, deniedByOther, failed atomic.Uint64 }

// countBeside counts a part of a joint check that is not the decisive one. Allowed is the verdict of the whole check, and
// undone says that it has taken nothing.
func (l *countedLimits) countBeside(a *Answer, allowed, undone bool) {
	of := l.counts[a.Limit]
	l.countUnknownPlan(a)
	switch {
	case a.Err != nil:
		of.beside.failed.Add(1)
	case a.isDenial():
		of.beside.denied.Add(1)
		of.top.add(a.Key)
	case undone:
		of.beside.deniedByOther.Add(1)
	default:
		of.beside.allowed.Add(1)
		if a.isShadowDenial() && allowed {
			of.countShadowDenial(a.Key)
		}
	}
}

// limitChecks adds both counts when it is collected, so that a check of one limit increments only one counter.
type limitChecks struct {
	limits *atomic.Pointer[countedLimits]
}

var limitChecksDesc = prometheus.NewDesc("tokenring_limit_checks_total",
	"Checks by each limit that they name and by its own result (allowed, denied, denied_by_other, error).",
	[]string{"limit", "result"}, nil)

func (limitChecks) Describe(to chan<- *prometheus.Desc) { to <- limitChecksDesc }

func (c limitChecks) Collect(to chan<- prometheus.Metric) {
	for name, of := range c.limits.Load().counts {
		send := func(result string, count float64) {
			to <- prometheus.MustNewConstMetric(limitChecksDesc, prometheus.CounterValue, count, name, result)
		}
		send("allowed", valueOf(of.allowed)+float64(of.beside.allowed.Load()))
		send("denied", valueOf(of.denied)+float64(of.beside.denied.Load()))
		// Most limits never have these two, and there may be thousands of limits.
		if count := float64(of.beside.deniedByOther.Load()); count > 0 {
			send("denied_by_other", count)
		}
		if count := valueOf(of.failed) + float64(of.beside.failed.Load()); count > 0 {
			send("error", count)
		}
	}
}

func valueOf(c prometheus.Counter) float64 {
	var m dto.Metric
	_ = c.Write(&m) // cannot fail for a counter
	return m.GetCounter().GetValue()
}
