package datadir

import (
	"encoding/binary"
	"fmt"
	"math"
	"os"
)

// archiveIdentity is the identity in the lock file of a backup. It matches no real file, so a restored directory counts as a
// copy.
var archiveIdentity = identity{birth: math.MaxUint64, inode: math.MaxUint64}

// A segmentRange is the first and the last segment of a backup. Both are 0 if it was made after a graceful stop.
type segmentRange struct{ first, last uint64 }

// archivedLock returns the content of a backup's lock file, which marks a restored directory as outdated. v0.4.0 ignores
// archiveIdentity, so maxWatermark is there to make that release report a loss too.
func archivedLock(s segmentRange) []byte {
	b := archiveIdentity.append(maxWatermark.append(nil))
	b = binary.LittleEndian.AppendUint64(b, s.first)
	return binary.LittleEndian.AppendUint64(b, s.last)
}

// restoredSegments returns the segments of the archive that the directory was extracted from, unless a node has written to it since.
func (d *Dir) restoredSegments() (segmentRange, bool) {
	m, _ := d.readWatermark()
	id, _ := d.readIdentity()
	if m != maxWatermark || id != archiveIdentity {
		return segmentRange{}, false
	}
	var b [16]byte
	if _, err := d.lock.ReadAt(b[:], watermarkSize+identitySize); err != nil {
		return segmentRange{}, false
	}
	return segmentRange{first: binary.LittleEndian.Uint64(b[:]), last: binary.LittleEndian.Uint64(b[8:])}, true
}

// setLeftoversAside renames the segments that were in the directory before an archive was extracted into it. They do not continue
// the archive's log. Next is the first segment after the snapshot.
func (d *Dir) setLeftoversAside(next uint64) error {
	restored, ok := d.restoredSegments()
	if !ok || next > restored.last { // if the snapshot here is newer than the archive, its segments are still needed
		return nil
	}
	all, err := d.segments()
	if err != nil {
		return err
	}
	for _, n := range all {
		if restored.first <= n && n <= restored.last {
			continue
		}
		path := d.path(segmentName(n))
		aside := path + ".replaced-" + d.timestamp()
		if err := os.Rename(path, aside); err != nil {
			return fmt.Errorf("set aside a file that is not from the backup: %w", err)
		}
		d.config.Logger.Warn("a backup was extracted over other files: this node ignores one that is not from the backup, "+
			"and has kept it under another name", "file", path, "kept", aside)
	}
	return nil
}
