package datadir

import (
	"encoding/binary"
	"fmt"
	"math"
	"os"
)

// archived is the identity in the lock file of an archive. No file has it.
var archived = identity{birth: math.MaxUint64, inode: math.MaxUint64}

// A span has the numbers of the segments that belong to an archive. Both are 0 after a graceful stop.
type span struct{ first, last uint64 }

// archivedLock returns the lock file of an archive. Its mark makes 72a1f5d, which knows no identity, report a loss too.
func archivedLock(s span) []byte {
	b := archived.append(unreached.append(nil))
	b = binary.LittleEndian.AppendUint64(b, s.first)
	return binary.LittleEndian.AppendUint64(b, s.last)
}

// restoredSpan returns the segments of the archive that the directory was extracted from, unless a node has written to it since.
func (d *Dir) restoredSpan() (span, bool) {
	m, _ := d.readMark()
	id, _ := d.readIdentity()
	if m != unreached || id != archived {
		return span{}, false
	}
	var b [16]byte
	if _, err := d.lock.ReadAt(b[:], markSize+identitySize); err != nil {
		return span{}, false
	}
	return span{first: binary.LittleEndian.Uint64(b[:]), last: binary.LittleEndian.Uint64(b[8:])}, true
}

// setLeftoversAside renames the segments that were in the directory before an archive was extracted into it. They do not continue
// the archive's log. Next is the segment that the snapshot names.
func (d *Dir) setLeftoversAside(next uint64) error {
	restored, ok := d.restoredSpan()
	if !ok || next > restored.last { // a newer snapshot, which the archive has not replaced, keeps its log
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
