package datadir

import (
	"runtime"
	"testing"
	"time"

	"github.com/tokenring/tokenring/bucket"
)

// Two partitions are written 10 s apart, and read 20 s later. Each must have refilled for the time since it was written,
// however the clocks were set meanwhile.
func TestBucketsRefillWhileNobodyRuns(t *testing.T) {
	const token = int64(time.Second) // in units
	const ten, twenty, thirty = 10 * time.Second, 20 * time.Second, 30 * time.Second
	anotherRun := func(up, ahead time.Duration) func(*machine) {
		return func(m *machine) { m.Boot, m.Up, m.Wall = "second", up, m.Wall.Add(ahead) }
	}
	wallClock := func(ahead time.Duration) func(*machine) {
		return func(m *machine) { m.Wall = m.Wall.Add(ahead) }
	}
	for name, c := range map[string]struct {
		boot          string         // of the machine when the buckets are written
		clocks        func(*machine) // changes the clocks while the node is down
		first, second time.Duration  // refilled
	}{
		"same run":                       {"first", wallClock(0), thirty, twenty},
		"same run, wall clock ahead":     {"first", wallClock(time.Hour), thirty, twenty},
		"same run, wall clock behind":    {"first", wallClock(-time.Hour), thirty, twenty},
		"another run":                    {"first", anotherRun(0, 0), thirty, twenty},
		"another run, up for longer":     {"first", anotherRun(9*time.Hour, 0), thirty, twenty},
		"another run, wall clock ahead":  {"first", anotherRun(0, ten), thirty + ten, twenty + ten},
		"another run, wall clock behind": {"first", anotherRun(0, -time.Hour), 0, 0},
		"the runs have no ids":           {"", func(m *machine) { m.Up = 9 * time.Hour }, thirty, twenty},
	} {
		t.Run(name, func(t *testing.T) {
			m := newMachine()
			m.Boot = c.boot
			d := open(t, m.config(t.TempDir()))
			st := bucket.State{Name: "api", Key: "k", Limit: limit(t, 1, time.Second, 1000), Deficit: 500 * token}
			err := d.WriteBuckets(Head{}, func(yield func(*Partition) bool) {
				p := &Partition{Number: 1, Buckets: []bucket.State{st}}
				if yield(p) {
					m.pass(ten)
					p.Number = 2
					yield(p)
				}
			})
			if err != nil {
				t.Fatal(err)
			}
			m.pass(twenty)
			c.clocks(m)
			parts, _ := read(t, d)
			if len(parts) != 2 || len(parts[0].Buckets) != 1 || len(parts[1].Buckets) != 1 {
				t.Fatalf("%d partitions, or buckets that are full", len(parts))
			}
			for i, want := range []time.Duration{c.first, c.second} {
				if got := time.Duration(st.Deficit - parts[i].Buckets[0].Deficit); got != want {
					t.Errorf("partition %d gained tokens for %v, want %v", i+1, got, want)
				}
			}
		})
	}
}

func TestFullBucketsAreLeftOut(t *testing.T) {
	m := newMachine()
	d := open(t, m.config(t.TempDir()))
	l := limit(t, 1, time.Second, 10)
	write(t, d, []*Partition{{Buckets: []bucket.State{
		{Name: "api", Key: "full", Limit: l},
		{Name: "api", Key: "gone", Limit: l, Deficit: 9e9, Gone: true},
		{Name: "api", Key: "soon full", Limit: l, Deficit: 3e9},
		{Name: "api", Key: "spent", Limit: l, Deficit: 9e9},
	}}})
	m.pass(5 * time.Second)
	parts, _ := read(t, d)
	if b := parts[0].Buckets; len(b) != 1 || b[0].Key != "spent" {
		t.Errorf("%+v, want the spent bucket alone", b)
	}
}

func TestRealClock(t *testing.T) {
	before := realClock()
	time.Sleep(time.Millisecond)
	if passed := realClock().since(before); passed < time.Millisecond || passed > time.Minute {
		t.Errorf("a millisecond took %v", passed)
	}
	if runtime.GOOS == "linux" && (before.Boot == "" || before.Up <= 0) {
		t.Errorf("%+v has no clock that nobody can set", before)
	}
}
