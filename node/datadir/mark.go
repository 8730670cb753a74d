package datadir

import (
	"encoding/binary"
	"os"
)

// A mark is a place up to which the log is known to be on disk, or zero if the snapshot has everything. It tells a file that was
// cut short or removed from one that a crash has ended. It is kept in the lock file, and needs no sync while the log grows, since an
// earlier mark is still true.
type mark struct{ segment, size uint64 }

func (d *Dir) setMark(m mark) error {
	_, err := d.lock.WriteAt(binary.LittleEndian.AppendUint64(binary.LittleEndian.AppendUint64(nil, m.segment), m.size), 0)
	return err
}

// endsBeforeMark reports whether files lack what was on disk. Segments before first were replaced by the snapshot.
func (d *Dir) endsBeforeMark(first uint64) bool {
	var b [16]byte
	if _, err := d.lock.ReadAt(b[:], 0); err != nil { // the directory is new, or of an earlier release
		return false
	}
	m := mark{binary.LittleEndian.Uint64(b[:]), binary.LittleEndian.Uint64(b[8:])}
	name := segmentName(m.segment)
	if m.segment == 0 {
		name = bucketName
	} else if m.segment < first {
		return false
	}
	info, err := os.Stat(d.path(name))
	return err != nil || uint64(info.Size()) < m.size
}
