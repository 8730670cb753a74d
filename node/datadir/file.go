package datadir

import (
	"bufio"
	"cmp"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"path/filepath"
)

// A ForeignError says that a file belongs to another cluster or node, as after it was copied by mistake.
type ForeignError struct {
	Path        string
	Cluster, ID string // the node that wrote the file
}

func (e *ForeignError) Error() string {
	return fmt.Sprintf("%s belongs to node %q of cluster %q: expected a separate data directory for each node, "+
		"or the same names if this node takes over from that one", e.Path, e.ID, e.Cluster)
}

// A NewerError says that a later release has written a file. The file is neither read nor changed.
type NewerError struct {
	Path   string
	Format uint32
}

func (e *NewerError) Error() string {
	return fmt.Sprintf("%s has format %d, and this release knows formats up to %d: expected a later release, or another "+
		"data directory. The file stays as it is", e.Path, e.Format, format)
}

// A file is a snapshot, a segment or a log that is open for reading.
type file struct {
	reader
	f *os.File
}

func (f *file) Close() error { return f.f.Close() }

// read opens a file, positioned after its header and the record that names its node. A damaged header is not an error, since the
// records after it may be intact.
func (d *Dir) read(name string) (*file, error) {
	f, err := os.Open(d.path(name))
	if err != nil {
		return nil, err
	}
	r := &file{f: f}
	if err := d.readHeader(r); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return r, nil
}

func (d *Dir) readHeader(r *file) error {
	info, err := r.f.Stat()
	if err != nil {
		return err
	}
	r.reader = reader{file: r.f, size: info.Size()}
	switch n, err := formatOf(r.f); {
	case err != nil:
		return err
	case n > format:
		return &NewerError{Path: r.f.Name(), Format: n}
	case n == 0:
		r.damaged = true
		return nil
	}
	r.at = int64(fileHeaderSize)
	kind, next, err := r.reader.read(r.at)
	if err != nil || kind != kindOwner {
		return nil // the caller reads this record again, and handles any damage
	}
	owner := decoder{rest: r.body}
	cluster, id := owner.text(), owner.text()
	if !owner.bad && (cluster != d.config.Cluster || id != d.config.ID) {
		return &ForeignError{Path: r.f.Name(), Cluster: cluster, ID: id}
	}
	r.at = next
	return nil
}

// checkHeader returns an error if a file must not be written: it is unreadable, belongs to another node, or has a newer format.
// A missing file is fine.
func (d *Dir) checkHeader(name string) error {
	f, err := d.read(name)
	if err != nil {
		return ignoreMissing(err)
	}
	return f.Close()
}

// A writer writes records to a file, through a buffer.
type writer struct {
	*bufio.Writer
	record []byte
}

func (w *writer) add(kind byte, body []byte) error {
	if uint64(len(body)) > math.MaxUint32 {
		return fmt.Errorf("a record has %d bytes: expected less than 4 GiB", len(body))
	}
	w.record = appendRecord(w.record[:0], kind, body)
	_, err := w.Write(w.record)
	return err
}

func (w *writer) addEntries(records [][]byte) error {
	for _, r := range records {
		if err := w.add(kindEntry, r); err != nil {
			return err
		}
	}
	return nil
}

// appendToFile appends records to a file, syncs it, and returns its size. On failure it truncates the file to its former size.
// If that fails too, readers skip the partial record.
func (d *Dir) appendToFile(name string, write func(*writer) error) (size int64, err error) {
	f, err := os.OpenFile(d.path(name), os.O_WRONLY, 0)
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	if size, err = f.Seek(0, io.SeekEnd); err != nil {
		return 0, err
	}
	w := &writer{Writer: bufio.NewWriterSize(f, 64<<10)}
	if err = cmp.Or(write(w), w.Flush()); err == nil {
		err = d.config.Sync(f)
	}
	if err != nil {
		return size, errors.Join(err, f.Truncate(size))
	}
	return f.Seek(0, io.SeekCurrent)
}

// replace replaces a file atomically: it writes a temporary file, syncs it and renames it.
func (d *Dir) replace(name string, write func(*writer) error) error {
	if err := d.checkHeader(name); err != nil {
		return err
	}
	path := d.path(name)
	f, err := os.OpenFile(path+tempSuffix, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	return d.commitFile(f, path, d.writeAndSync(f, write))
}

// commitFile closes a new file and renames it to path. If writing it has failed with err, it removes the file instead.
func (d *Dir) commitFile(f *os.File, path string, err error) error {
	if err = errors.Join(err, f.Close()); err == nil {
		err = os.Rename(f.Name(), path)
	}
	if err != nil {
		return errors.Join(err, ignoreMissing(os.Remove(f.Name())))
	}
	return syncDir(d.config.Path, d.config.Sync)
}

func (d *Dir) ownerRecord() []byte { return appendText(appendText(nil, d.config.Cluster), d.config.ID) }

func (d *Dir) writeAndSync(f *os.File, write func(*writer) error) error {
	w := &writer{Writer: bufio.NewWriterSize(f, 256<<10)}
	if _, err := w.Write(appendFileHeader(nil)); err != nil {
		return err
	}
	if err := w.add(kindOwner, d.ownerRecord()); err != nil {
		return err
	}
	if err := write(w); err != nil {
		return err
	}
	if err := w.Flush(); err != nil {
		return err
	}
	return d.config.Sync(f)
}

// preserveDamaged keeps a damaged file for the operator, as a hard link named NAME.damaged-TIME. The original name stays until
// the file is replaced, so that its readable records survive another crash.
func (d *Dir) preserveDamaged(name string) error {
	path := d.path(name)
	aside := path + ".damaged-" + d.timestamp()
	if again := d.preservedName(path); again != "" {
		aside = again
	} else if os.Link(path, aside) != nil { // some file systems have no hard links
		if err := copyFile(path, aside); err != nil {
			return fmt.Errorf("set a damaged file aside: %w", err)
		}
	}
	d.config.Logger.Warn("a file of the data directory is damaged: this node continues with the part that is readable, "+
		"and has kept the file under another name", "file", path, "kept", aside)
	return nil
}

// timestamp returns the time for the name of a file that is set aside.
func (d *Dir) timestamp() string { return d.config.Clock().Wall.UTC().Format("20060102T150405.000Z") }

func copyFile(from, to string) error {
	b, err := os.ReadFile(from)
	if err != nil {
		return err
	}
	if err := os.WriteFile(to, b, 0o600); err != nil {
		return errors.Join(err, ignoreMissing(os.Remove(to)))
	}
	return nil
}

// preservedName returns the hard link that preserveDamaged has already made for a file, or "".
func (d *Dir) preservedName(path string) string {
	file, err := os.Stat(path)
	if err != nil {
		return ""
	}
	names, _ := filepath.Glob(path + ".damaged-*") // may find nothing if the path contains glob characters
	for _, name := range names {
		if other, err := os.Stat(name); err == nil && os.SameFile(file, other) {
			return name
		}
	}
	return ""
}
