package datadir

import (
	"os"
	"testing"
)

// appendLarge appends a batch with three partitions and two notes, and returns where its records begin, and its end.
func (l *logged) appendLarge() (at []int) {
	start := l.changes.bytes.Load()
	_, err := l.AppendBuckets(Head{Notes: [][]byte{[]byte("m"), []byte("n")}}, func(yield func(*Partition) bool) {
		for _, key := range []string{"x", "y", "z"} {
			withKey(key)(yield)
		}
	})
	l.must(err)
	f, err := l.read("changes.2")
	l.must(err)
	defer f.Close()
	for f.at = start; f.at < f.size; l.must(err) {
		at = append(at, int(f.at))
		_, _, err = f.next()
	}
	return append(at, int(f.size))
}

func TestTornLastBatch(t *testing.T) {
	const time, x, y, z, m, n, end = 0, 1, 2, 3, 4, 5, 6
	for name, c := range map[string]struct {
		tear func(b []byte, at []int) []byte
		keys string
	}{
		"zeros for its time":      {func(b []byte, at []int) []byte { clear(b[at[time]:at[x]]); return b }, "abc"},
		"zeros in the middle":     {func(b []byte, at []int) []byte { clear(b[at[y]+3 : at[z]-3]); return b }, "abcx"},
		"two holes":               {func(b []byte, at []int) []byte { b[at[x]]++; b[at[z]]++; return b }, "abc"},
		"zeros for a note":        {func(b []byte, at []int) []byte { clear(b[at[m]:at[n]]); return b }, "abcxyz"},
		"old bytes at the end":    {func(b []byte, at []int) []byte { b[at[end]-1]++; return b }, "abcxyz"},
		"an end in the last note": {func(b []byte, at []int) []byte { return b[:at[end]-1] }, "abcxyz"},
		"an end in the middle":    {func(b []byte, at []int) []byte { return b[:at[y]+3] }, "abcx"},
	} {
		l := newLogged(t)
		at := l.appendLarge()
		l.must(l.rewrite("changes.2", func(b []byte) []byte { return c.tear(b, at) }))
		l.restart()
		l.expect(name, c.keys+" [b c] whole")
		l.must(l.append("d"))
		l.restart()
		l.expect(name+", second restart", c.keys+"d [b c d] whole")
		if kept := aside(t, l.config.Path); len(kept) > 0 {
			t.Errorf("%s: set aside as %q", name, kept)
		}
	}
}

func TestDamageThatIsNoTornBatch(t *testing.T) {
	for name, c := range map[string]struct {
		then     func(l *logged, at []int) error
		contents string
	}{
		"a batch follows":   {func(l *logged, at []int) error { return l.append("d") }, "abcxzd [b c m n d] damaged"},
		"the mark is later": {func(l *logged, at []int) error { return l.setWatermark(watermark{2, uint64(at[6])}) }, "abcxz [b c m n] damaged"},
		"a segment follows": {func(l *logged, at []int) error { return l.emptySegment(3) }, "abcxz [b c m n] damaged"},
		"a segment followed": {func(l *logged, at []int) error {
			l.restart()
			l.must(l.append("d"))
			return os.Remove(l.path("changes.3"))
		}, "abcxz [b c m n] damaged"},
	} {
		l := newLogged(t)
		at := l.appendLarge()
		l.must(c.then(l, at))
		l.must(l.rewrite("changes.2", func(b []byte) []byte { clear(b[at[2]:at[3]]); return b }))
		l.expect(name, c.contents)
	}
}

func TestLogThatEndsInItsHead(t *testing.T) {
	l := newLogged(t)
	l.must(os.Truncate(l.path("changes.2"), 0))
	l.restart()
	l.expect("first restart", "a [] outdated")
	l.must(l.append("d"))
	l.restart()
	l.expect("second restart", "ad [d] whole")
}
