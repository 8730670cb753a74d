// Package loadgen sends checks to a rate limiter, and measures how many it answers and how long that takes.
// tokenring bench and the performance tests use it.
//
//	callers, each on its own:  keys ─> Asker.Ask ─> Tally, latency
//	closed loop:               again at once, until the time is up
//	open loop:                 schedule ── start time ──> the next free caller
//
// In a closed loop, a caller asks again when it has its answer. So the measured rate is the highest for this number of
// callers. Its latencies hide stalls, because a caller that waits sends nothing (coordinated omission).
//
// An open loop offers Config.Rate, and times each call from its scheduled start, including any wait for a free caller.
// A stall then counts for every call that was due meanwhile, as it would for the clients of a gateway.
//
// To disturb the measurement little, a caller reads the clock once for each call, and writes no memory that others read.
// Result.CPU says how much CPU time the load generator has used itself.
//
// Stability: this package is a building block of Tokenring. Its exported names keep working, but most programs should start with
// [github.com/tokenring/tokenring/transport/client] to call a cluster, or [github.com/tokenring/tokenring/transport/embedded] to run a node.
package loadgen

import (
	"cmp"
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"
)

// An Asker takes one token for each key, and adds the answers to the tally. Each caller has an Asker of its
// own.
type Asker interface {
	Ask(ctx context.Context, keys []string, t *Tally) error
}

// A Tally counts checks by their answer.
type Tally struct {
	Allowed  int64 `json:"allowed"`
	Denied   int64 `json:"denied"`
	Degraded int64 `json:"degraded"` // allowed and denied checks that a failure policy has answered
	Errors   int64 `json:"errors"`
}

// Count counts one answer.
func (t *Tally) Count(allowed, degraded bool) {
	if allowed {
		t.Allowed++
	} else {
		t.Denied++
	}
	if degraded {
		t.Degraded++
	}
}

func (t *Tally) add(other Tally) {
	t.Allowed += other.Allowed
	t.Denied += other.Denied
	t.Degraded += other.Degraded
	t.Errors += other.Errors
}

// Config describes the load. Zero values stand for the defaults.
type Config struct {
	Callers  int           // callers that ask at the same time; by default 64
	Batch    int           // checks in a call; by default 1
	Warmup   time.Duration // time before the measurement
	Duration time.Duration // time of the measurement; by default 10 s
	Keys     Keys
	// Rate is how many checks per second an open loop offers, up to MaxRate. Callers is then the most calls in flight.
	// With 0, the loop is closed.
	Rate float64
	// Open returns the Asker of a caller, which is given by its number.
	Open func(caller int) (Asker, error)
	// Measured is called with true when the measurement begins, and with false when it has ended.
	Measured func(begin bool)
	// Observe gets each measured call of an open loop, from the goroutine of its caller. It may be nil.
	Observe func(Call)

	newAlarm func(context.Context) (alarm, error) // tests with a simulated clock replace it
}

// A Call is one call of an open loop.
type Call struct {
	Due  time.Time     // its scheduled start
	Took time.Duration // latency, measured from Due
	Tally
}

// MaxRate is the highest rate of an open loop, in checks per second.
const MaxRate = 100_000_000

func (c Config) withDefaults() Config {
	c.Callers = cmp.Or(c.Callers, 64)
	c.Batch = cmp.Or(c.Batch, 1)
	c.Duration = cmp.Or(c.Duration, 10*time.Second)
	if c.Measured == nil {
		c.Measured = func(bool) {}
	}
	if c.newAlarm == nil {
		c.newAlarm = newPreciseAlarm
	}
	return c
}

// Result is what was measured.
type Result struct {
	Tally
	Calls    int64         // calls that ended during the measurement; in an open loop, that were due during it
	Duration time.Duration // of the measurement; in an open loop, until its last call has ended
	CPU      time.Duration // CPU time that this process has used during the measurement
	Err      error         // the first error, if there were any

	// Missed counts the scheduled checks of an open loop that were still unsent 5 s after the measurement ended. Their
	// latency is recorded as the time from their scheduled start until then.
	Missed int64

	latency, lag *hdrhistogram.Histogram // of calls, in nanoseconds
}

// Rate returns how many checks were answered per second.
func (r *Result) Rate() float64 { return float64(r.Allowed+r.Denied) / r.Duration.Seconds() }

// CPUShare returns how many cores this process kept busy.
func (r *Result) CPUShare() float64 { return r.CPU.Seconds() / r.Duration.Seconds() }

// Latency returns the time within which the given percentage of calls had their answer.
func (r *Result) Latency(percent float64) time.Duration {
	return time.Duration(r.latency.ValueAtPercentile(percent))
}

// Lag returns the part of Latency that passed before a call of an open loop was sent. It grows if all callers are busy, or
// if the load generator lacks CPU time.
func (r *Result) Lag(percent float64) time.Duration {
	return time.Duration(r.lag.ValueAtPercentile(percent))
}

