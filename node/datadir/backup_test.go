package datadir

import (
	"archive/tar"
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
)

func (l *logged) backup() []byte {
	l.t.Helper()
	var archive bytes.Buffer
	l.must(Backup(l.config.Path, &archive))
	return archive.Bytes()
}

// extract writes the files of an archive into a directory, and returns their names.
func extract(t *testing.T, archive []byte, path string) (names []string) {
	t.Helper()
	for r := tar.NewReader(bytes.NewReader(archive)); ; {
		h, err := r.Next()
		if errors.Is(err, io.EOF) {
			return names
		}
		if err != nil || h.Mode != 0o600 {
			t.Fatalf("%+v: %v", h, err)
		}
		content, err := io.ReadAll(r)
		if err := errors.Join(err, os.WriteFile(filepath.Join(path, h.Name), content, 0o600)); err != nil {
			t.Fatal(err)
		}
		names = append(names, h.Name)
	}
}

// restore opens a new directory with the files of an archive.
func (l *logged) restore(archive []byte) *logged {
	c := l.config
	c.Path = l.t.TempDir()
	extract(l.t, archive, c.Path)
	return &logged{Dir: open(l.t, c), t: l.t}
}

// The batches have the keys 1, 2 and so on, and a snapshot has the last key before it. Each backup must go on from its snapshot
// without a gap, up to at least the last batch that had been written when it began.
func TestBackupWhileWriting(t *testing.T) {
	l := newLogged(t)
	l.must(l.WriteBuckets(Head{Continued: true}, withKey("0")))
	var begun, written, snapshots atomic.Int64
	var stop atomic.Bool
	var writers sync.WaitGroup
	defer writers.Wait()
	defer stop.Store(true)
	repeat := func(write func() error) {
		for !stop.Load() {
			if err := write(); err != nil {
				t.Error(err)
				return
			}
		}
	}
	writers.Go(func() {
		repeat(func() error {
			defer written.Add(1)
			return l.append(fmt.Sprint(begun.Add(1))) // as in a node, the state changes before it is logged
		})
	})
	writers.Go(func() {
		repeat(func() error {
			defer snapshots.Add(1)
			return l.WriteBuckets(Head{Continued: true}, func(yield func(*Partition) bool) {
				withKey(fmt.Sprint(begun.Load()))(yield)
			})
		})
	})
	for i := 0; (i < 100 || snapshots.Load() < 20) && !t.Failed(); i++ {
		least := written.Load()
		restored := l.restore(l.backup())
		var reached int64
		h, err := restored.ReadBuckets(func(p *Partition) {
			n, _ := strconv.ParseInt(p.Buckets[0].Key, 10, 64)
			if p.Changes && n > reached+1 {
				t.Errorf("batch %d follows %d", n, reached)
			}
			reached = max(reached, n)
		})
		l.must(err, restored.Close())
		if verdict(h) != "outdated" || reached < least {
			t.Errorf("backup %d is %s and reaches batch %d, expected outdated and %d", i, verdict(h), reached, least)
		}
	}
}

func TestBackupContents(t *testing.T) {
	l := newLogged(t)
	appendTo(t, openLog(t, l.Dir), "an edit")
	for _, name := range []string{"buckets.unfinished", "edits.damaged-1", "changes.failed", "changes.1"} {
		l.must(os.WriteFile(l.path(name), nil, 0o600))
	}
	l.must(os.Mkdir(l.path("lost+found"), 0o700), os.Chmod(l.path("edits"), 0o644))
	l.must(l.rewrite("changes.2", func(b []byte) []byte { return append(b, "a torn batch"...) }))
	archive := l.backup()
	if got, want := extract(t, archive, t.TempDir()), []string{"lock", "edits", "buckets", "changes.2"}; !slices.Equal(got, want) {
		t.Errorf("files %q, want %q", got, want)
	}
	restored := l.restore(archive)
	checkLog(t, openLog(t, restored.Dir), "an edit")
	restored.expect("the restored directory", "abc [b c] outdated")
	restored.must(restored.append("d"))
	restored.restart()
	restored.expect("after its first run", "abcd [b c d] whole")
}

func TestBackupFollowsLinkToLog(t *testing.T) {
	l := newLogged(t)
	appendTo(t, openLog(t, l.Dir), "an edit")
	moved := filepath.Join(t.TempDir(), "edits")
	l.must(os.Rename(l.path("edits"), moved), os.Symlink(moved, l.path("edits")), os.Symlink("nowhere", l.path("dangling")))
	checkLog(t, openLog(t, l.restore(l.backup()).Dir), "an edit")
}

func TestBackupOfLogThatIsBeingWritten(t *testing.T) {
	l := newLogged(t)
	appendTo(t, openLog(t, l.Dir), "an edit", "a later edit")
	l.must(l.rewrite("edits", func(b []byte) []byte { return b[:len(b)-1] }))
	checkLog(t, openLog(t, l.restore(l.backup()).Dir), "an edit")
}

