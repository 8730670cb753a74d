package datadir

import (
	"encoding/binary"
	"math"
)

// A mark says what is known to be on disk. It tells a file that was cut short, removed or replaced by an older one from one that a
// crash has ended. It is kept in the lock file, and needs no sync while the log grows, since an earlier mark is still true.
type mark struct {
	segment uint64 // 0 after a graceful stop, whose snapshot has everything
	least   uint64 // size of the segment in bytes, or time of that snapshot in Unix nanoseconds
}

// markSize is the size of a mark in bytes.
const markSize = 16

// unreached is beyond the end of any log, so the next start takes the log for cut short.
var unreached = mark{segment: math.MaxInt64}

func (m mark) append(b []byte) []byte {
	b = binary.LittleEndian.AppendUint64(b, m.segment)
	return binary.LittleEndian.AppendUint64(b, m.least)
}

func (d *Dir) setMark(m mark) error {
	_, err := d.lock.WriteAt(m.append(nil), 0)
	return err
}

// readMark returns false if the directory is new or of a release without a log, or if the lock file was lost.
func (d *Dir) readMark() (mark, bool) {
	var b [markSize]byte
	if _, err := d.lock.ReadAt(b[:], 0); err != nil {
		return mark{}, false
	}
	return mark{binary.LittleEndian.Uint64(b[:]), binary.LittleEndian.Uint64(b[8:])}, true
}
