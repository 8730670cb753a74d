package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/tokenring/tokenring/ring"
	"github.com/tokenring/tokenring/transport/loadgen"
)

// eventRate is the offered load of F24, in checks a second. It is about the rate of F23 beside Gubernator.
const eventRate = 5000

// The phases that F24 compares.
const steady, joining, killed, snapshot, betweenSnapshots = "steady state", "a join", "a kill", "a snapshot", "between snapshots"

// duringEvents is F24: latency in an open loop while three nodes with a million keys do other work.
func (r *run) duringEvents(ctx context.Context) error {
	s := samples{}
	if err := r.membershipChanges(ctx, s); err != nil {
		return err
	}
	if err := r.snapshots(ctx, s); err != nil {
		return err
	}
	for _, phase := range []string{steady, joining, killed, betweenSnapshots, snapshot} {
		r.notePercentiles("F24", fmt.Sprintf("a million keys, %d checks a second, %s", eventRate, phase), s, phase)
	}
	// Pauses of the whole machine can dominate the p99 of both phases, and then only the p90 shows the difference.
	r.atMost("F24", "p99 during a join to steady state", s.ratio(joining, steady, p99), 2)
	r.note("F24", "the same: p90", s.ratio(joining, steady, p90))
	r.atMost("F24", "p99 during a snapshot to that between snapshots", s.ratio(snapshot, betweenSnapshots, p99), 2)
	r.note("F24", "the same: p90", s.ratio(snapshot, betweenSnapshots, p90))
	r.note("F24", "p99 after a kill to steady state", s.ratio(killed, steady, p99))
	r.note("F24", "the same: p90", s.ratio(killed, steady, p90))
	return nil
}

// membershipChanges lets a fourth node join in each round, and kills it. Both phases last until all partitions have their
// owner and a replica.
func (r *run) membershipChanges(ctx context.Context, into samples) error {
	const name = "events"
	s, first := &system{}, r.lab.ports(5*(3+r.rounds))
	defer s.stop()
	for i := range 3 {
		if err := r.lab.node(ctx, s, name, first, i); err != nil {
			return err
		}
	}
	return underLoad(ctx, s, func(calls *callLog) error {
		for round := range r.rounds {
			fourth := &system{}
			defer fourth.stop()
			for _, phase := range []struct {
				name string
				do   func() error
			}{
				{steady, func() error { return pause(ctx, r.duration) }},
				{joining, func() error {
					if err := r.lab.node(ctx, fourth, name, first, 3+round); err != nil {
						return err
					}
					return awaitSettled(ctx, slices.Concat(s.admin, fourth.admin))
				}},
				{killed, func() error {
					fourth.procs[0].kill()
					fourth.procs = nil
					return awaitSettled(ctx, s.admin)
				}},
			} {
				begin := time.Now()
				if err := phase.do(); err != nil {
					return fmt.Errorf("%s: %w", phase.name, err)
				}
				during := periods{{begin, time.Now()}}
				if err := r.addPhase(ctx, into, phase.name, calls, during.contain); err != nil {
					return err
				}
			}
		}
		return nil
	})
}

// snapshots compares the checks that are due while any node writes a snapshot with the others.
func (r *run) snapshots(ctx context.Context, into samples) error {
	root, err := os.MkdirTemp("", "tokenring-compare-")
	if err != nil {
		return fmt.Errorf("make a directory for state: %w", err)
	}
	defer os.RemoveAll(root)
	const every = 6 * time.Second
	s, first := &system{}, r.lab.ports(5*3)
	defer s.stop()
	var files []string // each exists while its node writes
	for i := range 3 {
		dir := filepath.Join(root, fmt.Sprint(i))
		files = append(files, filepath.Join(dir, "buckets.unfinished"))
		if err := r.lab.node(ctx, s, "snapshots", first, i, "--data", dir, "--snapshot", every.String()); err != nil {
			return err
		}
	}
	return underLoad(ctx, s, func(calls *callLog) error {
		for range r.rounds {
			whole := periods{{begin: time.Now()}}
			writing, err := whileAnyExists(ctx, files, every)
			if err != nil {
				return err
			}
			whole[0].end = time.Now()
			between := func(t time.Time) bool { return whole.contain(t) && !writing.contain(t) }
			if err := errors.Join(
				r.addPhase(ctx, into, snapshot, calls, writing.contain), r.addPhase(ctx, into, betweenSnapshots, calls, between),
			); err != nil {
				return err
			}
		}
		return nil
	})
}

type periods []struct{ begin, end time.Time }

func (all periods) contain(t time.Time) bool {
	for _, p := range all {
		if !t.Before(p.begin) && t.Before(p.end) {
			return true
		}
	}
	return false
}