func TestBackupLeavesOutOtherFiles(t *testing.T) {
	l := newLogged(t)
	appendTo(t, openLog(t, l.Dir), "an edit")
	first := l.backup()
	l.must(os.WriteFile(l.path("backup-monday"), first, 0o600), os.WriteFile(l.path("backup-tuesday"), nil, 0o600))
	if got, want := extract(t, l.backup(), t.TempDir()), extract(t, first, t.TempDir()); !slices.Equal(got, want) {
		t.Errorf("files %q, want %q", got, want)
	}
	l.must(l.rewrite("edits", func(b []byte) []byte { return make([]byte, len(b)) }))
	if err := Backup(l.config.Path, io.Discard); err == nil || !strings.Contains(err.Error(), "edits cannot be read completely") {
		t.Errorf("a log that has lost its head is taken for another file: %v", err)
	}
}

// tar extracts an archive that ends between two files without an error.
func TestTruncatedBackupHasNoUsageWithoutItsLimits(t *testing.T) {
	l := newLogged(t)
	appendTo(t, openLog(t, l.Dir), "an edit")
	archive := l.backup()
	rest := bytes.NewReader(archive)
	for r := tar.NewReader(rest); ; {
		h, err := r.Next()
		if errors.Is(err, io.EOF) {
			return
		}
		l.must(err)
		const block = 512
		end := len(archive) - rest.Len() + (int(h.Size)+block-1)/block*block
		restored := l.restore(archive[:end])
		partitions := 0
		head, err := restored.ReadBuckets(func(*Partition) { partitions++ })
		edits, editsErr := openLog(t, restored.Dir).Read()
		l.must(err, editsErr)
		if !head.Outdated || partitions > 0 && len(edits) == 0 {
			t.Errorf("up to %s, the archive is %s, and has %d partitions and %d edits", h.Name, verdict(head), partitions, len(edits))
		}
	}
}

func TestBackupIsAlwaysOutdated(t *testing.T) {
	stop := func(l *logged) { l.must(l.WriteBuckets(Head{}, withKey("z"))) }
	for name, c := range map[string]struct {
		before   func(*logged)
		contents string
	}{
		"a running node": {func(*logged) {}, "abc [b c] outdated"},
		"a stopped node": {stop, "z [] outdated"},
		"a second run":   {func(l *logged) { stop(l); l.restart(); l.must(l.append("d")) }, "zd [d] outdated"},
	} {
		l := newLogged(t)
		c.before(l)
		archive := l.backup()
		l.restore(archive).expect(name, c.contents)

		for range 2 { // a run that rotates twice leaves a hole behind the archive's segments
			l.restart()
			l.must(l.append("later"), l.WriteBuckets(Head{Continued: true}, withKey("later")), l.append("later"))
		}
		extract(t, archive, l.config.Path)
		for range 2 {
			l.restart()
			l.expect(name+", over existing files", c.contents)
		}
	}
}

func TestBackupBeforeTheFirstSnapshot(t *testing.T) {
	l := &logged{Dir: open(t, newMachine().config(t.TempDir())), t: t}
	l.must(l.append("a"))
	archive := l.backup()
	l.restore(archive).expect("in a new directory", "a [a] outdated")
	l.must(l.WriteBuckets(Head{Continued: true}, withKey("b")), l.append("c"))
	extract(t, archive, l.config.Path)
	l.restart()
	l.expect("beside a newer snapshot", "bac [a c] outdated")
}

func TestBackupRefusesDamage(t *testing.T) {
	flip := func(b []byte) []byte { return bytes.Replace(b, []byte("api"), []byte("apo"), 1) }
	for want, harm := range map[string]func(*logged) error{
		"buckets cannot be read completely":   func(l *logged) error { return l.rewrite("buckets", flip) },
		"changes.2 cannot be read completely": func(l *logged) error { return l.rewrite("changes.2", flip) },
		"is missing":                          func(l *logged) error { return os.Remove(l.path("buckets")) },
		"expected a regular file":             func(l *logged) error { return os.Mkdir(l.path("changes.3"), 0o700) },
		"changes.2 is cut short": func(l *logged) error {
			return errors.Join(l.emptySegment(3), os.Truncate(l.path("changes.2"), 50))
		},
		"edits cannot be read completely": func(l *logged) error {
			appendTo(t, openLog(t, l.Dir), "api", "a later edit")
			return l.rewrite("edits", flip)
		},
		`belongs to node "a"`: func(l *logged) error {
			return copyFile("testdata/format-1/edits", l.path("edits"))
		},
	} {
		l := newLogged(t)
		l.must(harm(l))
		var archive bytes.Buffer
		if err := Backup(l.config.Path, &archive); err == nil || !strings.Contains(err.Error(), want) || archive.Len() > 0 {
			t.Errorf("%v and %d bytes, expected %q and none", err, archive.Len(), want)
		}
	}
}

// A limitedWriter fails once its room, in bytes, is used up.
type limitedWriter struct{ room int }

func (w *limitedWriter) Write(b []byte) (int, error) {
	if len(b) > w.room {
		return 0, syscall.ENOSPC
	}
	w.room -= len(b)
	return len(b), nil
}

func TestBackupReportsWriteErrors(t *testing.T) {
	l := newLogged(t)
	for room := len(l.backup()) - 1; room >= 0; room -= 100 {
		if err := Backup(l.config.Path, &limitedWriter{room}); !errors.Is(err, syscall.ENOSPC) {
			t.Errorf("with room for %d bytes: %v", room, err)
		}
	}
}
