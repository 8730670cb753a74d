package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/tokenring/tokenring/transport/loadgen"
)

// state is F17: what it costs that a node with a million buckets keeps them on disk.
func (r *run) state(ctx context.Context) error {
	dir, err := os.MkdirTemp("", "tokenring-compare-")
	if err != nil {
		return fmt.Errorf("make a directory for state: %w", err)
	}
	defer os.RemoveAll(dir)
	var d dials
	defer d.close()
	many := loadgen.KeysOf(users(million))
	c := contest{name: "a million buckets", callers: 16, batch: 1}
	first := r.lab.ports(5)
	// The buckets are written in each round. By default that happens every 30 s.
	keeping := []string{"--data", dir, "--snapshot", r.duration.String()}
	for name, flags := range map[string][]string{"in memory": nil, "on disk": keeping} {
		s := &system{}
		defer func() { s.stop() }()
		at := first
		if flags == nil {
			at = r.lab.ports(5)
		}
		if err := r.lab.node(ctx, s, "state", at, 0, flags...); err != nil {
			return err
		}
		conns := d.dial(s.grpc)
		if d.err != nil {
			return d.err
		}
		fill := contest{name: "fill", callers: 4, batch: 1000, rounds: 1, duration: 8 * time.Second, of: []contestant{
			{name, s, loadgen.GRPC(conns, limitName), many},
		}}
		if _, err := fill.run(ctx); err != nil {
			return err
		}
		c.of = append(c.of, contestant{name, s, loadgen.GRPC(conns, limitName), many})
	}
	s, err := r.contest(ctx, c)
	if err != nil {
		return err
	}
	r.atMost("F17", "a million buckets on disk: p99 of a check to that without", s.ratio("on disk", "in memory", p99), 1.2)
	return r.reading(ctx, c, first, dir)
}

// reading measures the last snapshot, and the time from the next start until the node is ready.
func (r *run) reading(ctx context.Context, c contest, first int, dir string) error {
	for i := range c.of {
		if k := &c.of[i]; k.name == "on disk" {
			took, err := metric(ctx, k.system, "tokenring_snapshot_duration_seconds")
			if err != nil {
				return err
			}
			r.atMost("F17", "the same: time to write them, s", took, 5)
			k.system.stop()
			k.system.procs = nil // they cannot be stopped twice
		}
	}
	begin, again := time.Now(), &system{}
	defer func() { again.stop() }()
	if err := r.lab.node(ctx, again, "state", first, 0, "--data", dir); err != nil {
		return err
	}
	r.atMost("F17", "the same: from start to ready, s", time.Since(begin).Seconds(), 5)
	held, err := metric(ctx, again, "tokenring_keys")
	if err != nil {
		return err
	}
	r.atLeast("F17", "the same: buckets that are there again", held, million*9/10)
	info, err := os.Stat(filepath.Join(dir, "buckets"))
	if err != nil {
		return fmt.Errorf("look at the file: %w", err)
	}
	r.note("F17", "the same: size of the file, MB", float64(info.Size())/1e6)
	return nil
}

// metric returns a figure of the first node of a system.
func metric(ctx context.Context, s *system, name string) (float64, error) {
	values, err := metrics(ctx, s.admin[0], name)
	return values[0], err
}

// metrics returns a figure of a node for each name.
func metrics(ctx context.Context, admin string, names ...string) ([]float64, error) {
	values := make([]float64, len(names))
	body, err := get(ctx, "http://"+admin+"/metrics")
	if err != nil {
		return values, err
	}
	for i, name := range names {
		_, rest, _ := strings.Cut(body, "\n"+name+" ")
		if _, err := fmt.Sscan(rest, &values[i]); err != nil {
			return values, fmt.Errorf("there is no metric %s", name)
		}
	}
	return values, nil
}
