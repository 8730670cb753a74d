package datadir

import (
	"bytes"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/support/testseed"
)

// A harm is one way in which a file was damaged.
type harm struct {
	name string
	file []byte
}

// has reports whether the file still contains a record intact.
func (h harm) has(record []byte) bool { return bytes.Contains(h.file, record) }

// harms damages a file at one random offset, in several ways. It removes fewer bytes than a record has. Otherwise the reader
// could skip an intact record too, since it trusts the length in an intact header.
func harms(r *rand.Rand, file []byte) []harm {
	at := r.IntN(len(file))
	end := min(len(file), at+1+r.IntN(200))
	flipped := slices.Clone(file)
	flipped[at] ^= byte(1 + r.IntN(255))
	return []harm{
		{"flip", flipped},
		{"overwritten", slices.Concat(file[:at], bytes.Repeat([]byte("x"), end-at), file[end:])},
		{"missing", slices.Concat(file[:at], file[min(end, at+12):])},
		{"added", slices.Concat(file[:at], []byte("something else"), file[at:])},
		{"cut off", file[:at:at]},
	}
}

// recordsOf returns the records of one kind as they stand in a file, and where the first of them begins.
func recordsOf(t *testing.T, file []byte, kind byte) (records [][]byte, first int) {
	t.Helper()
	r := &reader{file: bytes.NewReader(file), size: int64(len(file)), at: int64(fileHeaderSize)}
	for r.at < r.size {
		from := r.at
		k, _, err := r.next()
		if err != nil || r.damaged {
			t.Fatal("a new file is damaged", err)
		}
		if k != kind {
			continue
		}
		if records = append(records, file[from:r.at]); len(records) == 1 {
			first = int(from)
		}
	}
	return records, first
}

func aside(t *testing.T, path string) []string {
	t.Helper()
	names, err := filepath.Glob(filepath.Join(path, "*.damaged-*"))
	if err != nil {
		t.Fatal(err)
	}
	return names
}

// However the snapshot is damaged, exactly the partitions whose records are intact are read, unchanged.
func TestDamagedBuckets(t *testing.T) {
	m, r := newMachine(), testseed.Rand(t)
	path := t.TempDir()
	var said bytes.Buffer
	c := m.config(path)
	c.Logger = slog.New(slog.NewTextHandler(&said, nil))
	d := open(t, c)
	parts := partitions(t, 30)
	write(t, d, parts)
	file, err := os.ReadFile(d.path("buckets"))
	if err != nil {
		t.Fatal(err)
	}
	records, _ := recordsOf(t, file, kindPartition)
	for range 150 {
		for _, h := range harms(r, file) {
			said.Reset()
			if err := os.WriteFile(d.path("buckets"), h.file, 0o600); err != nil {
				t.Fatal(err)
			}
			var want []*Partition
			for i, record := range records {
				if h.has(record) {
					want = append(want, parts[i])
				}
			}
			got, _ := read(t, d)
			if !reflect.DeepEqual(got, want) {
				t.Fatalf("%s: %d partitions came back, want %d", h.name, len(got), len(want))
			}
			kept := aside(t, path)
			if len(kept) != 1 || !strings.Contains(said.String(), kept[0]) {
				t.Fatalf("%s: set aside as %q, and the log says %q", h.name, kept, &said)
			}
			if b, err := os.ReadFile(kept[0]); err != nil || !bytes.Equal(b, h.file) {
				t.Fatalf("%s: the file that was set aside differs: %v", h.name, err)
			}
			if err := os.Remove(kept[0]); err != nil {
				t.Fatal(err)
			}
		}
	}
}

// A damaged file stays in use until it is replaced, even across another crash.
func TestDamagedFileSurvivesACrash(t *testing.T) {
	m, path := newMachine(), t.TempDir()
	d := open(t, m.config(path))
	write(t, d, partitions(t, 30))
	if err := os.Truncate(d.path("buckets"), 1000); err != nil {
		t.Fatal(err)
	}
	first, _ := read(t, d)
	m.Wall = m.Wall.Add(time.Second) // nothing refills, since elapsed time is measured by Up
	again, _ := read(t, d)
	if len(first) == 0 || !reflect.DeepEqual(first, again) {
		t.Errorf("%d partitions, and %d after a crash", len(first), len(again))
	}
	write(t, d, partitions(t, 10))
	if kept := aside(t, path); len(kept) != 1 {
		t.Errorf("one damaged file was set aside as %q", kept)
	}
	if parts, _ := read(t, d); len(parts) != 10 {
		t.Errorf("%d partitions after the next file", len(parts))
	}
}

// A log keeps all records whose bytes are whole, and those that are added later. A record that is cut off at
// the end gets a warning, but the file is not set aside.
func TestDamagedLog(t *testing.T) {
	r := testseed.Rand(t)
	d := open(t, newMachine().config(t.TempDir()))
	var edits []string
	for i := range 20 {
		edits = append(edits, strings.Repeat(fmt.Sprint("edit ", i, " "), 1+i%4))
	}
	appendTo(t, openLog(t, d), edits...)
	file, err := os.ReadFile(d.path("edits"))
	if err != nil {
		t.Fatal(err)
	}
	records, first := recordsOf(t, file, kindEntry)
	for range 30 {
		for _, h := range append(harms(r, file), zerosAtTheEnd(r, file)) {
			if err := os.WriteFile(d.path("edits"), h.file, 0o600); err != nil {
				t.Fatal(err)
			}
			var want []string
			for i, record := range records {
				if h.has(record) {
					want = append(want, edits[i])
				}
			}
			l := openLog(t, d)
			checkLog(t, l, want...)
			appendTo(t, l, "later")
			checkLog(t, openLog(t, d), append(want, "later")...)
			kept := aside(t, d.config.Path)
			switch powerCut := len(h.file) >= first && (h.name == "cut off" || h.name == "zeros at the end"); {
			case powerCut && len(kept) > 0, h.name == "flip" && len(kept) != 1:
				t.Errorf("%s: set aside as %q", h.name, kept)
			}
			for _, name := range kept {
				if err := os.Remove(name); err != nil {
					t.Fatal(err)
				}
			}
			if t.Failed() {
				t.FailNow()
			}
		}
	}
}

func TestTruncatedLogWarns(t *testing.T) {
	var said bytes.Buffer
	c := newMachine().config(t.TempDir())
	c.Logger = slog.New(slog.NewTextHandler(&said, nil))
	d := open(t, c)
	appendTo(t, openLog(t, d), "first", "second")
	if err := os.Truncate(d.path("edits"), openLog(t, d).Size()-3); err != nil || said.Len() > 0 {
		t.Fatal(err, said.String())
	}
	if checkLog(t, openLog(t, d), "first"); !strings.Contains(said.String(), "is cut off") {
		t.Errorf("no warning in %q", &said)
	}
}

// zerosAtTheEnd is what some file systems leave after a power cut: the new length, but not yet the content.
func zerosAtTheEnd(r *rand.Rand, file []byte) harm {
	return harm{"zeros at the end", slices.Concat(file[:len(file)-1-r.IntN(100)], make([]byte, 1000))}
}
