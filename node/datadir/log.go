package datadir

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
)

// A Log is an append-only file of records, which can also be replaced as a whole. Its methods may be called concurrently.
type Log struct {
	dir  *Dir
	name string
}

// Log opens the log with a name such as "edits", which must not contain a dot. The file is created by the first write.
//
// A last record that a power loss has torn is dropped, since Append never confirmed it. Other damage causes a warning, and the
// readable records are kept.
func (d *Dir) Log(name string) (*Log, error) {
	l := &Log{d, name}
	err := l.wrapError("open", d.logs.read(l.repair))
	var newer *NewerError
	if err != nil && !errors.As(err, &newer) { // the methods of the Log return a NewerError instead
		return nil, err
	}
	return l, nil
}

// Read returns all records.
func (l *Log) Read() (records [][]byte, err error) {
	err = l.dir.logs.read(func() error {
		records, _, err = l.read()
		return err
	})
	return records, l.wrapError("read", err)
}

// Append appends records and syncs them. After an error the log is unchanged. A power loss during the call may leave a prefix
// of the records.
func (l *Log) Append(records ...[]byte) error {
	return l.wrapError("write", l.dir.logs.run(func() error {
		if err := l.dir.checkHeader(l.name); err != nil {
			return err
		}
		_, err := l.dir.appendToFile(l.name, func(w *writer) error { return w.addEntries(records) })
		if errors.Is(err, fs.ErrNotExist) {
			return l.replace(records)
		}
		return err
	}))
}

// Replace replaces all records at once. After an error, or if the power fails, the log has the old ones or
// the new ones.
func (l *Log) Replace(records [][]byte) error {
	return l.wrapError("write", l.dir.logs.run(func() error { return l.replace(records) }))
}

// Size returns how many bytes the file has, or 0 if there is none.
func (l *Log) Size() int64 {
	info, err := os.Stat(l.path())
	if err != nil {
		return 0
	}
	return info.Size()
}

func (l *Log) path() string { return l.dir.path(l.name) }

// wrapError adds the operation and the name of the log to an error, if there is one.
func (l *Log) wrapError(what string, err error) error {
	if err != nil {
		return fmt.Errorf("%s the %s: %w", what, l.name, err)
	}
	return nil
}

func (l *Log) replace(records [][]byte) error {
	return l.dir.replace(l.name, func(w *writer) error { return w.addEntries(records) })
}

// read returns all intact records, and the reader, whose fields show whether the file is damaged or truncated.
func (l *Log) read() ([][]byte, *reader, error) {
	f, err := l.dir.read(l.name)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, &reader{}, nil
	}
	if err != nil {
		return nil, nil, err
	}
	defer f.Close()
	records, err := f.entries()
	return records, &f.reader, err
}

// entries reads the intact records of a log. A torn last record does not count as damage.
func (r *reader) entries() (records [][]byte, err error) {
	err = r.all(func(kind byte, body []byte) {
		if kind == kindEntry {
			records = append(records, bytes.Clone(body))
		}
	})
	if err == nil && r.at < r.size {
		var cut bool
		cut, err = r.hasTornTail()
		r.damaged = r.damaged || !cut
	}
	return records, err
}

// repair removes damaged and torn records from the file, so that new records can be appended.
func (l *Log) repair() error {
	records, r, err := l.read()
	switch {
	case err != nil:
		return err
	case r.damaged:
		if err := l.dir.preserveDamaged(l.name); err != nil {
			return err
		}
		return l.replace(records)
	case r.at < r.size:
		l.dir.config.Logger.Warn("the last record of a file is cut off, and is dropped. After a power loss, it is a change that was "+
			"not confirmed. Otherwise the file was truncated, and its later records are missing", "file", l.path())
		return os.Truncate(l.path(), r.at)
	}
	return nil
}
