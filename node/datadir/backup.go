package datadir

import (
	"archive/tar"
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"slices"
	"strings"
	"time"
)

// backupAttempts bounds how often Backup starts over because the node has replaced its snapshot. Opening the files is much
// faster than writing a snapshot, so few attempts are needed.
const backupAttempts = 100

// KeyringLog is the name of the log with the gossip keys. They are secret, so a backup leaves it out.
const KeyringLog = "keyring"

// errReplaced says that a snapshot was completed while the files of a backup were being opened.
var errReplaced = errors.New("the snapshot is replaced faster than the files can be opened: try again")

// Backup writes a consistent tar archive of the data directory at a path. A node may be using the directory, since Backup takes no
// lock and changes nothing. A directory that is extracted from the archive is outdated, see [Head]. If the snapshot or a log is
// damaged, Backup returns an error before it writes anything.
func Backup(path string, w io.Writer) error {
	err := errReplaced
	for i := 0; i < backupAttempts && errors.Is(err, errReplaced); i++ {
		b := &backup{dir: &Dir{config: Config{Path: path}}}
		err = b.run(w)
	}
	if err != nil {
		return fmt.Errorf("back up %s: %w", path, err)
	}
	return nil
}

// A backup is one attempt to archive a directory. Files are only appended to, replaced by a rename or removed, so an open file
// keeps its content up to the size that it had.
type backup struct {
	dir    *Dir // unlocked, and only for reading; takes its cluster and node id from the first file
	opened []*file

	watermark    watermark
	hasWatermark bool
	snapshot     *file // nil if there is none
	segments     []uint64
	logs         []string
	files        map[string]*file // by name
}

func (b *backup) run(w io.Writer) error {
	defer func() {
		for _, f := range b.opened {
			_ = f.Close() // it was only read
		}
	}()
	b.files = map[string]*file{}
	logs, err := b.listLogs()
	if err != nil {
		return err
	}
	if err := b.openBuckets(); err != nil {
		return err
	}
	for _, name := range logs { // open the logs after the buckets, so that the archived limits are no older than the buckets
		if name == KeyringLog {
			continue
		}
		if err := b.openLog(name); err != nil {
			return err
		}
	}
	if b.dir.config.ID == "" {
		return errors.New("no file in it was written by a node: expected the --data directory of a node that has run")
	}
	if err := b.verifyLogs(); err != nil {
		return err
	}
	span, err := b.verify()
	if err != nil {
		return err
	}
	return b.write(w, span)
}

// listLogs returns the names of the append-only logs, such as "edits", which has the edits of limits.
func (b *backup) listLogs() (names []string, err error) {
	const expected = "expected the --data directory of a node"
	switch info, err := os.Stat(b.dir.config.Path); {
	case errors.Is(err, fs.ErrNotExist):
		return nil, errors.New("the directory does not exist: " + expected)
	case err != nil:
		return nil, err
	case !info.IsDir():
		return nil, errors.New("it is not a directory: " + expected)
	}
	files, err := os.ReadDir(b.dir.config.Path)
	if err != nil {
		return nil, err
	}
	if len(files) == 0 {
		return nil, errors.New("the directory is empty: " + expected + " that has run")
	}
	for _, f := range files {
		name := f.Name()
		if name == lockName || name == snapshotName || strings.Contains(name, ".") {
			continue
		}
		info, err := os.Stat(b.dir.path(name)) // follows a symbolic link, as a node does
		if ignoreMissing(err) != nil {
			return nil, err
		}
		if err == nil && info.Mode().IsRegular() {
			names = append(names, name)
		}
	}
	return names, nil
}

// open adds a file to the backup. All files must belong to the same node.
func (b *backup) open(name string) (*file, error) {
	info, err := os.Stat(b.dir.path(name))
	if err != nil {
		return nil, err
	}
	if !info.Mode().IsRegular() { // opening a FIFO would block
		return nil, fmt.Errorf("%s has mode %s: expected a regular file", name, info.Mode())
	}
	f, err := b.dir.read(name)
	if owner, ok := errors.AsType[*ForeignError](err); ok && b.dir.config.ID == "" {
		b.dir.config.Cluster, b.dir.config.ID = owner.Cluster, owner.ID
		f, err = b.dir.read(name)
	}
	if err != nil {
		return nil, err
	}
	b.opened = append(b.opened, f)
	b.files[name] = f
	return f, nil
}

// nodeLogs are the logs that nodes write. If the header of a log is damaged, only its name distinguishes it from an unrelated
// file.
var nodeLogs = []string{"edits", "envoy", "events", "gaps", "limits", "members"}

// openLog adds a log to the backup. It leaves out a file that no node has written, such as an earlier archive.
func (b *backup) openLog(name string) error {
	f, err := b.open(name)
	if err != nil {
		return err
	}
	if !f.damaged || slices.Contains(nodeLogs, name) {
		b.logs = append(b.logs, name)
	}
	return nil
}

// verifyLogs returns an error if a log is damaged. An incomplete last record is allowed, since the node may be writing it.
func (b *backup) verifyLogs() error {
	for _, name := range b.logs {
		f := b.files[name]
		if _, err := f.entries(); err != nil {
			return err
		}
		if f.damaged {
			return fmt.Errorf("%s cannot be read completely: expected an undamaged log, as a node leaves it after its next start", f.f.Name())
		}
	}
	return nil
}

