//go:build long

package cluster

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	tokenringv1 "github.com/tokenring/tokenring/proto/tokenring/v1"
	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/wait"
	"github.com/tokenring/tokenring/transport/client"
)

const soakLimits = `
limits:
  - {name: api, rate: 10/m, burst: 20}
  - {name: login, rate: 5/m, burst: 50, shadow: true}
  - {name: idle, rate: 0, burst: 1000}
`

const (
	soakCallers = 4 // of each kind
	soakKeys    = 2000
	soakRounds  = 3 // at the least
)

// A soak is a long load of every kind, with its results.
type soak struct {
	staying []*harness.Node // that HTTP and gRPC clients ask
	client  *client.Client  // that knows all nodes
	conns   *connections

	checks, degraded, failed atomic.Int64
}

// Nodes leave, join and are killed, and limits change, under a load of every kind. No caller sees an error,
// and the memory, goroutines and open files of a node do not grow. SOAK sets the duration. Without it the
// test has a few rounds, which are enough to find what leaks in each.
func TestSoak(t *testing.T) {
	length := time.Duration(0)
	if text := os.Getenv("SOAK"); text != "" {
		var err error
		if length, err = time.ParseDuration(text); err != nil {
			t.Fatal(err)
		}
	}
	c := harness.Start(t, harness.Config{Nodes: 3, Limits: soakLimits})
	s := startSoak(t, c)
	guest := c.Add()
	rest := min(length/60, 50*time.Second) // between changes
	var rows [][]usage
	for begin := time.Now(); len(rows) < soakRounds || time.Since(begin) < length; {
		s.round(t, c, guest, len(rows), rest)
		rows = append(rows, s.measure(t, c, time.Since(begin)))
	}
	for i, n := range c.Nodes()[:len(rows[0])] {
		wantFlat(t, n.ID, rows, i)
	}
	if s.failed.Load() > 0 || s.checks.Load() == 0 {
		t.Errorf("%d of %d checks failed", s.failed.Load(), s.checks.Load())
	}
}

// round changes limits, and makes a node leave, join or die. At its end the same nodes run as before.
func (s *soak) round(t *testing.T, c *harness.Cluster, guest *harness.Node, round int, rest time.Duration) {
	t.Helper()
	before, host, moving := s.checks.Load(), s.staying[0], c.Nodes()[2]
	host.Operate("PUT", "/v1/limits/api", fmt.Sprintf(`{"rate":"%d/m","burst":%d}`, 10+round%2, 20+round%3))
	host.Operate("PUT", "/v1/limits/api/overrides?key=soak-7", `{"burst":100}`)
	switch round % 3 {
	case 0:
		moving.Leave()
		moving.Restart()
	case 1:
		guest.Start()
		c.WaitReady()
		guest.Leave()
	case 2:
		moving.Kill()
		moving.Restart()
	}
	c.WaitReady()
	host.Operate("DELETE", "/v1/limits/api/overrides?key=soak-7", "")
	wait.For(t, harness.Slow, "checks after a change", func() bool { return s.checks.Load() >= before+100 })
	<-time.After(rest)
}

// startSoak starts callers of every kind, which end with the test.
func startSoak(t *testing.T, c *harness.Cluster) *soak {
	t.Helper()
	nodes := c.Nodes()
	var addrs []string
	for _, n := range nodes {
		addrs = append(addrs, n.GRPC)
	}
	cl, err := client.New(client.Config{Addrs: addrs, Timeout: harness.Slow, OnFailure: client.Fail})
	if err != nil {
		t.Fatal(err)
	}
	cl.Start()
	s := &soak{staying: nodes[:2], client: cl, conns: newConnections()}
	ctx, cancel := context.WithCancel(context.Background())
	var callers sync.WaitGroup
	for _, ask := range []func(ctx context.Context, i int) (degraded int, err error){s.askHTTP, s.askGRPC, s.askClient} {
		for caller := range soakCallers {
			callers.Go(func() { s.call(ctx, t, caller, ask) })
		}
	}
	t.Cleanup(func() {
		cancel()
		callers.Wait()
		s.conns.close()
		if err := cl.Close(context.Background()); err != nil {
			t.Errorf("close client: %v", err)
		}
	})
	return s
}

func (s *soak) call(ctx context.Context, t *testing.T, caller int, ask func(context.Context, int) (int, error)) {
	tick := time.NewTicker(fixture.Pace)
	defer tick.Stop()
	for i := caller; ; i += soakCallers {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		degraded, err := ask(context.WithoutCancel(ctx), i)
		s.checks.Add(1)
		s.degraded.Add(int64(degraded))
		if err != nil && s.failed.Add(1) <= 10 {
			t.Errorf("a caller got %v at %v", err, time.Now().Format("15:04:05.000"))
		}
	}
}

