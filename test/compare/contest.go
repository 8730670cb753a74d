package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/tokenring/tokenring/transport/loadgen"
)

// A contestant is asked in turn with others.
type contestant struct {
	name   string
	system *system // whose CPU time is counted; nil counts none
	open   func(caller int) (loadgen.Asker, error)
	keys   loadgen.Keys
}

// A contest asks all contestants in the same way, one after another, for some rounds.
type contest struct {
	name     string
	callers  int
	batch    int
	of       []contestant
	rounds   int
	duration time.Duration
	offered  float64 // checks a second of an open loop; 0 for a closed one
	denied   bool    // the limit is one that denies, and not one that is never used up
}

// A sample is one contestant's round.
type sample struct {
	rate    float64       // checks a second
	p50     time.Duration // of a call
	p90     time.Duration
	p99     time.Duration
	p999    time.Duration
	cpu     time.Duration // of the servers, for one check
	loadCPU float64       // cores that the load generator kept busy
	// messages are the TCP data segments for one check, on the whole machine. So they include those of the load generator.
	messages float64
}

// samples are by contestant, by round.
type samples map[string][]sample

func (c *contest) run(ctx context.Context) (samples, error) {
	all := samples{}
	for round := range c.rounds {
		// The first of a round is another one each time.
		for i := range c.of {
			k := &c.of[(i+round)%len(c.of)]
			s, err := c.ask(ctx, k)
			if err != nil {
				return nil, fmt.Errorf("%s, %s: %w", c.name, k.name, err)
			}
			all[k.name] = append(all[k.name], s)
			fmt.Fprintf(os.Stderr, "%-28s %-22s %9.0f checks/s  p50 %8v  p99 %8v  %6.2f µs CPU  load %.2f cores\n",
				c.name, k.name, s.rate, s.p50, s.p99, float64(s.cpu)/1e3, s.loadCPU)
		}
	}
	return all, nil
}

var (
	errDenied  = errors.New("want all allowed: the limit was meant never to be used up")
	errAllowed = errors.New("want all denied: the limit was meant to be used up")
)

func (c *contest) ask(ctx context.Context, k *contestant) (sample, error) {
	used, sent := time.Duration(0), int64(0)
	r, err := loadgen.Run(ctx, loadgen.Config{
		Rate: c.offered, Callers: c.callers, Batch: c.batch, Warmup: c.duration / 4, Duration: c.duration, Keys: k.keys, Open: k.open,
		Measured: func(begin bool) {
			switch {
			case k.system == nil:
			case begin:
				used, sent = -k.system.cpu(), -segmentsSent()
			default:
				used, sent = used+k.system.cpu(), sent+segmentsSent()
			}
		},
	})
	if err != nil {
		return sample{}, err
	}
	checks := r.Allowed + r.Denied
	unwanted, want := r.Denied, errDenied
	if c.denied { // a token may come back meanwhile
		unwanted, want = max(0, r.Allowed-2), errAllowed
	}
	if r.Err != nil || unwanted > 0 || r.Degraded > 0 || checks == 0 {
		return sample{}, fmt.Errorf("%+v: %w", r.Tally, cmp.Or(r.Err, want))
	}
	return sample{
		r.Rate(), r.Latency(50), r.Latency(90), r.Latency(99), r.Latency(99.9), used / time.Duration(checks), r.CPUShare(),
		float64(sent) / float64(checks),
	}, nil
}

// ratio is the median over the rounds of what one contestant has to what another has.
func (s samples) ratio(of, to string, what func(sample) float64) float64 {
	var ratios []float64
	for i := range s[of] {
		ratios = append(ratios, what(s[of][i])/what(s[to][i]))
	}
	return median(ratios)
}

// median is that of the rounds of one contestant.
func (s samples) median(of string, what func(sample) float64) float64 {
	var values []float64
	for _, round := range s[of] {
		values = append(values, what(round))
	}
	return median(values)
}

func median(values []float64) float64 {
	slices.Sort(values)
	n := len(values)
	if n == 0 {
		return 0
	}
	return (values[(n-1)/2] + values[n/2]) / 2
}

func rate(s sample) float64 { return s.rate }
func p50(s sample) float64  { return float64(s.p50) }
func p90(s sample) float64  { return float64(s.p90) }
func p99(s sample) float64  { return float64(s.p99) }
func p999(s sample) float64 { return float64(s.p999) }
func cpu(s sample) float64  { return float64(s.cpu) }

func messages(s sample) float64 { return s.messages }
