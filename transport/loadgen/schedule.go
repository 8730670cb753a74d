package loadgen

import (
	"context"
	"fmt"
	"math"
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"
)

// tick is the resolution of a schedule. Calls that fall into one tick start together, since waking up for each call would
// take the CPU time that the servers need.
const tick = 100 * time.Microsecond

// An alarm wakes one goroutine at a given time.
type alarm interface {
	// sleepUntil returns at that time, or when the context of the alarm has ended.
	sleepUntil(time.Time) error
	Close() error
}

// A runtimeAlarm uses Go's timers, which are up to a millisecond late in a process that is otherwise idle.
type runtimeAlarm struct{ ctx context.Context }

// newRuntimeAlarm is for systems without a better one, and for tests with a simulated clock.
func newRuntimeAlarm(ctx context.Context) (alarm, error) { return runtimeAlarm{ctx}, nil }

func (a runtimeAlarm) sleepUntil(at time.Time) error {
	waitUntil(a.ctx, at)
	return nil
}

func (runtimeAlarm) Close() error { return nil }

// A schedule has the start times of the calls of an open loop. They are fixed in advance, so a slow response delays no
// later call without that delay being measured.
type schedule struct {
	perSecond         float64   // calls that start per second
	first, begin, end time.Time // start of the warm-up, and start and end of the measurement

	lag     *hdrhistogram.Histogram // from the scheduled start of a call until a caller had it
	overdue *hdrhistogram.Histogram // how long each call that was never started had been due
}

// at returns the scheduled start of a call.
func (s *schedule) at(call int64) time.Time {
	return s.first.Add(time.Duration(math.Round(float64(call) / s.perSecond * 1e9)).Truncate(tick))
}

// callsBefore returns how many calls are scheduled before a time.
func (s *schedule) callsBefore(t time.Time) int64 {
	return int64(math.Ceil(float64(t.Sub(s.first)) * s.perSecond / 1e9))
}

// run passes the start time of each call to a free caller when the call is due. It gives up when ctx ends.
func (s *schedule) run(ctx context.Context, wake alarm, due chan<- time.Time) error {
	defer close(due)
	measured, all := s.callsBefore(s.begin), s.callsBefore(s.end)
	for call := int64(0); call < all; call++ {
		if call < measured && time.Now().After(s.begin) {
			call = measured - 1 // skip the overdue warm-up calls, which would take time from the measurement
			continue
		}
		at := s.at(call)
		if time.Until(at) > 0 {
			if err := wake.sleepUntil(at); err != nil && ctx.Err() == nil {
				return fmt.Errorf("wait for the next call: %w", err)
			}
		}
		if !offer(ctx, due, at) {
			s.giveUp(call)
			break
		}
		if !at.Before(s.begin) {
			record(s.lag, time.Since(at), 1)
		}
	}
	return nil
}

// offer waits until a caller takes a start time, and returns false if ctx has ended first.
func offer(ctx context.Context, due chan<- time.Time, at time.Time) bool {
	if ctx.Err() != nil {
		return false
	}
	select {
	case due <- at:
		return true
	case <-ctx.Done():
		return false
	}
}

// giveUp records the calls from this one on as overdue. There may be billions, so it takes them in groups.
func (s *schedule) giveUp(call int64) {
	now, all := time.Now(), s.callsBefore(s.end)
	call = max(call, s.callsBefore(s.begin))
	for step := max(1, (all-call)/10_000); call < all; call += step {
		record(s.overdue, now.Sub(s.at(call)), min(step, all-call))
	}
}

// catchUp is how long after the end of the measurement its calls may still start or be answered.
const catchUp = answerTimeout

// openLoop runs the callers on a schedule, and returns when each call is answered or the time to catch up is over.
func openLoop(ctx context.Context, c Config, callers []*caller, begin time.Time, r *Result) error {
	s := &schedule{
		perSecond: c.Rate / float64(c.Batch), first: begin.Add(-c.Warmup), begin: begin, end: begin.Add(c.Duration),
		lag: r.lag, overdue: newHistogram(),
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer time.AfterFunc(time.Until(s.end.Add(catchUp)), cancel).Stop()
	wake, err := c.newAlarm(ctx)
	if err != nil {
		return err
	}
	defer wake.Close()
	due := make(chan time.Time)
	wait := runAll(callers, func(k *caller) { k.follow(ctx, due, begin, c.Observe) })
	err = s.run(ctx, wake, due)
	wait()
	r.Duration = max(r.Duration, time.Since(begin))
	r.Missed = s.overdue.TotalCount() * int64(c.Batch)
	r.latency.Merge(s.overdue)
	r.lag.Merge(s.overdue)
	return err
}

// follow makes a call for each start time that it receives. Those before begin belong to the warm-up.
func (k *caller) follow(ctx context.Context, due <-chan time.Time, begin time.Time, observe func(Call)) {
	ctx, cancel := context.WithCancel(ctx) // see caller.repeat
	defer cancel()
	for at := range due {
		t, err := k.ask(ctx)
		took := time.Since(at)
		if err != nil && ctx.Err() != nil {
			err = noAnswer(took)
		}
		if at.Before(begin) {
			continue
		}
		k.record(&t, took, err)
		if observe != nil {
			observe(Call{at, took, t})
		}
	}
}
