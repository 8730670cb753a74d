package datadir

import (
	"encoding/binary"
	"math"
)

// A watermark records how much data is known to be on disk. It distinguishes a file that was truncated, removed or replaced by
// an older one from a file that simply ends at a crash. It is stored in the lock file, and needs no sync while the change log
// grows, since an older watermark is still a valid lower bound.
type watermark struct {
	segment uint64 // 0 after a graceful stop, whose snapshot has everything
	atLeast uint64 // minimum size of the segment in bytes; if segment is 0, the snapshot's time in Unix nanoseconds
}

// watermarkSize is the size of an encoded watermark in bytes.
const watermarkSize = 16

// maxWatermark lies beyond the end of any change log, so storing it makes the next start treat the directory as outdated.
var maxWatermark = watermark{segment: math.MaxInt64}

func (m watermark) append(b []byte) []byte {
	b = binary.LittleEndian.AppendUint64(b, m.segment)
	return binary.LittleEndian.AppendUint64(b, m.atLeast)
}

func (d *Dir) setWatermark(m watermark) error {
	_, err := d.lock.WriteAt(m.append(nil), 0)
	return err
}

// readWatermark returns false if there is none: the directory is new, its release had no change log, or the lock file was lost.
func (d *Dir) readWatermark() (watermark, bool) {
	var b [watermarkSize]byte
	if _, err := d.lock.ReadAt(b[:], 0); err != nil {
		return watermark{}, false
	}
	return watermark{binary.LittleEndian.Uint64(b[:]), binary.LittleEndian.Uint64(b[8:])}, true
}
