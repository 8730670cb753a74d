package datadir

import (
	"os"
	"slices"
)

// readChanges reads the log after the snapshot, and decides whether the directory is damaged or outdated.
func (d *Dir) readChanges(s *snapshot) error {
	if err := d.setLeftoversAside(s.next); err != nil {
		return err
	}
	all, err := d.segments()
	if err != nil {
		return err
	}
	m, marked := d.readMark()
	if hasHole(all, s.next) || marked && lacksSnapshot(s, all, m) {
		d.reportDamaged(s, "a file is missing")
	}
	if !s.absent && s.next != 0 && lastOf(all) < s.next {
		d.changes.expected.Store(s.next)
		d.reportOutdated(s, "the log is missing")
	}
	lostMark := !marked && len(all) > 0
	if lostMark || d.isCopy() { // even after a graceful stop, since the original may have been used again
		d.reportOutdated(s, "it is a copy, such as a restored backup")
	}
	if _, err := os.Stat(d.path(behindName)); err == nil || m == unreached {
		d.reportOutdated(s, "its last write has failed or was late")
	}
	if len(all) > 0 {
		if err := d.mendLastSegment(lastOf(all), m); err != nil {
			return err
		}
	}
	return d.readSegments(s, all, m)
}

// readSegments reads the log, and compares it with the mark.
func (d *Dir) readSegments(s *snapshot, all []uint64, m mark) error {
	var short bool // the files lack what the mark says was on disk
	switch {
	case m.segment == 0:
		short = s.ended && s.next == 0 && uint64(s.begun.UnixNano()) < m.least
	case m != unreached:
		short = m.segment >= s.next // unless the segment turns out to be long enough
	}
	s.changes = true
	upToMark := 0 // batches
	for _, n := range all {
		if err := d.readInto(s, segmentName(n)); err != nil {
			return err
		}
		if n <= m.segment {
			upToMark = s.batches
		}
		if n == m.segment && uint64(s.size) >= m.least {
			short = false
		}
	}
	switch {
	case short && s.batches > upToMark:
		d.reportDamaged(s, "a file before the last one is cut short or was replaced")
	case short:
		d.reportOutdated(s, "the last file is missing, cut short or was replaced")
	}
	return nil
}

// hasHole reports whether a segment is missing between the snapshot, which names the next one, and the last segment.
func hasHole(all []uint64, next uint64) bool {
	replaced, _ := slices.BinarySearch(all, next)
	needed := all[replaced:]
	if len(needed) == 0 {
		return false
	}
	if next != 0 && needed[0] != next {
		return true
	}
	return lastOf(needed)-needed[0] >= uint64(len(needed))
}

// lacksSnapshot reports whether the mark shows a loss that the numbers of the segments do not. If neither a snapshot nor a segment
// is left, nothing shows that there was no snapshot.
func lacksSnapshot(s *snapshot, all []uint64, m mark) bool {
	if !s.absent || m == unreached {
		return false
	}
	return m.segment == 0 || len(all) == 0
}

// lastOf returns the last of ascending segments, or 0.
func lastOf(all []uint64) uint64 {
	if len(all) == 0 {
		return 0
	}
	return all[len(all)-1]
}

func (d *Dir) reportDamaged(s *snapshot, reason string) {
	if !s.head.Damaged {
		d.config.Logger.Warn("the data directory lacks some changes from before the restart, "+
			"so usage is lost unless another node has it", "reason", reason, "path", d.config.Path)
	}
	s.head.Damaged = true
}

func (d *Dir) reportOutdated(s *snapshot, reason string) {
	if !s.head.Outdated {
		d.config.Logger.Warn("the data directory may lack the last changes before the restart, "+
			"so recent usage may be lost unless another node has it", "reason", reason, "path", d.config.Path)
	}
	s.head.Outdated = true
}