// answerTimeout is how long an answer may take before it counts as an error.
const answerTimeout = 5 * time.Second

// maxLatency is the longest latency that is recorded, in nanoseconds. A longer one counts as maxLatency.
const maxLatency = int64(time.Minute)

// newHistogram returns a histogram of latencies from a microsecond on, with two significant digits.
func newHistogram() *hdrhistogram.Histogram {
	return hdrhistogram.New(int64(time.Microsecond), maxLatency, 2)
}

// record adds some calls with the same latency to a histogram.
func record(h *hdrhistogram.Histogram, took time.Duration, calls int64) {
	_ = h.RecordValues(min(max(int64(took), 0), maxLatency), calls) // fails only for a value out of range
}

// errorPause is how long a caller in a closed loop waits after an error, because errors that come fast would be a load of
// their own.
const errorPause = 10 * time.Millisecond

// Run sends checks until the time is up or ctx ends.
func Run(ctx context.Context, c Config) (*Result, error) {
	c = c.withDefaults()
	if !(c.Rate >= 0 && c.Rate <= MaxRate) {
		return nil, fmt.Errorf("rate %v is out of range: expected 0 to %d checks per second", c.Rate, MaxRate)
	}
	callers := make([]*caller, c.Callers)
	for i := range callers {
		asker, err := c.Open(i)
		if err != nil {
			return nil, fmt.Errorf("open caller: %w", err)
		}
		callers[i] = &caller{asker: asker, next: c.Keys.draw(uint64(i)), keys: make([]string, c.Batch), latency: newHistogram()}
	}
	begin := time.Now().Add(c.Warmup)
	end := begin.Add(c.Duration)
	load, stop := context.WithCancel(ctx) // not WithDeadline: gRPC would send the deadline along with every call
	defer stop()
	r := &Result{Duration: c.Duration, latency: newHistogram(), lag: newHistogram()}
	var wait func()
	var err error
	if c.Rate > 0 {
		var running sync.WaitGroup
		running.Go(func() { err = openLoop(load, c, callers, begin, r) })
		wait = running.Wait
	} else {
		stopped := runAll(callers, func(k *caller) { k.repeat(load, begin, end) })
		wait = func() { stop(); stopped() }
	}
	waitUntil(ctx, begin)
	before := cpuTime()
	c.Measured(true)
	waitUntil(ctx, end)
	if c.Rate > 0 {
		wait() // the last calls of an open loop belong to the measurement
	}
	r.CPU = cpuTime() - before
	c.Measured(false)
	wait()
	if stopped := cmp.Or(context.Cause(ctx), err); stopped != nil {
		return nil, fmt.Errorf("stopped before the end: %w", stopped)
	}
	for _, k := range callers {
		r.add(k.tally)
		r.Calls += k.calls
		r.latency.Merge(k.latency)
		r.Err = cmp.Or(r.Err, k.err)
	}
	return r, nil
}

// runAll runs each caller in a goroutine, and returns a function that waits for them.
func runAll(callers []*caller, run func(*caller)) (wait func()) {
	var running sync.WaitGroup
	for _, k := range callers {
		running.Go(func() { run(k) })
	}
	return running.Wait
}

func waitUntil(ctx context.Context, at time.Time) {
	t := time.NewTimer(time.Until(at))
	defer t.Stop()
	select {
	case <-t.C:
	case <-ctx.Done():
	}
}

type caller struct {
	asker   Asker
	next    func() string
	keys    []string
	tally   Tally
	calls   int64
	latency *hdrhistogram.Histogram
	err     error
}

// ask makes one call with the next keys.
func (k *caller) ask(ctx context.Context) (t Tally, err error) {
	for i := range k.keys {
		k.keys[i] = k.next()
	}
	err = k.asker.Ask(ctx, k.keys, &t)
	return t, err
}

func noAnswer(took time.Duration) error {
	return fmt.Errorf("no answer for %v", took.Round(time.Millisecond))
}

// repeat is the closed loop of one caller.
func (k *caller) repeat(ctx context.Context, begin, end time.Time) {
	// Each caller has its own context, as requests have in a server. A shared one would cause lock contention.
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	for last := time.Now(); ctx.Err() == nil; {
		t, err := k.ask(ctx)
		now := time.Now()
		took := now.Sub(last)
		switch {
		case now.Before(begin):
		case now.Before(end):
			k.record(&t, took, err)
		case took < answerTimeout:
			return // the call was still running when the time was up
		default:
			k.record(&t, took, noAnswer(took))
			return
		}
		last = now
		if err != nil {
			waitUntil(ctx, now.Add(errorPause))
			last = time.Now()
		}
	}
}

func (k *caller) record(t *Tally, took time.Duration, err error) {
	if err != nil {
		t.Errors = int64(len(k.keys)) - t.Allowed - t.Denied
		k.err = cmp.Or(k.err, err)
	}
	k.tally.add(*t)
	k.calls++
	record(k.latency, took, 1)
}
