package datadir

import (
	"bytes"
	"encoding/binary"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

func TestDirectoryOfAnotherProcess(t *testing.T) {
	c := newMachine().config(t.TempDir())
	d := open(t, c)
	write(t, d, partitions(t, 3))
	if _, err := Open(c); !errors.Is(err, errInUse) || !strings.Contains(err.Error(), c.Path) {
		t.Errorf("opened twice: %v", err)
	}
	for range 2 {
		if err := d.Close(); err != nil {
			t.Error(err)
		}
	}
	if parts, _ := read(t, open(t, c)); len(parts) != 3 {
		t.Errorf("%d partitions are left", len(parts))
	}
}

// A node that ends late must not write what its successor reads.
func TestNothingIsWrittenAfterClose(t *testing.T) {
	d := open(t, newMachine().config(t.TempDir()))
	l := openLog(t, d)
	if err := d.Close(); err != nil {
		t.Fatal(err)
	}
	_, readBuckets := d.ReadBuckets(func(*Partition) {})
	_, readLog := l.Read()
	_, newLog := d.Log("limits")
	for what, err := range map[string]error{
		"WriteBuckets": d.WriteBuckets(Head{}, slices.Values(partitions(t, 1))), "ReadBuckets": readBuckets, "Log": newLog,
		"Append": l.Append([]byte("x")), "Replace": l.Replace(nil), "Read": readLog,
	} {
		if !errors.Is(err, errClosed) {
			t.Errorf("%s: %v", what, err)
		}
	}
	checkFiles(t, d.config.Path, "lock")
}

func TestDirectoryThatCannotBeWritten(t *testing.T) {
	file := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(file, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	for _, path := range []string{file, filepath.Join(file, "below")} {
		if _, err := Open(newMachine().config(path)); err == nil || !strings.Contains(err.Error(), file) {
			t.Errorf("%s: %v", path, err)
		}
	}
	t.Run("read only", func(t *testing.T) {
		if os.Getuid() == 0 {
			t.Skip("root may write to every directory")
		}
		c := newMachine().config(t.TempDir())
		if err := open(t, c).Close(); err != nil { // so that the lock exists
			t.Fatal(err)
		}
		if err := os.Chmod(c.Path, 0o500); err != nil {
			t.Fatal(err)
		}
		defer os.Chmod(c.Path, 0o700) // so that the test can remove it
		if _, err := Open(c); !errors.Is(err, os.ErrPermission) || !strings.Contains(err.Error(), c.Path) {
			t.Errorf("opened a directory that is read only: %v", err)
		}
	})
}

// Files that were copied from another node make Open fail, and stay unchanged.
func TestFilesOfAnotherNode(t *testing.T) {
	for name, fill := range map[string]func(*Dir){
		"buckets": func(d *Dir) { write(t, d, partitions(t, 3)) },
		"edits":   func(d *Dir) { appendTo(t, openLog(t, d), "an edit") },
	} {
		c := newMachine().config(t.TempDir())
		d := open(t, c)
		fill(d)
		if err := d.Close(); err != nil {
			t.Fatal(err)
		}
		cluster, id := c, c
		cluster.Cluster, id.ID = "other", "b"
		for _, c := range []Config{cluster, id} {
			var foreign *ForeignError
			_, err := Open(c)
			if !errors.As(err, &foreign) || *foreign != (ForeignError{d.path(name), "test", "a"}) {
				t.Errorf("%s: %v", name, err)
			}
		}
		if err := open(t, c).Close(); err != nil {
			t.Errorf("%s: its own node is refused too: %v", name, err)
		}
	}
}

// After a rollback to this release, the files of the later one stay unchanged.
func TestNewerFormat(t *testing.T) {
	c := newMachine().config(t.TempDir())
	newer := binary.LittleEndian.AppendUint32([]byte(magic), format+1)
	newer = append(appendChecksum(newer, 0), "what nobody knows yet"...)
	for _, name := range []string{"buckets", "edits"} {
		if err := os.WriteFile(filepath.Join(c.Path, name), newer, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	d := open(t, c)
	l := openLog(t, d)
	_, readBuckets := d.ReadBuckets(func(*Partition) { t.Error("a partition was read") })
	_, readLog := l.Read()
	for what, err := range map[string]error{
		"ReadBuckets": readBuckets, "WriteBuckets": d.WriteBuckets(Head{}, slices.Values(partitions(t, 1))),
		"Read": readLog, "Append": l.Append([]byte("x")), "Replace": l.Replace(nil),
	} {
		var n *NewerError
		if !errors.As(err, &n) || n.Format != format+1 || !strings.Contains(err.Error(), c.Path) {
			t.Errorf("%s: %v", what, err)
		}
	}
	for _, name := range []string{"buckets", "edits"} {
		if b, err := os.ReadFile(d.path(name)); err != nil || !bytes.Equal(b, newer) {
			t.Errorf("%s has changed: %v", name, err)
		}
	}
}
