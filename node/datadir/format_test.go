package datadir

import (
	"encoding/binary"
	"iter"
	"maps"
	"math"
	"os"
	"reflect"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tokenring/tokenring/bucket"
)

// The files below testdata were written when the format was new. Every release has to read them: if this test
// fails, the program must change and not the files.
func TestFirstFormat(t *testing.T) {
	c := newMachine().config(t.TempDir())
	if err := os.CopyFS(c.Path, os.DirFS("testdata/format-1")); err != nil {
		t.Fatal(err)
	}
	d := open(t, c)
	got, members := read(t, d)
	if want := partitions(t, 6); !reflect.DeepEqual(got, want) || !reflect.DeepEqual(members, []string{"a", "b"}) {
		t.Errorf("%d partitions of members %q, want %d of a and b", len(got), members, len(want))
	}
	checkLog(t, openLog(t, d), "first", "", "third")
	if kept := aside(t, c.Path); len(kept) > 0 {
		t.Errorf("set aside as damaged: %q", kept)
	}
}

// A later release may add kinds of records, and fields at the end of a body.
func TestUnknownRecordsAndFields(t *testing.T) {
	m := newMachine()
	d := open(t, m.config(t.TempDir()))
	want := partitions(t, 2)
	err := d.replace("buckets", func(w *writer) error {
		more := []byte("more")
		for _, r := range []struct {
			kind byte
			body []byte
		}{
			{kindTime, appendTime(nil, m.Clock, Head{Members: []string{"a"}})}, {99, more},
			{kindPartition, newEncoder().partition(want[0], 0)}, {98, nil},
			{kindPartition, newEncoder().partition(want[1], 0)},
			{kindEnd, binary.AppendUvarint(nil, 2)}, {97, more},
		} {
			if r.kind < 90 {
				r.body = append(r.body, more...)
			}
			if err := w.add(r.kind, r.body); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	got, members := read(t, d)
	if !reflect.DeepEqual(got, want) || len(members) != 1 {
		t.Errorf("%d partitions and members %q", len(got), members)
	}
	if kept := aside(t, d.config.Path); len(kept) > 0 {
		t.Errorf("set aside as damaged: %q", kept)
	}
}

// The file has three copies of the same keys, as partitions 0 to 2. The first is the oldest, and the others went on from
// it on two sides of a network partition:
//
//	        oldest        one side      other side
//	quota   takes 400     takes 50      takes 7, refunds 100
//	reset   takes 400     resets        -
//	leases  acquires 1, 2 releases 1    acquires 3
func TestFirstLedgers(t *testing.T) {
	m := newMachine()
	c := m.config(t.TempDir())
	if err := os.CopyFS(c.Path, os.DirFS("testdata/ledgers")); err != nil {
		t.Fatal(err)
	}
	copies, _ := read(t, open(t, c))
	s := bucket.New(bucket.Config{Clock: bucket.NewClock(func() time.Time { return m.Wall })})
	for _, p := range slices.Concat(copies, copies) {
		if inexact := s.Join(0, p.Buckets); inexact > 0 {
			t.Errorf("%d buckets of copy %d have lost their writers", inexact, p.Number)
		}
	}
	merged, _ := s.Export(0, -1, math.MaxInt, nil)
	used := map[string]int64{}
	for _, st := range merged {
		used[st.Key] = st.Deficit
	}
	if want := map[string]int64{"quota": 357, "reset": 0, "leases": 2}; !maps.Equal(used, want) {
		t.Errorf("used: %v, want %v", used, want)
	}
}

// A partition is dated by the corrected time of its write, plus the time that the write has taken to reach it.
func TestCorrectedTime(t *testing.T) { synctest.Test(t, testCorrectedTime) }

func testCorrectedTime(t *testing.T) {
	m := newMachine()
	c := m.config(t.TempDir())
	if err := os.CopyFS(c.Path, os.DirFS("testdata/format-1")); err != nil {
		t.Fatal(err)
	}
	d, wall := open(t, c), m.Wall.UnixNano()
	check := func(what string, last int64, want ...int64) {
		t.Helper()
		var saved []int64
		h, err := d.ReadBuckets(func(p *Partition) { saved = append(saved, p.Saved) })
		if err != nil || !slices.Equal(slices.Compact(saved), want) || h.Now != last {
			t.Errorf("%s: saved at %d, last at %d, want %d and %d: %v", what, saved, h.Now, want, last, err)
		}
	}
	m.pass(time.Second)
	check("an earlier release", wall, wall)

	const delay = 7
	slowly := func(key string) iter.Seq[*Partition] {
		return func(yield func(*Partition) bool) {
			m.pass(delay)
			time.Sleep(delay)
			withKey(key)(yield)
		}
	}
	if err := d.WriteBuckets(Head{Now: 100, Continued: true}, slowly("a")); err != nil {
		t.Fatal(err)
	}
	wall = m.Wall.UnixNano()
	for _, now := range []int64{0, 300} {
		if _, err := d.AppendBuckets(Head{Now: now}, slowly("b")); err != nil {
			t.Fatal(err)
		}
	}
	check("a snapshot and two batches", 300, 100+delay, wall+delay, 300+delay)
}
