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

// backupAttempts bounds how often Backup opens the files. That takes far less time than writing a snapshot does.
const backupAttempts = 100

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
	dir    *Dir // is not open, and serves to read files; it gets the owner of the first one
	opened []*file

	mark     mark
	marked   bool
	snapshot *file // nil if there is none
	segments []uint64
	logs     []string
	files    map[string]*file // by name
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
	for _, name := range logs { // after the buckets, so that the limits are at least as new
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

// listLogs returns the names of the logs, such as that of edits.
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
		if name == lockName || name == bucketName || strings.Contains(name, ".") {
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

// open adds a file to the backup. All files must have the same owner.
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

// nodeLogs are the logs that nodes write. Only its name tells one that has lost its head from another file.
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

// verifyLogs allows a last record that is still being written.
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

// openBuckets opens the snapshot and the segments. A segment is removed only after the snapshot that replaces it is in place. So
// they belong together if the snapshot is still the same afterwards.
func (b *backup) openBuckets() (err error) {
	if err := b.readMark(); err != nil { // first, since an earlier mark stays true
		return err
	}
	b.snapshot, err = b.open(bucketName)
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
	current, err := os.Stat(b.dir.path(bucketName))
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

func (b *backup) readMark() (err error) {
	b.dir.lock, err = os.Open(b.dir.path(lockName))
	if err != nil {
		return ignoreMissing(err)
	}
	b.mark, b.marked = b.dir.readMark()
	return b.dir.lock.Close()
}

// verify reads the snapshot and the segments that follow it, and returns which those are. It leaves out the other segments, and
// what follows the last whole record of a batch that is still being written.
func (b *backup) verify() (span, error) {
	s := snapshot{each: func(*Partition) {}}
	if b.snapshot == nil {
		s.absent = true
		s.next = 1
	} else if err := verifyFile(&s, b.snapshot); err != nil {
		return span{}, err
	}
	if hasHole(b.segments, s.next) || (b.marked && lacksSnapshot(&s, b.segments, b.mark)) {
		return span{}, damagedError("the snapshot or a segment of its log is missing")
	}
	s.changes = true
	last := lastOf(b.segments)
	for _, n := range b.segments {
		name := segmentName(n)
		f := b.files[name]
		switch {
		case n < s.next:
			delete(b.files, name)
			continue
		case n == last:
			if err := f.dropTear(); err != nil {
				return span{}, err
			}
		case n == b.mark.segment && uint64(f.size) < b.mark.least:
			return span{}, damagedError(name + " is cut short")
		}
		if err := verifyFile(&s, f); err != nil {
			return span{}, err
		}
	}
	first := s.next
	if first == 0 && len(b.segments) > 0 { // the snapshot of a graceful stop names no segment
		first = b.segments[0]
	}
	return span{first: first, last: max(first, last)}, nil
}

// dropTear makes a segment end where its last batch is torn.
func (r *reader) dropTear() error {
	ahead := *r
	tear, torn, err := ahead.findTear()
	if torn {
		r.size = tear
	}
	return err
}

func verifyFile(s *snapshot, f *file) error {
	whole, err := s.read(f)
	s.head.Notes = nil // they would only take memory
	if err == nil && !whole {
		return damagedError(f.f.Name() + " cannot be read completely")
	}
	return err
}

func damagedError(problem string) error {
	return fmt.Errorf("%s: expected an undamaged data directory, as a node leaves it after its next snapshot", problem)
}

// write writes the archive. The lock comes first, so that even a part of the archive is outdated. The buckets come last, since a
// node reports missing usage as a gap, but cannot notice missing edits.
func (b *backup) write(w io.Writer, segments span) error {
	archive := tar.NewWriter(w)
	lock := archivedLock(segments)
	if err := addFile(archive, lockName, b.opened[0].f, bytes.NewReader(lock), int64(len(lock))); err != nil {
		return err
	}
	names := append(slices.Clone(b.logs), bucketName)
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
