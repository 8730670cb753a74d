package datadir

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"iter"
	"os"
	"slices"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tokenring/tokenring/bucket"
)

// A logged directory has a snapshot with the key a, and a log with b and c.
type logged struct {
	*Dir
	t     *testing.T
	fault func() error // of each sync; set it only before the first write that fails
	full  atomic.Bool
}

func newLogged(t *testing.T) *logged {
	l := &logged{t: t, fault: func() error { return nil }}
	var err error
	l.Dir, err = Open(Config{Path: t.TempDir(), Cluster: "c", ID: "n", Sync: l.sync})
	if err == nil {
		err = errors.Join(l.append("cut"), l.WriteBuckets(Head{Continued: true}, withKey("a")), l.append("b"), l.append("c"))
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	return l
}

func (l *logged) sync(*os.File) error {
	if l.full.Load() {
		return syscall.ENOSPC
	}
	return l.fault()
}

func withKey(key string) iter.Seq[*Partition] {
	limit, _ := bucket.NewLimit(0, 0, 5)
	return slices.Values([]*Partition{{Buckets: []bucket.State{{Name: "api", Key: key, Limit: limit, Deficit: 1}}}})
}

func (l *logged) append(key string) error {
	_, err := l.AppendBuckets(Head{Notes: [][]byte{[]byte(key)}}, withKey(key))
	return err
}

// contents returns the keys, the notes and the verdict.
func (l *logged) contents() (keys string) {
	h, err := l.ReadBuckets(func(p *Partition) { keys += p.Buckets[0].Key })
	if err != nil {
		l.t.Fatal(err)
	}
	return fmt.Sprintf("%s %s %s", keys, h.Notes, verdict(h))
}

func verdict(h Head) string {
	switch {
	case h.Damaged:
		return "damaged"
	case h.Outdated:
		return "outdated"
	}
	return "whole"
}

// restart opens the directory again, as after a crash.
func (l *logged) restart() {
	l.t.Helper()
	if err := l.Close(); err != nil {
		l.t.Fatal(err)
	}
	l.Dir = open(l.t, l.config)
}

func (l *logged) expect(what, contents string) {
	l.t.Helper()
	if got := l.contents(); got != contents {
		l.t.Errorf("%s: %s, expected %s", what, got, contents)
	}
}

func (l *logged) must(errs ...error) {
	l.t.Helper()
	if err := errors.Join(errs...); err != nil {
		l.t.Fatal(err)
	}
}

func (l *logged) rewrite(name string, change func([]byte) []byte) error {
	data, err := os.ReadFile(l.path(name))
	return cmp.Or(err, os.WriteFile(l.path(name), change(data), 0o600))
}

func TestLogOfChanges(t *testing.T) {
	failOnce := func(l *logged) error {
		l.full.Store(true)
		defer l.full.Store(false)
		if l.append("x") == nil {
			return errors.New("the write has succeeded")
		}
		return nil
	}
	for name, c := range map[string]struct {
		event    func(*logged) error
		contents string
	}{
		"a crash":     {func(*logged) error { return nil }, "abc [b c] whole"},
		"a stop":      {func(l *logged) error { return l.WriteBuckets(Head{}, withKey("z")) }, "z [] whole"},
		"no log":      {func(l *logged) error { return os.Remove(l.path("changes.2")) }, "a [] outdated"},
		"no snapshot": {func(l *logged) error { return os.Remove(l.path("buckets")) }, "bc [b c] damaged"},
		"a full disk": {failOnce, "abc [b c] outdated"},
		"room again":  {func(l *logged) error { return errors.Join(failOnce(l), l.append("d")) }, "abcd [b c d] whole"},
		"files that cannot be opened": {func(l *logged) error {
			away := l.config.Path + ".away"
			err := os.Rename(l.config.Path, away)
			if l.append("x") == nil {
				return errors.New("the write has succeeded")
			}
			return errors.Join(err, os.Rename(away, l.config.Path))
		}, "abc [b c] outdated"},
		"no snapshot after a stop": {func(l *logged) error {
			return errors.Join(l.WriteBuckets(Head{}, withKey("z")), os.Remove(l.path("buckets")))
		}, " [] damaged"},
		"an older snapshot after a stop": {func(l *logged) error {
			err := l.WriteBuckets(Head{}, withKey("y"))
			older, _ := os.ReadFile(l.path("buckets"))
			return errors.Join(err, l.WriteBuckets(Head{}, withKey("z")), os.WriteFile(l.path("buckets"), older, 0o600))
		}, "y [] outdated"},
		"a newer snapshot of an earlier release": {func(l *logged) error {
			err := l.WriteBuckets(Head{}, withKey("y"))
			lock, _ := os.ReadFile(l.path("lock"))
			return errors.Join(err, l.WriteBuckets(Head{}, withKey("z")), os.WriteFile(l.path("lock"), lock, 0o600))
		}, "z [] whole"},
		"no log after a restart": {func(l *logged) error {
			l.changes.segment = 0
			return errors.Join(l.WriteBuckets(Head{}, withKey("z")), l.append("d"), os.Remove(l.path("changes.2")))
		}, "z [] outdated"},
		"a log that is cut short": {func(l *logged) error {
			size := l.changes.bytes.Load()
			return errors.Join(l.append("d"), l.append("e"), os.Truncate(l.path("changes.2"), size))
		}, "abc [b c] outdated"},
		"no last segment": {func(l *logged) error {
			l.restart()
			return errors.Join(l.append("d"), os.Remove(l.path("changes.3")))
		}, "abc [b c] outdated"},
		"a hole between segments": {func(l *logged) error {
			for _, key := range []string{"d", "e"} {
				l.restart()
				l.must(l.append(key))
			}
			return os.Remove(l.path("changes.3"))
		}, "abce [b c e] damaged"},
		"no first segment": {func(l *logged) error {
			l.restart()
			return errors.Join(l.append("d"), os.Remove(l.path("changes.2")))
		}, "ad [d] damaged"},
		"neither snapshot nor log": {func(l *logged) error {
			return errors.Join(os.Remove(l.path("buckets")), os.Remove(l.path("changes.2")))
		}, " [] damaged"},
		"batches after a segment that is cut short": {func(l *logged) error {
			size := l.changes.bytes.Load()
			l.must(l.append("d"), l.append("e"))
			m, _ := l.readWatermark()
			l.restart()
			return errors.Join(l.append("f"), l.setWatermark(m), os.Truncate(l.path("changes.2"), size))
		}, "abcf [b c f] damaged"},
		"zeros from before the mark": {func(l *logged) error {
			size := l.changes.bytes.Load()
			l.must(l.append("d"), l.append("e"))
			return l.rewrite("changes.2", func(b []byte) []byte { clear(b[size:]); return b })
		}, "abc [b c] outdated"},
		"a torn write": {func(l *logged) error {
			return l.rewrite("changes.2", func(b []byte) []byte { return b[:len(b)-3] })
		}, "abc [b] whole"},
		"a changed byte": {func(l *logged) error {
			return l.rewrite("changes.2", func(b []byte) []byte { return bytes.Replace(b, []byte("api"), []byte("apo"), 1) })
		}, "ac [b c] damaged"},
	} {
		l := newLogged(t)
		if err := c.event(l); err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		l.expect(name, c.contents)
	}
}

// The note of the next run records the loss, so the directory need not report it again.
func TestRestartAfterMissingLog(t *testing.T) {
	l := newLogged(t)
	l.must(l.WriteBuckets(Head{Continued: true}, withKey("z")), os.Remove(l.path("changes.3")))
	l.restart()
	l.expect("first restart", "z [] outdated")
	l.must(l.append("d"))
	l.restart()
	l.expect("second restart", "zd [d] whole")
}

func TestHungDiskBlocksNobody(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, back := newLogged(t), make(chan struct{})
		edits, err := l.Log("edits")
		if err != nil {
			t.Fatal(err)
		}
		l.fault = func() error { <-back; return nil }
		for _, within := range []time.Duration{20 * time.Second, 0} {
			began := time.Now()
			for i, err := range []error{l.append("x"), edits.Append(nil), l.WriteBuckets(Head{}, withKey("y"))} {
				if !errors.Is(err, errHung) || time.Since(began) > within {
					t.Errorf("write %d: %v after %v", i, err, time.Since(began))
				}
			}
		}
		close(back)
		synctest.Wait()
		if err := edits.Append(nil); err != nil {
			t.Errorf("once the disk responds: %v", err)
		}
	})
}
