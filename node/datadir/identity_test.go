package datadir

import (
	"os"
	"path/filepath"
	"testing"
	"time"
)

// moveToCopy continues the test in a copy of the directory.
func (l *logged) moveToCopy() {
	l.must(l.Close())
	c := l.config
	for deadline := time.Now().Add(10 * time.Second); ; {
		c.Path = l.t.TempDir()
		l.must(os.CopyFS(c.Path, os.DirFS(l.config.Path)))
		copied := open(l.t, c)
		// Birth times advance with the kernel's tick, and the original may be younger than one.
		sameTick := l.identity.birth != 0 && copied.identity.birth == l.identity.birth
		if !sameTick || time.Now().After(deadline) {
			l.Dir = copied
			return
		}
	}
}

func TestCopiedDirectory(t *testing.T) {
	stop := func(l *logged) { l.must(l.WriteBuckets(Head{}, withKey("z"))) }
	for name, c := range map[string]struct {
		event    func(*logged)
		contents string
	}{
		"a copy":                    {(*logged).moveToCopy, "abc [b c] outdated"},
		"a copy without the lock":   {func(l *logged) { l.must(os.Remove(l.path("lock"))) }, "abc [b c] outdated"},
		"a lock of v0.4.0":          {func(l *logged) { l.must(l.lock.Truncate(watermarkSize)); l.moveToCopy() }, "abc [b c] whole"},
		"a copy after a stop":       {func(l *logged) { stop(l); l.moveToCopy() }, "z [] outdated"},
		"a stop in a copy":          {func(l *logged) { stop(l); l.moveToCopy(); stop(l) }, "z [] whole"},
		"a release without a mark":  {func(l *logged) { stop(l); l.must(l.lock.Truncate(0)); l.moveToCopy() }, "z [] whole"},
		"a copy of the next run":    {func(l *logged) { stop(l); l.must(l.emptySegment(2)); l.moveToCopy() }, "z [] outdated"},
		"a copy that was only read": {func(l *logged) { l.moveToCopy(); l.contents() }, "abc [b c] outdated"},
		"a copy with a new batch":   {func(l *logged) { l.moveToCopy(); l.must(l.append("d")) }, "abcd [b c d] whole"},
		"a copy with a new snapshot": {func(l *logged) {
			l.moveToCopy()
			l.must(l.WriteBuckets(Head{Continued: true}, withKey("y")))
		}, "y [] whole"},
		"a copy with a failed snapshot": {func(l *logged) {
			l.moveToCopy()
			l.must(os.Mkdir(l.path("buckets.unfinished"), 0o700))
			if l.WriteBuckets(Head{Continued: true}, withKey("y")) == nil {
				t.Error("the snapshot has succeeded")
			}
		}, "abc [b c] outdated"},
		"a new name and mode": {func(l *logged) {
			renamed := filepath.Join(t.TempDir(), "renamed")
			l.must(os.Chmod(l.path("lock"), 0o660), os.Rename(l.config.Path, renamed))
			l.config.Path = renamed
		}, "abc [b c] whole"},
	} {
		l := newLogged(t)
		c.event(l)
		l.restart()
		l.expect(name, c.contents)
	}
}

func TestIdentitiesMatch(t *testing.T) {
	for _, c := range []struct {
		a, b identity
		want bool
	}{
		{identity{1, 7}, identity{2, 7}, false}, // the inode number was reused
		{identity{1, 7}, identity{1, 8}, true},
		{identity{0, 7}, identity{2, 7}, true},
		{identity{1, 7}, identity{0, 8}, false},
	} {
		if c.a.matches(c.b) != c.want || c.b.matches(c.a) != c.want {
			t.Errorf("%v and %v: expected %t", c.a, c.b, c.want)
		}
	}
}

func TestIdentityHook(t *testing.T) {
	l, id := newLogged(t), uint64(1)
	l.config.Identity = func(*os.File) uint64 { return id }
	l.restart()
	l.must(l.append("d"))
	l.moveToCopy()
	l.expect("the same result", "abcd [b c d] whole")
	id++
	l.restart()
	l.expect("another result", "abcd [b c d] outdated")
}
