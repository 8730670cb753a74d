package datadir

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"iter"
	"os"
	"slices"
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
	fault func() error
}

func newLogged(t *testing.T) *logged {
	l := &logged{t: t, fault: func() error { return nil }}
	var err error
	l.Dir, err = Open(Config{Path: t.TempDir(), Cluster: "c", ID: "n", Sync: func(*os.File) error { return l.fault() }})
	if err == nil {
		err = errors.Join(l.append("cut"), l.WriteBuckets(Head{Continued: true}, withKey("a")), l.append("b"), l.append("c"))
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	return l
}

func withKey(key string) iter.Seq[*Partition] {
	limit, _ := bucket.NewLimit(0, 0, 5)
	return slices.Values([]*Partition{{Buckets: []bucket.State{{Name: "api", Key: key, Limit: limit, Deficit: 1}}}})
}

func (l *logged) append(key string) error {
	_, err := l.AppendBuckets(Head{Notes: [][]byte{[]byte(key)}}, withKey(key))
	return err
}

// contents returns the keys, the notes and whether something is missing.
func (l *logged) contents() (keys string) {
	h, err := l.ReadBuckets(func(p *Partition) { keys += p.Buckets[0].Key })
	if err != nil {
		l.t.Fatal(err)
	}
	return fmt.Sprintf("%s %s %t", keys, h.Notes, h.Damaged)
}

func (l *logged) rewrite(name string, change func([]byte) []byte) error {
	data, err := os.ReadFile(l.path(name))
	return cmp.Or(err, os.WriteFile(l.path(name), change(data), 0o600))
}

func TestLogOfChanges(t *testing.T) {
	failOnce := func(l *logged) error {
		l.fault = func() error { return syscall.ENOSPC }
		defer func() { l.fault = func() error { return nil } }()
		if l.append("x") == nil {
			return errors.New("the write has succeeded")
		}
		return nil
	}
	for name, c := range map[string]struct {
		event    func(*logged) error
		contents string
	}{
		"a crash":     {func(*logged) error { return nil }, "abc [b c] false"},
		"a stop":      {func(l *logged) error { return l.WriteBuckets(Head{}, withKey("z")) }, "z [] false"},
		"no log":      {func(l *logged) error { return os.Remove(l.path("changes.2")) }, "a [] true"},
		"no snapshot": {func(l *logged) error { return os.Remove(l.path("buckets")) }, "bc [b c] true"},
		"a full disk": {failOnce, "abc [b c] true"},
		"room again":  {func(l *logged) error { return errors.Join(failOnce(l), l.append("d")) }, "abcd [b c d] false"},
		"files that cannot be opened": {func(l *logged) error {
			away := l.config.Path + ".away"
			err := os.Rename(l.config.Path, away)
			if l.append("x") == nil {
				return errors.New("the write has succeeded")
			}
			return errors.Join(err, os.Rename(away, l.config.Path))
		}, "abc [b c] true"},
		"no snapshot after a stop": {func(l *logged) error {
			return errors.Join(l.WriteBuckets(Head{}, withKey("z")), os.Remove(l.path("buckets")))
		}, " [] true"},
		"an older snapshot after a stop": {func(l *logged) error {
			err := l.WriteBuckets(Head{}, withKey("y"))
			older, _ := os.ReadFile(l.path("buckets"))
			return errors.Join(err, l.WriteBuckets(Head{}, withKey("z")), os.WriteFile(l.path("buckets"), older, 0o600))
		}, "y [] true"},
		"a newer snapshot of an earlier release": {func(l *logged) error {
			err := l.WriteBuckets(Head{}, withKey("y"))
			lock, _ := os.ReadFile(l.path("lock"))
			return errors.Join(err, l.WriteBuckets(Head{}, withKey("z")), os.WriteFile(l.path("lock"), lock, 0o600))
		}, "z [] false"},
		"no log after a restart": {func(l *logged) error {
			l.changes.segment = 0
			return errors.Join(l.WriteBuckets(Head{}, withKey("z")), l.append("d"), os.Remove(l.path("changes.2")))
		}, "z [] true"},
		"a log that is cut short": {func(l *logged) error {
			size := l.changes.bytes.Load()
			return errors.Join(l.append("d"), l.append("e"), os.Truncate(l.path("changes.2"), size))
		}, "abc [b c] true"},
		"a torn write": {func(l *logged) error {
			return l.rewrite("changes.2", func(b []byte) []byte { return b[:len(b)-3] })
		}, "abc [b] false"},
		"a changed byte": {func(l *logged) error {
			return l.rewrite("changes.2", func(b []byte) []byte { return bytes.Replace(b, []byte("api"), []byte("apo"), 1) })
		}, "ac [b c] true"},
	} {
		l := newLogged(t)
		if err := c.event(l); err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		if got := l.contents(); got != c.contents {
			t.Errorf("%s: %s, expected %s", name, got, c.contents)
		}
	}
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
