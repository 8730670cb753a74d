package datadir

import (
	"encoding/binary"
	"math"
	"os"
)

// A mark says what is known to be on disk. It tells a file that was cut short, removed or replaced by an older one from one that a
// crash has ended. It is kept in the lock file, and needs no sync while the log grows, since an earlier mark is still true.
type mark struct {
	segment uint64 // 0 after a graceful stop, whose snapshot has everything
	least   uint64 // size of the segment in bytes, or time of that snapshot in Unix nanoseconds
}

// unreached is beyond the end of any log, so the next start takes the log for cut short.
var unreached = mark{segment: math.MaxInt64}

func (d *Dir) setMark(m mark) error {
	_, err := d.lock.WriteAt(binary.LittleEndian.AppendUint64(binary.LittleEndian.AppendUint64(nil, m.segment), m.least), 0)
	return err
}

// endsBeforeMark reports whether the files lack what was on disk, once the snapshot has been read.
func (d *Dir) endsBeforeMark(s *snapshot) bool {
	var b [16]byte
	if _, err := d.lock.ReadAt(b[:], 0); err != nil { // the directory is new, or of an earlier release
		return false
	}
	m := mark{binary.LittleEndian.Uint64(b[:]), binary.LittleEndian.Uint64(b[8:])}
	switch {
	case m.segment == 0:
		return !s.ended || s.next == 0 && uint64(s.begun.UnixNano()) < m.least
	case m.segment < s.next: // the snapshot has replaced it
		return false
	}
	info, err := os.Stat(d.path(segmentName(m.segment)))
	return err != nil || uint64(info.Size()) < m.least
}
