package datadir

import (
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/ownership"
)

// A machine is the clocks of one machine, which a test sets.
type machine struct{ Clock }

func newMachine() *machine {
	return &machine{Clock{Boot: "first", Up: time.Hour, Wall: time.Date(2030, 1, 2, 3, 4, 5, 0, time.UTC)}}
}

func (m *machine) pass(d time.Duration) { m.Up, m.Wall = m.Up+d, m.Wall.Add(d) }

func (m *machine) config(path string) Config {
	return Config{Path: path, Cluster: "test", ID: "a", Clock: func() Clock { return m.Clock }}
}

func open(t testing.TB, c Config) *Dir {
	t.Helper()
	d, err := Open(c)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = d.Close() })
	return d
}

func limit(t testing.TB, tokens int64, per time.Duration, burst int64) bucket.Limit {
	t.Helper()
	l, err := bucket.NewLimit(tokens, per, burst)
	if err != nil {
		t.Fatal(err)
	}
	return l
}

// latest is the begin of a period that write gives to the file.
const latest = 1_700_000_000_000_000_000

// partitions returns some partitions with buckets that take at least a minute to fill.
func partitions(t testing.TB, n int) []*Partition {
	hour := int64(time.Hour) // in units of slow, this is one token
	slow, never := limit(t, 1, time.Hour, 100), limit(t, 0, 0, 7)
	parts := make([]*Partition, n)
	for i := range parts {
		p := &Partition{Number: i * 7, Last: ownership.Epoch{Counter: uint64(i), Boot: 1<<63 + 5}}
		if i%3 > 0 {
			epoch := ownership.Epoch{Counter: 3, Boot: 4}
			p.Version = ownership.Version{Complete: i%3 == 1, Epoch: epoch, Seq: uint64(i) << 40}
			p.Buckets = []bucket.State{
				{Name: "slow", Key: fmt.Sprint("192.0.2.", i), Limit: slow, Version: 8, Deficit: hour + int64(i)},
				{Name: "never", Key: "", Limit: never, Deficit: 14},
				{Name: "slow", Key: "é\x00", Limit: slow, Version: 8, Deficit: hour, Common: hour / 60},
			}
		}
		parts[i] = p
	}
	return parts
}

func write(t testing.TB, d *Dir, parts []*Partition) {
	t.Helper()
	if err := d.WriteBuckets(Head{Members: []string{"a", "b"}, Latest: latest}, slices.Values(parts)); err != nil {
		t.Fatal(err)
	}
}

func read(t testing.TB, d *Dir) (parts []*Partition, members []string) {
	t.Helper()
	head, err := d.ReadBuckets(func(p *Partition) {
		if len(p.Buckets) == 0 {
			p.Buckets = nil // as those of partitions
		}
		p.Saved = 0 // see TestCorrectedTime
		parts = append(parts, p)
	})
	if err != nil {
		t.Fatal(err)
	}
	if head.Members != nil && head.Latest != latest && head.Latest != 0 {
		t.Errorf("the latest period began at %d, want %d", head.Latest, latest)
	}
	return parts, head.Members
}

// others returns buckets of limits without a rate.
func others(t testing.TB) []bucket.State {
	t.Helper()
	var all []bucket.State
	for _, kind := range []string{"quota day Europe/Berlin", "quota 15m0s", "hold 1h0m0s"} {
		l, err := bucket.LimitOf(kind, 0, 0, 100)
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, bucket.State{Name: "api", Key: kind, Limit: l, Version: 1 << 60, Deficit: 120, Common: 7, End: latest})
	}
	all[2].Leases = bucket.Leases("0123456789abcdef\x00\x00\x01\x00\x00\x00\x00\x00" + "0123456789ABCDEF\x00\x00\x02\x00\x00\x00\x00\x00")
	all[2].Deficit, all[2].Common, all[2].End = 2, 0, 0
	return all
}

func TestQuotasAndPlacesComeBack(t *testing.T) {
	m := newMachine()
	d := open(t, m.config(t.TempDir()))
	want := partitions(t, 3)
	want[1].Buckets = append(want[1].Buckets, others(t)...)
	write(t, d, want)
	if got, _ := read(t, d); !reflect.DeepEqual(got, want) {
		t.Errorf("%+v came back as %+v", want[1], got[1])
	}
	m.pass(1 << 40) // nanoseconds, in which the first lease runs out
	got, _ := read(t, d)
	last := got[1].Buckets[len(got[1].Buckets)-1]
	if last.Deficit != 1 || !strings.HasPrefix(string(last.Leases), "0123456789ABCDEF\x00\x00\x01") {
		t.Errorf("the leases came back as %+v", last)
	}
	if quota := got[1].Buckets[len(got[1].Buckets)-2]; quota != want[1].Buckets[4] {
		t.Errorf("a quota came back as %+v, want %+v", quota, want[1].Buckets[4])
	}
}

func TestBucketsComeBack(t *testing.T) {
	path := filepath.Join(t.TempDir(), "new", "data")
	m := newMachine()
	d := open(t, m.config(path))
	if parts, members := read(t, d); parts != nil || members != nil {
		t.Errorf("a new directory has %v, %v", parts, members)
	}
	for _, n := range []int{50, 20} { // the second file replaces the first
		want := partitions(t, n)
		write(t, d, want)
		if err := d.Close(); err != nil {
			t.Fatal(err)
		}
		d = open(t, m.config(path))
		got, members := read(t, d)
		if !reflect.DeepEqual(got, want) {
			t.Errorf("%d partitions came back as %d others", len(want), len(got))
		}
		if !slices.Equal(members, []string{"a", "b"}) {
			t.Errorf("members %q", members)
		}
	}
	checkFiles(t, path, "buckets", "lock")
	if info, err := os.Stat(path); err != nil || info.Mode().Perm() != 0o700 {
		t.Errorf("directory: %v, %v", info.Mode(), err)
	}
}

// checkFiles fails unless a directory has only these files, and only their owner may read them.
func checkFiles(t *testing.T, path string, want ...string) {
	t.Helper()
	files, err := os.ReadDir(path)
	if err != nil {
		t.Fatal(err)
	}
	var names []string
	for _, f := range files {
		names = append(names, f.Name())
		if info, err := f.Info(); err != nil || info.Mode().Perm() != 0o600 {
			t.Errorf("%s: %v, %v", f.Name(), info.Mode(), err)
		}
	}
	if !slices.Equal(names, want) {
		t.Errorf("files %q, want %q", names, want)
	}
}
