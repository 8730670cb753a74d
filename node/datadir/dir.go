package datadir

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
)

// Config names a data directory and the node that it belongs to. Path, Cluster and ID are required.
type Config struct {
	Path    string
	Cluster string       // name of the cluster
	ID      string       // id of the node
	Logger  *slog.Logger // nil logs nothing
	Clock   func() Clock // nil uses the system's clocks
	// Sync makes what was written to a file or directory durable; nil is File.Sync. A simulation injects disk faults with it.
	Sync func(*os.File) error
	// Identity returns a number that distinguishes the lock file from a copy of it; nil uses its birth time or inode number. A
	// simulation that copies the directory at each crash sets it.
	Identity func(*os.File) uint64
}

// A Dir is the directory of one node. Its methods may be called concurrently.
type Dir struct {
	config Config

	lock             *os.File
	unlock           sync.Once
	identity         identity    // distinguishes the lock file from a copy of it, as in a restored backup
	identityRecorded atomic.Bool // this process has written identity into the lock file

	snapshots, logs *ioQueue
	changes         changeLog
}

const (
	lockName     = "lock"
	snapshotName = "buckets"
	tempSuffix   = ".unfinished" // marks a temporary file, which is renamed once it is complete
)

var (
	errInUse  = errors.New("another process uses this directory: each node needs its own data directory")
	errClosed = errors.New("the data directory is closed")
)

// Open creates the directory if it is missing, and locks it until Close. It returns an error if another
// process uses the directory, if it cannot be written to, or if it has the files of another node (a
// *ForeignError).
func Open(c Config) (*Dir, error) {
	c.Logger = cmp.Or(c.Logger, slog.New(slog.DiscardHandler))
	if c.Clock == nil {
		c.Clock = realClock
	}
	if c.Sync == nil {
		c.Sync = (*os.File).Sync
	}
	d := &Dir{config: c, snapshots: newIOQueue(10), logs: newIOQueue(5), changes: changeLog{queue: newIOQueue(5)}}
	d.changes.watchdog = &watchdog{dir: d, fileSem: make(chan struct{}, 1)}
	if err := create(c.Path); err != nil {
		return nil, fmt.Errorf("create the data directory: %w", err)
	}
	f, err := os.OpenFile(d.path(lockName), os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, unwritable(err)
	}
	if err := lock(f); err != nil {
		return nil, errors.Join(fmt.Errorf("lock %s: %w", f.Name(), err), f.Close())
	}
	d.lock = f
	d.identity = d.identify()
	if err := d.prepare(); err != nil {
		return nil, errors.Join(err, d.Close())
	}
	return d, nil
}

func create(path string) error {
	if _, err := os.Stat(path); err == nil {
		return nil
	}
	if err := os.MkdirAll(path, 0o700); err != nil {
		return err
	}
	// Sync the parent, so that the new directory survives a power loss. That fails without read permission on the parent, in
	// which case the kernel writes the entry back within seconds.
	_ = syncDir(filepath.Dir(path), (*os.File).Sync)
	return nil
}

func unwritable(err error) error {
	return fmt.Errorf("the data directory cannot be written to: expected one with free space, in which this user "+
		"may create files: %w", err)
}

// prepare checks that the directory is writable, removes temporary files, and fails if a file belongs to another node.
func (d *Dir) prepare() error {
	// Write one byte, since an empty file can be created even on a full disk.
	probe := d.path("probe" + tempSuffix)
	if err := os.WriteFile(probe, []byte{0}, 0o600); err != nil {
		return errors.Join(unwritable(err), ignoreMissing(os.Remove(probe)))
	}
	files, err := os.ReadDir(d.config.Path)
	if err != nil {
		return fmt.Errorf("list the data directory: %w", err)
	}
	for _, f := range files {
		switch name := f.Name(); {
		case !f.Type().IsRegular():
		case strings.HasSuffix(name, tempSuffix):
			if err := os.Remove(d.path(name)); err != nil {
				return fmt.Errorf("remove an unfinished file: %w", err)
			}
		case !strings.Contains(name, "."): // only the snapshot and the logs, whose names have no dot, are checked
			var foreign *ForeignError
			if err := d.checkHeader(name); errors.As(err, &foreign) {
				return err
			}
		}
	}
	return nil
}

// Close waits for running operations, and unlocks the directory. If a write hangs, it returns an error, and the directory stays
// locked. It may be called twice.
func (d *Dir) Close() (err error) {
	for _, l := range []*ioQueue{d.snapshots, d.changes.queue, d.logs} {
		if l.close() {
			err = fmt.Errorf("close the data directory: %w", errHung)
		}
	}
	if d.changes.watchdog.close() {
		err = fmt.Errorf("close the data directory: %w", errHung)
	}
	if err == nil {
		d.unlock.Do(func() { err = d.lock.Close() })
	}
	return err
}

func (d *Dir) path(name string) string { return filepath.Join(d.config.Path, name) }

func ignoreMissing(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}
