package report

import (
	"bytes"
	"log/slog"
	"maps"
	"reflect"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node"
	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/ring"
	"github.com/tokenring/tokenring/test/support/golden"
)

// A clocked recorder reads the metrics of a real node, and its time is that of the test.
type clocked struct {
	*Recorder
	node *node.Node
	now  time.Time
}

func newClocked(t *testing.T, file string) *clocked {
	t.Helper()
	set, err := limits.Parse([]byte(file), limits.Allow)
	if err != nil {
		t.Fatal(err)
	}
	registry := prometheus.NewRegistry()
	store := node.Memory(bucket.New(bucket.Config{Shards: ring.Partitions}))
	c := &clocked{node: node.New(node.Config{ID: "node-1", Boot: 1, Store: store, Limits: set, Metrics: registry}), now: time.Now()}
	c.Recorder = newAt(registry, func() time.Time { return c.now })
	return c
}

func (c *clocked) check(t *testing.T, limit string, times int) {
	t.Helper()
	checks, answers := make([]node.Check, times), make([]node.Answer, times)
	for i := range checks {
		checks[i] = node.Check{Limit: limit, Key: "x", Cost: 1}
	}
	c.node.Check(t.Context(), 0, checks, answers)
}

func sum(all []int) (n int) {
	for _, v := range all {
		n += v
	}
	return n
}

// newest returns the last figures of a history.
func newest(history []int, n int) []int { return history[len(history)-n:] }

func TestShadowDenialsHaveTheirOwnHistory(t *testing.T) {
	c := newClocked(t, "limits: [{name: trial, rate: 0, burst: 0, shadow: true}, {name: closed, rate: 0, burst: 0}]")
	c.check(t, "trial", 3)
	c.check(t, "closed", 1)
	got := c.Report()
	trial, closed := got.Limits[0], got.Limits[1]
	if sum(trial.ShadowDenied) != 3 || sum(trial.Allowed) != 3 || sum(trial.Denied) != 0 || closed.ShadowDenied != nil || sum(got.Total.ShadowDenied) != 3 {
		t.Errorf("trial has %+v, closed %+v, and the total is %+v", trial, closed, got.Total)
	}
}

func TestHistories(t *testing.T) {
	c := newClocked(t, "limits: [{name: open, unlimited: true}, {name: closed, rate: 0, burst: 0}]")
	c.check(t, "open", 3)
	c.check(t, "closed", 1)
	c.now = c.now.Add(Step)
	c.Report() // as at the beginning of each step
	c.check(t, "open", 5)
	c.Report()
	c.now = c.now.Add(2 * Step)
	c.Report()
	c.check(t, "open", 7)
	got := c.Report()
	if len(got.Limits) != 2 || got.Limits[0].Name != "open" || got.Limits[1].Name != "closed" {
		t.Fatalf("the limits are %+v, want open and closed", got.Limits)
	}
	open, closed := got.Limits[0], got.Limits[1]
	if want := []int{3, 5, 0, 7}; !slices.Equal(newest(open.Allowed, 4), want) || len(open.Allowed) != Steps {
		t.Errorf("open allowed %v, want %v at the end of %d", open.Allowed, want, Steps)
	}
	if want := []int{1, 0, 0, 0}; !slices.Equal(newest(closed.Denied, 4), want) || sum(closed.Allowed) != 0 {
		t.Errorf("closed denied %v, want %v at the end", closed.Denied, want)
	}
	decisions := 0
	for _, step := range got.Latency {
		decisions += sum(step)
	}
	if decisions != 0 { // such limits need no bucket, so nothing has to be decided
		t.Errorf("%d decisions took time", decisions)
	}
}

// Several nodes and the recorder itself may read the metrics at the same time, while they change.
func TestHistoriesUnderLoad(t *testing.T) {
	c := newClocked(t, "limits: [{name: open, unlimited: true}]")
	var asked sync.WaitGroup
	for range 8 {
		asked.Go(func() {
			for range 200 {
				c.check(t, "open", 1)
				c.Report()
			}
		})
	}
	asked.Wait()
	if got := sum(c.Report().Total.Allowed); got != 1600 {
		t.Errorf("the history has %d checks, want 1600", got)
	}
}

