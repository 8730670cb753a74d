package persist

import (
	"errors"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/testutil"

	"github.com/tokenring/tokenring/node/datadir"
	"github.com/tokenring/tokenring/node/limits"
)

type fakeBuckets struct {
	err                       error
	snapshotDue               atomic.Bool
	changes, snapshots, final atomic.Int64
}

func (*fakeBuckets) Restore(*datadir.Partition) {}
func (*fakeBuckets) Await(datadir.Head)         {}

func (b *fakeBuckets) SaveChanges() (bool, error) {
	b.changes.Add(1)
	return b.snapshotDue.Swap(false), b.err
}

func (b *fakeBuckets) SaveSnapshot(final bool) error {
	if final {
		b.final.Add(1)
	} else {
		b.snapshots.Add(1)
	}
	return b.err
}

type fakeEvents struct{ restored [][]byte }

func (e *fakeEvents) Restore(records [][]byte) error { e.restored = records; return nil }
func (*fakeEvents) Running() [][]byte                { return [][]byte{[]byte("running")} }
func (*fakeEvents) Save() [][]byte                   { return [][]byte{[]byte("stopped")} }
func (*fakeEvents) Outdated() <-chan struct{}        { return nil }

func openDir(t *testing.T) *datadir.Dir {
	dir, err := datadir.Open(datadir.Config{Path: t.TempDir(), Cluster: "c", ID: "a"})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = dir.Close() })
	return dir
}

// restored returns a Scheduler with a snapshot interval of a minute, after its Restore.
func restored(t *testing.T, dir *datadir.Dir, b Buckets, e Events, log *strings.Builder) *Scheduler {
	s := New(Config{
		Dir: dir, SnapshotInterval: time.Minute, Buckets: b, Limits: limits.NewRegistry(limits.RegistryConfig{Node: "a"}),
		Events: e, Metrics: prometheus.NewRegistry(), Logger: slog.New(slog.NewTextHandler(log, nil)),
	})
	if err := s.Restore(); err != nil {
		t.Fatal(err)
	}
	return s
}

func TestSchedule(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := &fakeBuckets{}
		s := restored(t, openDir(t), b, &fakeEvents{}, &strings.Builder{})
		expect := func(after time.Duration, changes, snapshots int64) {
			t.Helper()
			time.Sleep(after)
			synctest.Wait()
			if b.changes.Load() != changes || b.snapshots.Load() != snapshots {
				t.Errorf("%d writes of changes and %d snapshots, want %d and %d", b.changes.Load(), b.snapshots.Load(), changes, snapshots)
			}
		}
		s.Start()
		expect(0, 1, 0)
		expect(90*time.Second, 91, 1)
		b.snapshotDue.Store(true)
		expect(time.Second, 92, 2)
		expect(59*time.Second, 151, 2) // the early snapshot has restarted the interval
		s.Stop()
		expect(time.Hour, 151, 2)
		if err := s.Save(); err != nil || b.final.Load() != 1 {
			t.Errorf("%d final snapshots, and the error %v", b.final.Load(), err)
		}
	})
}

func TestFailedWritesAreAllCountedButRarelyLogged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log strings.Builder
		full := errors.New("the disk is full")
		s := restored(t, openDir(t), &fakeBuckets{err: full}, &fakeEvents{}, &log)
		s.Start()
		time.Sleep(40 * time.Second)
		synctest.Wait()
		s.Stop()
		if counted, logged := testutil.ToFloat64(s.writeErrors), strings.Count(log.String(), full.Error()); counted != 41 || logged != 3 {
			t.Errorf("%v errors were counted and %d logged, want 41 and 3", counted, logged)
		}
		if err := s.Save(); !errors.Is(err, full) {
			t.Errorf("Save returns %v", err)
		}
	})
}

func TestEventsShowWhetherTheNodeHasCrashed(t *testing.T) {
	dir := openDir(t)
	for _, want := range []string{"running", "stopped"} {
		s := restored(t, dir, nil, &fakeEvents{}, &strings.Builder{})
		s.Start()
		s.Stop()
		if want == "stopped" {
			if err := s.Save(); err != nil {
				t.Fatal(err)
			}
		}
		next := &fakeEvents{}
		restored(t, dir, nil, next, &strings.Builder{})
		if len(next.restored) != 1 || string(next.restored[0]) != want {
			t.Errorf("the next start finds %q, want %q", next.restored, want)
		}
	}
}
