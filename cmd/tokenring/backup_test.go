package main

import (
	"archive/tar"
	"bytes"
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/tokenring/tokenring/node/datadir"
)

// usedDataDir returns the path of a data directory with a snapshot, which is locked as by a running node.
func usedDataDir(t *testing.T) string {
	path := t.TempDir()
	d := succeeds(datadir.Open(datadir.Config{Path: path, Cluster: "test", ID: "a"}))
	t.Cleanup(func() { _ = d.Close() })
	if err := d.WriteBuckets(datadir.Head{Continued: true}, slices.Values([]*datadir.Partition{{}})); err != nil {
		t.Fatal(err)
	}
	return path
}

func TestBackup(t *testing.T) {
	var out, errs bytes.Buffer
	if code := run(t.Context(), []string{"backup", usedDataDir(t)}, &out, &errs); code != 0 || errs.Len() > 0 {
		t.Fatalf("exit code %d: %s", code, &errs)
	}
	archive := tar.NewReader(&out)
	for _, want := range []string{"lock", "buckets", "changes.1"} {
		if h, err := archive.Next(); err != nil || h.Name != want {
			t.Fatalf("%+v, %v: want %s", h, err, want)
		}
	}
	if h, err := archive.Next(); !errors.Is(err, io.EOF) {
		t.Errorf("%+v, %v: want the end", h, err)
	}
}

func TestBackupRefusesDirectories(t *testing.T) {
	other := t.TempDir()
	file := filepath.Join(other, "README")
	if err := os.WriteFile(file, []byte("no file of a node"), 0o600); err != nil {
		t.Fatal(err)
	}
	for name, path := range map[string]string{"missing": filepath.Join(other, "missing"), "empty": t.TempDir(), "file": file, "other files": other} {
		var out, errs bytes.Buffer
		code := run(t.Context(), []string{"backup", path}, &out, &errs)
		if code != 1 || out.Len() > 0 {
			t.Errorf("%s: exit code %d, %d bytes and %q", name, code, out.Len(), &errs)
		}
		expectPart(t, name, errs.String(), path+": …--data", path, "PATH")
	}
}

func TestBackupOutputs(t *testing.T) {
	args := []string{"backup", usedDataDir(t)}
	readOnly := succeeds(os.Open(filepath.Join(args[1], "lock")))
	defer readOnly.Close()
	null := succeeds(os.OpenFile(os.DevNull, os.O_WRONLY, 0))
	defer null.Close()
	interrupted, interrupt := context.WithCancel(t.Context())
	interrupt()
	for name, c := range map[string]struct {
		ctx  context.Context
		out  io.Writer
		code int
	}{
		"the null device": {t.Context(), null, 0},
		"a write error":   {t.Context(), readOnly, 1},
		"a signal":        {interrupted, io.Discard, 1},
	} {
		var errs bytes.Buffer
		if code := run(c.ctx, args, c.out, &errs); code != c.code {
			t.Errorf("%s: exit code %d, want %d: %s", name, code, c.code, &errs)
		}
	}
}

func TestBackupRefusesTerminal(t *testing.T) {
	terminal, err := os.OpenFile("/dev/ptmx", os.O_WRONLY, 0)
	if err != nil {
		t.Skip("this system has no pseudoterminal:", err)
	}
	defer terminal.Close()
	var errs bytes.Buffer
	code := run(t.Context(), []string{"backup", t.TempDir()}, terminal, &errs)
	if code != 1 {
		t.Errorf("exit code %d: %s", code, &errs)
	}
	expectPart(t, "", errs.String(), "terminal…")
}