// A limit whose checks are all older than the history is forgotten, even if the process stood still for hours.
func TestHistoriesEnd(t *testing.T) {
	for _, gap := range []time.Duration{15 * time.Minute, 5 * time.Hour} {
		c := newClocked(t, "limits: [{name: open, unlimited: true}]")
		c.check(t, "open", 3)
		c.Report()
		c.now = c.now.Add(gap - Step)
		if got := c.Report(); gap == 15*time.Minute && (len(got.Limits) != 1 || got.Limits[0].Allowed[0] != 3) {
			t.Errorf("just before the end the limits are %+v", got.Limits)
		}
		c.now = c.now.Add(Step)
		if got := c.Report(); len(got.Limits) != 0 {
			t.Errorf("after %v the limits are %+v", gap, got.Limits)
		}
	}
}

// What went wrong is told for five minutes, so that people soon see that they have mended it. A faulty
// limits file is told until it is mended.
func TestTroubles(t *testing.T) {
	c := newClocked(t, "limits: []")
	files := prometheus.NewGaugeVec(prometheus.GaugeOpts{Name: "tokenring_file_refused"}, []string{"flag"})
	refused := prometheus.NewCounterVec(prometheus.CounterOpts{Name: "tokenring_connections_refused_total"}, []string{"of"})
	c.metrics.(*prometheus.Registry).MustRegister(files, refused)
	c.check(t, "apo", 3)
	files.WithLabelValues("limits").Set(1)
	refused.WithLabelValues("http").Add(2)
	refused.WithLabelValues("grpc").Inc()
	refused.WithLabelValues("operators").Inc() // these are no clients
	if got, want := c.Report().Troubles, (map[string]int{UnknownLimit: 3, FileRefused: 1, Refused: 3}); !maps.Equal(got, want) {
		t.Errorf("the troubles are %v, want %v", got, want)
	}
	c.now = c.now.Add(5 * time.Minute)
	if got, want := c.Report().Troubles, (map[string]int{FileRefused: 1}); !maps.Equal(got, want) {
		t.Errorf("after five minutes the troubles are %v, want %v", got, want)
	}
	files.WithLabelValues("limits").Set(0)
	if got := c.Report().Troubles; len(got) != 0 {
		t.Errorf("with a correct limits file the troubles are %v", got)
	}
}

func TestReportIsBounded(t *testing.T) {
	var file strings.Builder
	file.WriteString("limits:\n")
	names := make([]string, mostLimits+10)
	for i := range names {
		names[i] = "l-" + strings.Repeat("x", i+1)
		file.WriteString("- {name: " + names[i] + ", unlimited: true}\n")
	}
	c := newClocked(t, file.String())
	for i, name := range names {
		c.check(t, name, i+1)
	}
	got := c.Report()
	if len(got.Limits) != mostLimits || got.Quiet != 10 || got.Limits[0].Name != names[len(names)-1] {
		t.Errorf("%d limits, %d quiet ones, the first is %s", len(got.Limits), got.Quiet, got.Limits[0].Name)
	}
}

func TestEvents(t *testing.T) {
	var events Events
	var out bytes.Buffer
	log := slog.New(events.Handler(slog.NewTextHandler(&out, nil))).With("id", "node-1")
	log.Debug("nothing to see")
	log.Warn("member is dead", "member", "node-2")
	log.Warn("member is dead", "member", "node-2")
	log.Warn("member is dead", "member", "node-3")
	log.Info(strings.Repeat("ü", 300))
	got := events.List()
	for i := range got {
		got[i].Time = time.Time{}
	}
	want := []Event{
		{Level: "WARN", Text: "member is dead", About: "id=node-1 member=node-2", Count: 2},
		{Level: "WARN", Text: "member is dead", About: "id=node-1 member=node-3", Count: 1},
		{Level: "INFO", Text: strings.Repeat("ü", 250) + "…", About: "id=node-1", Count: 1},
	}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
	if lines := strings.Count(out.String(), "\n"); lines != 4 {
		t.Errorf("%d lines were logged, want all 4", lines)
	}
	for i := range 100 {
		log.Info("another", "number", i)
	}
	if got := events.List(); len(got) != mostEvents || got[mostEvents-1].About != "id=node-1 number=99" {
		t.Errorf("%d events, the last is %+v", len(got), got[len(got)-1])
	}
}

func TestBrokenLinkWithoutAnAddress(t *testing.T) {
	golden.Text(t, "", BrokenLink{From: "a", To: "b", Port: "gossip"}.String())
}
