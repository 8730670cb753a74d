package datadir

import (
	"bytes"
	"slices"
	"testing"
)

func openLog(t testing.TB, d *Dir) *Log {
	t.Helper()
	l, err := d.Log("edits")
	if err != nil {
		t.Fatal(err)
	}
	return l
}

func checkLog(t testing.TB, l *Log, want ...string) {
	t.Helper()
	got, err := l.Read()
	if err != nil {
		t.Fatal(err)
	}
	if !slices.EqualFunc(got, want, func(a []byte, b string) bool { return string(a) == b }) {
		t.Errorf("the log has %q, want %q", got, want)
	}
}

func appendTo(t testing.TB, l *Log, records ...string) {
	t.Helper()
	var b [][]byte
	for _, r := range records {
		b = append(b, []byte(r))
	}
	if err := l.Append(b...); err != nil {
		t.Fatal(err)
	}
}

func TestLogGrowsAndIsReplaced(t *testing.T) {
	path, m := t.TempDir(), newMachine()
	d := open(t, m.config(path))
	l := openLog(t, d)
	checkLog(t, l)
	if l.Size() != 0 {
		t.Errorf("an empty log has %d bytes", l.Size())
	}
	appendTo(t, l, "one", "")
	appendTo(t, l, "three")
	checkLog(t, l, "one", "", "three")
	if err := d.Close(); err != nil {
		t.Fatal(err)
	}
	d = open(t, m.config(path))
	l = openLog(t, d)
	checkLog(t, l, "one", "", "three")

	large := string(bytes.Repeat([]byte("x"), 1<<20))
	if err := l.Replace([][]byte{[]byte(large)}); err != nil {
		t.Fatal(err)
	}
	if l.Size() < 1<<20 {
		t.Errorf("a log of a megabyte has %d bytes", l.Size())
	}
	appendTo(t, l, "four")
	checkLog(t, l, large, "four")
}

// Writing a large snapshot does not block an edit of a limit.
func TestLogGrowsWhileBucketsAreWritten(t *testing.T) {
	d := open(t, newMachine().config(t.TempDir()))
	l := openLog(t, d)
	err := d.WriteBuckets(Head{}, func(yield func(*Partition) bool) {
		appendTo(t, l, "an edit")
		checkLog(t, l, "an edit")
	})
	if err != nil {
		t.Fatal(err)
	}
}
