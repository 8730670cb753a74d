package datadir

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
)

// rename renames the directory as after a crash, and opens it under the new names.
func (l *logged) rename(to Owner) {
	l.t.Helper()
	c := l.config
	l.must(l.Close())
	_, err := Rename(c.Path, to)
	l.must(err)
	c.Cluster, c.ID = to.Cluster, to.ID
	l.Dir = open(l.t, c)
}

func TestRenameKeepsEverything(t *testing.T) {
	l := newLogged(t)
	edits, err := l.Log("edits")
	l.must(err, edits.Append([]byte("an edit")))
	want := l.contents()
	// Shorter names shrink the segment, so an unchanged watermark would lie beyond its end.
	long := Owner{strings.Repeat("c", 60), strings.Repeat("n", 60)}
	l.rename(long)
	l.expect("under longer names", want)
	l.must(l.append("d"), l.append("e"), l.append("f"))
	want = l.contents()
	before, _ := l.readWatermark()
	l.rename(Owner{"c", "m"})
	l.expect("under shorter names", want)
	l.rename(long)
	if after, _ := l.readWatermark(); after != before {
		t.Errorf("the mark has moved from %v to %v", before, after)
	}
	edits, err = l.Log("edits")
	l.must(err)
	if records, err := edits.Read(); err != nil || len(records) != 1 || string(records[0]) != "an edit" {
		t.Errorf("the edits are %q, %v", records, err)
	}
}

// The rename fails at each of its syncs in turn.
func TestInterruptedRename(t *testing.T) {
	for _, to := range []Owner{{"a longer name", "n"}, {"c", "m"}} {
		for failAt, finished := 1, false; !finished; failAt++ {
			l := newLogged(t)
			want, syncs := l.contents(), 0
			l.must(l.Close())
			interrupted := &Dir{config: Config{Path: l.config.Path, Sync: func(*os.File) error {
				syncs++
				if syncs == failAt {
					return syscall.EIO
				}
				return nil
			}}}
			_, err := interrupted.rename(to)
			finished = syncs < failAt
			if finished != (err == nil) {
				t.Fatalf("sync %d of %d has failed, and the error is %v", failAt, syncs, err)
			}
			l.rename(to)
			l.expect("after the repetition", want)
		}
	}
}

func TestRenameRefuses(t *testing.T) {
	l := newLogged(t)
	path := l.config.Path
	if _, err := Rename(path, Owner{ID: "m"}); err == nil || !strings.Contains(err.Error(), "a running node") {
		t.Errorf("in use: %v", err)
	}
	l.must(l.Close())
	stranger := open(t, Config{Path: t.TempDir(), Cluster: "c", ID: "stranger"})
	edits, err := stranger.Log("edits")
	l.must(err, edits.Append([]byte("an edit")), os.Link(edits.path(), filepath.Join(path, "edits")))
	if _, err := Rename(path, Owner{ID: "m"}); err == nil || !strings.Contains(err.Error(), `"stranger"`) {
		t.Errorf("with a file of another node: %v", err)
	}
	if owner, err := OwnerOf(path); owner != (Owner{"c", "n"}) {
		t.Errorf("the owner is now %v, %v", owner, err)
	}
	empty := t.TempDir()
	_, err = Rename(empty, Owner{ID: "m"})
	if files, _ := os.ReadDir(empty); !errors.Is(err, fs.ErrNotExist) || len(files) > 0 {
		t.Errorf("an empty directory: %v, and now has %v", err, files)
	}
}
