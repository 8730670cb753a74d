package datadir

import (
	"errors"
	"os"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// slowly makes each sync take the time in the result.
func (l *logged) slowly() *atomic.Int64 {
	var delay atomic.Int64
	l.fault = func() error {
		time.Sleep(time.Duration(delay.Load()))
		return nil
	}
	return &delay
}

func (l *logged) expectMarker(when string, want bool) {
	l.t.Helper()
	synctest.Wait()
	if _, err := os.Stat(l.path(failureMarkerName)); (err == nil) != want {
		l.t.Errorf("%s: the marker exists: %t, expected %t", when, err == nil, want)
	}
}

func TestLateWrite(t *testing.T) {
	for name, then := range map[string]func(*logged) error{
		"a write in time": func(l *logged) error { return l.append("e") },
		"a graceful stop": func(l *logged) error { return l.WriteBuckets(Head{}, withKey("z")) },
	} {
		synctest.Test(t, func(t *testing.T) {
			l := newLogged(t)
			delay := l.slowly()
			delay.Store(int64(3 * time.Second))
			done := make(chan error)
			go func() { done <- l.append("d") }()
			time.Sleep(lateAfter - time.Millisecond)
			l.expectMarker("before the write is late", false)
			time.Sleep(2 * time.Millisecond)
			l.expectMarker("while the write hangs", true)
			l.must(<-done)
			l.expectMarker("after the late write", true)
			l.expect("after the late write", "abcd [b c d] outdated")

			delay.Store(int64(lateAfter - time.Millisecond))
			l.must(then(l))
			time.Sleep(time.Minute)
			l.expectMarker("after "+name, false)
		})
	}
}

func TestLateWriteBehindRotation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, back := newLogged(t), make(chan struct{})
		l.fault = func() error { <-back; return nil }
		go func() { _ = l.WriteBuckets(Head{Continued: true}, withKey("z")) }()
		synctest.Wait()
		go func() { _ = l.append("d") }()
		time.Sleep(lateAfter + time.Millisecond)
		l.expectMarker("while the write waits", true)
		close(back)
		l.expectMarker("after the late write", true)
	})
}

func TestLateWriteThatFailsAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, back := newLogged(t), make(chan struct{})
		l.fault = func() error { <-back; return nil }
		if err := l.WriteBuckets(Head{Continued: true}, withKey("z")); !errors.Is(err, errHung) {
			t.Errorf("the snapshot: %v", err)
		}
		l.expectMarker("before a write of changes", false)
		if err := l.append("d"); !errors.Is(err, errHung) {
			t.Errorf("the write: %v", err)
		}
		l.expectMarker("after the failed write", true)
		close(back)
		l.expectMarker("once the disk responds", true)
		l.must(l.append("e"))
		l.expectMarker("after a write in time", false)
	})
}

// A write that its caller has abandoned must neither remove the marker nor bring it back.
func TestLateWriteThatWasAbandoned(t *testing.T) {
	for _, stop := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			l := newLogged(t)
			delay := l.slowly()
			delay.Store(int64(time.Minute))
			if err := l.append("d"); !errors.Is(err, errHung) {
				t.Errorf("the write: %v", err)
			}
			delay.Store(0)
			want := "abcd [b c d] outdated"
			if stop {
				l.must(l.WriteBuckets(Head{}, withKey("z")))
				want = "z [] whole"
			}
			time.Sleep(2 * time.Minute)
			l.expect("after the write has returned", want)
		})
	}
}

// Whether or not the write counts as late, the next one in time leaves no marker.
func TestLateWriteAtTheDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLogged(t)
		delay := l.slowly()
		for range 100 {
			delay.Store(int64(lateAfter))
			l.must(l.append("d"))
			delay.Store(0)
			l.must(l.append("e"))
			l.expectMarker("after a write in time", false)
		}
		time.Sleep(time.Minute)
	})
}

func TestLateWriteWithoutMarker(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLogged(t)
		l.must(os.Symlink("missing/file", l.path(failureMarkerName))) // so that it cannot be created
		delay := l.slowly()
		delay.Store(int64(2 * time.Second))
		l.must(l.append("d"))
		l.expect("after the late write", "abcd [b c d] outdated")
		delay.Store(0)
		l.must(l.append("e"))
		l.expect("after a write in time", "abcde [b c d e] whole")
	})
}

func TestLateWriteRestoresTheMarker(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLogged(t)
		l.slowly().Store(int64(2 * time.Second))
		l.must(l.append("d"), os.Remove(l.path(failureMarkerName)), l.append("e"))
		l.expectMarker("after the second late write", true)
		time.Sleep(time.Minute)
	})
}
