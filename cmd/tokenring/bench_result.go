package main

import (
	"encoding/json"
	"fmt"
	"io"
	"math"
	"time"

	"github.com/tokenring/tokenring/transport/loadgen"
)

// A benchResult is the result in JSON.
type benchResult struct {
	Protocol string  `json:"protocol"`
	Callers  int     `json:"callers"`
	Batch    int     `json:"batch"`
	Spread   string  `json:"spread"`
	Seconds  float64 `json:"seconds"`
	Rate     float64 `json:"checks_per_second"`
	loadgen.Tally
	Latency latencies      `json:"latency_ms"` // per request, which may have several checks
	CPU     float64        `json:"cpu"`        // how many cores this program kept busy
	Offered *benchSchedule `json:"offered,omitempty"`
}

// A benchSchedule says how closely a run with --rate has kept to its schedule.
type benchSchedule struct {
	Rate   float64   `json:"checks_per_second"`
	Missed int64     `json:"missed"`
	Lag    latencies `json:"lag_ms"`
}

type latencies struct {
	P50  float64 `json:"p50"`
	P90  float64 `json:"p90"`
	P99  float64 `json:"p99"`
	P999 float64 `json:"p99_9"`
	Max  float64 `json:"max"`
}

func latenciesOf(percentile func(float64) time.Duration) latencies {
	ms := func(percent float64) float64 { return math.Round(float64(percentile(percent))/1e3) / 1e3 }
	return latencies{ms(50), ms(90), ms(99), ms(99.9), ms(100)}
}

func (l latencies) String() string {
	return fmt.Sprintf("p50 %v  p90 %v  p99 %v  p99.9 %v  max %v ms", l.P50, l.P90, l.P99, l.P999, l.Max)
}

func (b *bench) print(w io.Writer, r *loadgen.Result) error {
	all := benchResult{
		Protocol: b.protocol, Callers: b.callers, Batch: b.batch, Spread: b.spread, Seconds: r.Duration.Seconds(),
		Rate: math.Round(r.Rate()), Tally: r.Tally, CPU: math.Round(r.CPUShare()*100) / 100, Latency: latenciesOf(r.Latency),
	}
	offered := ""
	if b.rate > 0 {
		all.Offered = &benchSchedule{Rate: float64(b.rate), Missed: r.Missed, Lag: latenciesOf(r.Lag)}
		offered = fmt.Sprintf("lag      %v\noffered  %.9g checks/s, %d missed\n", all.Offered.Lag, b.rate, r.Missed)
	}
	if b.format == formatJSON {
		return json.NewEncoder(w).Encode(all)
	}
	_, err := fmt.Fprintf(w, `rate     %.0f checks/s, %d callers, batches of %d, %s keys, over %s for %v
latency  %v
%sresults  %d allowed, %d denied, including %d degraded; %d errors
cpu      %.2f cores used by the load generator
`, all.Rate, b.callers, b.batch, b.spread, b.protocol, max(b.duration, r.Duration.Truncate(10*time.Millisecond)), all.Latency, offered,
		r.Allowed, r.Denied, r.Degraded, r.Errors, all.CPU)
	return err
}