// openBuckets opens the snapshot and the segments of the change log. A segment is removed only after the snapshot that replaces it
// is in place. So they belong together if the snapshot is still the same afterwards.
func (b *backup) openBuckets() (err error) {
	// Read the watermark, the known minimum length of the change log, first: files opened later cannot be shorter.
	if err := b.readWatermark(); err != nil {
		return err
	}
	b.snapshot, err = b.open(snapshotName)
	if ignoreMissing(err) != nil {
		return err
	}
	b.segments, err = b.dir.segments()
	if err != nil {
		return err
	}
	for _, n := range b.segments {
		if _, err := b.open(segmentName(n)); errors.Is(err, fs.ErrNotExist) {
			return errReplaced
		} else if err != nil {
			return err
		}
	}
	current, err := os.Stat(b.dir.path(snapshotName))
	if err != nil {
		return ignoreMissing(err)
	}
	if b.snapshot == nil {
		return errReplaced
	}
	opened, err := b.snapshot.f.Stat()
	if err == nil && !os.SameFile(opened, current) {
		return errReplaced
	}
	return err
}

func (b *backup) readWatermark() (err error) {
	b.dir.lock, err = os.Open(b.dir.path(lockName))
	if err != nil {
		return ignoreMissing(err)
	}
	b.watermark, b.hasWatermark = b.dir.readWatermark()
	return b.dir.lock.Close()
}

// verify checks the snapshot and the segments that follow it for damage, and returns the range of those segments. It excludes
// older segments from the backup, and the incomplete end of a batch that is still being written.
func (b *backup) verify() (segmentRange, error) {
	s := replayState{each: func(*Partition) {}}
	if b.snapshot == nil {
		s.noSnapshot = true
		s.next = 1
	} else if err := verifyFile(&s, b.snapshot); err != nil {
		return segmentRange{}, err
	}
	if hasHole(b.segments, s.next) || (b.hasWatermark && lacksSnapshot(&s, b.segments, b.watermark)) {
		return segmentRange{}, damagedError("the snapshot or a segment of its log is missing")
	}
	s.inChangeLog = true
	last := lastOf(b.segments)
	for _, n := range b.segments {
		name := segmentName(n)
		f := b.files[name]
		switch {
		case n < s.next:
			delete(b.files, name)
			continue
		case n == last:
			if err := f.dropTornWrite(); err != nil {
				return segmentRange{}, err
			}
		case n == b.watermark.segment && uint64(f.size) < b.watermark.atLeast:
			return segmentRange{}, damagedError(name + " is cut short")
		}
		if err := verifyFile(&s, f); err != nil {
			return segmentRange{}, err
		}
	}
	first := s.next
	if first == 0 && len(b.segments) > 0 { // the final snapshot of a graceful stop does not record which segment follows it
		first = b.segments[0]
	}
	return segmentRange{first: first, last: max(first, last)}, nil
}

// dropTornWrite makes the reader end before the incomplete part of a segment's last batch. The file is not changed.
func (r *reader) dropTornWrite() error {
	ahead := *r
	tear, torn, err := ahead.findTornWrite()
	if torn {
		r.size = tear
	}
	return err
}

func verifyFile(s *replayState, f *file) error {
	whole, err := s.read(f)
	s.head.Notes = nil // verification does not use these records, so free their memory
	if err == nil && !whole {
		return damagedError(f.f.Name() + " cannot be read completely")
	}
	return err
}

func damagedError(problem string) error {
	return fmt.Errorf("%s: expected an undamaged data directory, as a node leaves it after its next snapshot", problem)
}

// write writes the archive. The lock file comes first, so that even a truncated archive is recognized as a restored backup. The
// buckets come last, since a node detects and reports missing usage, but cannot detect missing edits.
func (b *backup) write(w io.Writer, segments segmentRange) error {
	archive := tar.NewWriter(w)
	lock := archivedLock(segments)
	if err := addFile(archive, lockName, b.opened[0].f, bytes.NewReader(lock), int64(len(lock))); err != nil {
		return err
	}
	names := append(slices.Clone(b.logs), snapshotName)
	for _, n := range b.segments {
		names = append(names, segmentName(n))
	}
	for _, name := range names {
		f := b.files[name]
		if f == nil {
			continue
		}
		if err := addFile(archive, name, f.f, io.NewSectionReader(f.f, 0, f.size), f.size); err != nil {
			return err
		}
	}
	return archive.Close()
}

// addFile adds content to an archive, with the user, the group and the modification time of a file.
func addFile(archive *tar.Writer, name string, like *os.File, content io.Reader, size int64) error {
	info, err := like.Stat()
	if err != nil {
		return err
	}
	h, err := tar.FileInfoHeader(info, "")
	if err != nil {
		return err
	}
	h.Name = name
	h.Size = size
	h.Mode = 0o600
	h.ModTime = h.ModTime.Truncate(time.Second) // if it were rounded up, tar would warn of a time in the future
	if err := archive.WriteHeader(h); err != nil {
		return err
	}
	_, err = io.CopyN(archive, content, size)
	if errors.Is(err, io.EOF) {
		return fmt.Errorf("%s was truncated while it was copied, as after a failed write: try again", name)
	}
	return err
}
