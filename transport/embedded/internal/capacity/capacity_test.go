package capacity

import (
	"fmt"
	"log/slog"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/testutil"

	"github.com/tokenring/tokenring/bucket"
)

type fakeStore struct {
	load   bucket.Load
	losses []bucket.Loss
}

func (*fakeStore) Bytes() int64                { return 0 }
func (*fakeStore) Incomplete() []int           { return nil }
func (s *fakeStore) Load() bucket.Load         { return s.load }
func (s *fakeStore) TakeLosses() []bucket.Loss { return s.losses }

func newMonitor(s Store, log *strings.Builder) *Monitor {
	return New(Config{
		Store: s, LimitName: func(l bucket.Loss) (string, bool) { return l.Name, l.Name != "" },
		Metrics: prometheus.NewRegistry(), Logger: slog.New(slog.NewTextHandler(log, nil)),
	})
}

func TestHeadroomWarnings(t *testing.T) {
	var log strings.Builder
	s := &fakeStore{}
	m := newMonitor(s, &log)
	for _, step := range []struct {
		nodes int
		load  bucket.Load
		logs  string
	}{
		{1, bucket.Load{Keys: 0.8}, ""},
		{1, bucket.Load{Keys: 0.95}, "Raise --max-keys"},
		{1, bucket.Load{Keys: 0.99}, ""},
		{1, bucket.Load{Keys: 0.85}, ""},
		{1, bucket.Load{Keys: 0.5}, "headroom again"},
		{2, bucket.Load{Bytes: 0.8, OwnedBytes: 0.4}, ""},
		{3, bucket.Load{Bytes: 0.8, OwnedBytes: 0.4}, `used=80% after_node_loss=120% check=capacity remedy="Raise --max-memory or`},
	} {
		log.Reset()
		s.load = step.load
		m.SetNodes(step.nodes)
		m.checkLoad()
		if !strings.Contains(log.String(), step.logs) || step.logs == "" && log.Len() > 0 {
			t.Errorf("%+v: the log has %q", step, &log)
		}
	}
}

func TestEvictionsHaveBoundedLabelsAndWarnings(t *testing.T) {
	var log strings.Builder
	s := &fakeStore{}
	for i := range maxLimitLabels + 5 {
		s.losses = append(s.losses, bucket.Loss{Name: fmt.Sprint("limit-", i), Buckets: 2})
	}
	m := newMonitor(s, &log)
	m.checkEvictions(evictionWarningInterval)
	m.checkEvictions(evictionWarningInterval)
	if series, lines := testutil.CollectAndCount(m.evicted), strings.Count(log.String(), "\n"); series != maxLimitLabels+1 || lines != series {
		t.Errorf("%d series and %d warnings, want %d of each", series, lines, maxLimitLabels+1)
	}
	if others := testutil.ToFloat64(m.evicted.WithLabelValues(otherLimits)); others != 20 {
		t.Errorf("%v buckets of other limits, want 20", others)
	}
}
