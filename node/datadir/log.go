package datadir

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
)

// A Log is a file of records that only grows until it is replaced. Its methods may be called concurrently.
type Log struct {
	dir  *Dir
	name string
}

// Log returns the log with a name, such as "edits". The name has no dot. A new log has no file until
// something is written to it.
//
// A record that was cut off when the power failed is dropped: Append has not returned for it. If anything
// else is damaged, the log says so, and goes on with the records that can be read.
func (d *Dir) Log(name string) (*Log, error) {
	l := &Log{d, name}
	err := l.describe("open", d.logs.read(l.mend))
	var newer *NewerError
	if err != nil && !errors.As(err, &newer) { // each method returns that one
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
	return records, l.describe("read", err)
}

// Append adds records, which are on disk when it returns. After an error the log is as it was. If the power
// fails meanwhile, the first ones of several records may stay.
func (l *Log) Append(records ...[]byte) error {
	return l.describe("write", l.dir.logs.run(func() error {
		if err := l.dir.check(l.name); err != nil {
			return err
		}
		_, err := l.dir.extend(l.name, func(w *writer) error { return w.addEntries(records) })
		if errors.Is(err, fs.ErrNotExist) {
			return l.replace(records)
		}
		return err
	}))
}

// Replace replaces all records at once. After an error, or if the power fails, the log has the old ones or
// the new ones.
func (l *Log) Replace(records [][]byte) error {
	return l.describe("write", l.dir.logs.run(func() error { return l.replace(records) }))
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

// describe adds to an error what was tried.
func (l *Log) describe(what string, err error) error {
	if err != nil {
		return fmt.Errorf("%s the %s: %w", what, l.name, err)
	}
	return nil
}

func (l *Log) replace(records [][]byte) error {
	return l.dir.replace(l.name, func(w *writer) error { return w.addEntries(records) })
}

// read returns all whole records, and how the file ended.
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

// entries reads the whole records of a log. A last one that is cut off is no damage.
func (r *reader) entries() (records [][]byte, err error) {
	err = r.all(func(kind byte, body []byte) {
		if kind == kindEntry {
			records = append(records, bytes.Clone(body))
		}
	})
	if err == nil && r.at < r.size {
		var cut bool
		cut, err = r.cutOff()
		r.damaged = r.damaged || !cut
	}
	return records, err
}

// mend makes all records of the file whole, since later ones are written behind them.
func (l *Log) mend() error {
	records, r, err := l.read()
	switch {
	case err != nil:
		return err
	case r.damaged:
		if err := l.dir.setAside(l.name); err != nil {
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