func soakKey(i int) string { return fmt.Sprintf("soak-%d", i*7%soakKeys) }

func (s *soak) askHTTP(ctx context.Context, i int) (degraded int, err error) {
	check := []harness.Check{
		{Limit: "api", Key: soakKey(i)},
		{Limits: []string{"api", "login"}, Key: soakKey(i)},
		{Rate: "100/m", Burst: new(int64(10)), Key: soakKey(i)},
		{Limit: "idle", Key: soakKey(i), Cost: new(int64(i%3 - 1))},
	}[i/soakCallers%4]
	a, err := s.staying[i%len(s.staying)].Check(ctx, check)
	return count(a.Degraded), err
}

func (s *soak) askGRPC(ctx context.Context, i int) (degraded int, err error) {
	c, err := s.conns.client(s.staying[i%len(s.staying)].GRPC)
	if err != nil {
		return 0, err
	}
	batch := &tokenringv1.CheckBatchRequest{Checks: []*tokenringv1.CheckRequest{
		{Limit: "api", Key: new(soakKey(i))}, {Limits: []string{"idle", "api"}, Keys: []string{soakKey(i), soakKey(i + 1)}},
	}}
	resp, err := c.CheckBatch(ctx, batch)
	for _, r := range resp.GetResults() {
		degraded += count(r.Degraded)
		if r.Error != nil {
			err = errors.Join(err, errors.New(r.Error.Message))
		}
	}
	return degraded, err
}

func (s *soak) askClient(ctx context.Context, i int) (degraded int, err error) {
	answers, err := s.client.CheckAll(ctx, []client.Check{{Limit: "login", Key: soakKey(i)}, {Limits: []string{"api", "login", "idle"}, Key: soakKey(i)}})
	for _, a := range answers {
		degraded += count(a.Degraded)
		err = errors.Join(err, a.Err)
	}
	return degraded, err
}

func count(is bool) int {
	if is {
		return 1
	}
	return 0
}

// usage is how much of its machine a node takes.
type usage struct{ heap, goroutines, files float64 }

// measure returns and logs the usage of each node. Memory is what the garbage collector has found in use,
// without garbage: half of next_gc, the size to which the heap may grow.
func (s *soak) measure(t *testing.T, c *harness.Cluster, since time.Duration) []usage {
	t.Helper()
	c.WaitSettled(true) // after a death the others take some megabytes more until all copies are complete
	var row []usage
	var line strings.Builder
	for _, n := range fixture.Running(c) {
		if _, err := harness.Do(fixture.InTime(t), http.MethodGet, "http://"+n.Admin+"/debug/pprof/heap?gc=1", nil, nil); err != nil {
			t.Error(err)
		}
		u := usage{n.Metric("go_memstats_next_gc_bytes") / 2, n.Metric("go_goroutines"), n.Metric("process_open_fds")}
		fmt.Fprintf(&line, " | %s %5.1f MB %4.0f goroutines %3.0f files", n.ID, u.heap/(1<<20), u.goroutines, u.files)
		row = append(row, u)
	}
	t.Logf("%8v %8d checks %d errors %d degraded%s",
		since.Round(time.Second), s.checks.Load(), s.failed.Load(), s.degraded.Load(), &line)
	return row
}

// wantFlat compares the first third of the rounds with the last third. It leaves out the very first round, in
// which everything is new. A leak grows in every round, so that even the least value of the last third is
// above the greatest value of the first.
func wantFlat(t *testing.T, id string, rows [][]usage, node int) {
	t.Helper()
	third := max(1, (len(rows)-1)/3)
	for _, figure := range []struct {
		name  string
		of    func(usage) float64
		slack float64 // that is allowed, since values vary
	}{
		{"bytes of memory", func(u usage) float64 { return u.heap }, 4 << 20},
		{"goroutines", func(u usage) float64 { return u.goroutines }, 25},
		{"open files", func(u usage) float64 { return u.files }, 15},
	} {
		before, later := figure.of(rows[1][node]), figure.of(rows[len(rows)-1][node])
		for i := range third {
			before = max(before, figure.of(rows[1+i][node]))
			later = min(later, figure.of(rows[len(rows)-1-i][node]))
		}
		if later > before+figure.slack {
			t.Errorf("%s has %.0f %s, at most %.0f before", id, later, figure.name, before)
		}
	}
}