// whileAnyExists watches files for some time, and returns when at least one of them existed.
func whileAnyExists(ctx context.Context, files []string, watch time.Duration) (found periods, err error) {
	exists := func(path string) bool { _, err := os.Stat(path); return err == nil }
	for last, end := time.Now(), time.Now().Add(watch); err == nil && last.Before(end); {
		err = pause(ctx, 5*time.Millisecond)
		now := time.Now()
		if slices.ContainsFunc(files, exists) {
			if len(found) == 0 || found[len(found)-1].end != last {
				found = append(found, periods{{begin: last}}...)
			}
			found[len(found)-1].end = now
		}
		last = now
	}
	return found, err
}

// awaitSettled waits until the nodes with these admin addresses share all partitions, and each partition has a replica.
// It polls rarely, since the nodes spend time on each poll.
func awaitSettled(ctx context.Context, admins []string) error {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Minute)
	defer cancel()
	var before []float64
	for {
		if err := pause(ctx, 500*time.Millisecond); err != nil {
			return fmt.Errorf("wait for the partitions, of which the nodes own %v: %w", before, err)
		}
		var owned []float64
		all, replicated := 0.0, 0.0
		for _, admin := range admins {
			v, err := metrics(ctx, admin, `tokenring_partitions{state="holding"}`, "tokenring_partitions_replicated")
			if err != nil {
				return err
			}
			owned, all, replicated = append(owned, v[0]), all+v[0], replicated+v[1]
		}
		if all == ring.Partitions && replicated == all && slices.Min(owned) > 0.7*all/float64(len(admins)) && slices.Equal(owned, before) {
			return nil
		}
		before = owned
	}
}

// A callLog has the calls of a running load.
type callLog struct {
	mu    sync.Mutex // guards calls
	calls []loadgen.Call
}

func (l *callLog) add(c loadgen.Call) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.calls = append(l.calls, c)
}

// underLoad fills a cluster with a million keys, and offers it eventRate while do runs.
func underLoad(ctx context.Context, s *system, do func(*callLog) error) error {
	var d dials
	defer d.close()
	conns, names := d.dial(s.grpc), users(million)
	if d.err != nil {
		return d.err
	}
	open := loadgen.GRPC(conns, slowLimit)
	asker, err := open(0)
	if err != nil {
		return err
	}
	for batch := range slices.Chunk(names, 1000) {
		if err := asker.Ask(ctx, batch, &loadgen.Tally{}); err != nil {
			return fmt.Errorf("fill the cluster: %w", err)
		}
	}
	if err := awaitSettled(ctx, s.admin); err != nil {
		return err
	}
	many := loadgen.KeysOf(names) // here, so that the garbage collector need not scan the names during the load
	load, stop := context.WithCancel(ctx)
	calls, ended := &callLog{}, make(chan error, 1)
	go func() {
		_, err := loadgen.Run(load, loadgen.Config{
			Rate: eventRate, Callers: crowd, Duration: time.Hour, Keys: many, Open: open, Observe: calls.add,
		})
		ended <- err
	}()
	if err = pause(ctx, 3*time.Second); err == nil { // the warm-up
		err = do(calls)
	}
	stop()
	if stopped := <-ended; !errors.Is(stopped, context.Canceled) {
		err = errors.Join(err, stopped)
	}
	return err
}

// addPhase adds a sample of the calls that were due in a phase, which has ended.
func (r *run) addPhase(ctx context.Context, into samples, phase string, log *callLog, during func(time.Time) bool) error {
	if err := pause(ctx, 1100*time.Millisecond); err != nil { // no response takes longer than --forward-timeout
		return err
	}
	log.mu.Lock()
	calls := log.calls
	log.mu.Unlock()
	var took []time.Duration
	var degraded, failed int64
	for _, c := range calls {
		if during(c.Due) {
			took, degraded, failed = append(took, c.Took), degraded+c.Degraded, failed+c.Errors+c.Denied
		}
	}
	if len(took) == 0 || failed > 0 || degraded > 0 && phase != killed {
		return fmt.Errorf("%s: of %d checks, %d were degraded and %d failed or were denied", phase, len(took), degraded, failed)
	}
	slices.Sort(took)
	s := sample{p50: took[len(took)/2], p90: took[len(took)*9/10], p99: took[len(took)*99/100], p999: took[len(took)*999/1000]}
	into[phase] = append(into[phase], s)
	r.progress("%-18s %4.1f s  p50 %8v  p90 %8v  p99 %8v  %d degraded", phase, float64(len(took))/eventRate, s.p50, s.p90, s.p99, degraded)
	return nil
}
