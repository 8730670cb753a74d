package datadir

import (
	"os"
	"slices"
)

// readChanges reads the log after the snapshot, and decides whether the directory is damaged or outdated.
func (d *Dir) readChanges(s *replayState) error {
	if err := d.setLeftoversAside(s.next); err != nil {
		return err
	}
	all, err := d.segments()
	if err != nil {
		return err
	}
	m, marked := d.readWatermark()
	if hasHole(all, s.next) || marked && lacksSnapshot(s, all, m) {
		d.reportDamaged(s, "a file is missing")
	}
	if !s.noSnapshot && s.next != 0 && lastOf(all) < s.next {
		d.changes.expected.Store(s.next)
		d.reportOutdated(s, "the log is missing")
	}
	lostMark := !marked && len(all) > 0
	// Even a copy made after a graceful stop may be stale, since a node may have run on the original since.
	if lostMark || d.isCopy() {
		d.reportOutdated(s, "it is a copy, such as a restored backup")
	}
	if _, err := os.Stat(d.path(failureMarkerName)); err == nil || m == maxWatermark {
		d.reportOutdated(s, "its last write has failed or was late")
	}
	if len(all) > 0 {
		if err := d.repairLastSegment(lastOf(all), m); err != nil {
			return err
		}
	}
	return d.readSegments(s, all, m)
}

// readSegments replays the change log, and reports a loss if it ends before the watermark, its recorded minimum length.
func (d *Dir) readSegments(s *replayState, all []uint64, m watermark) error {
	var short bool // the files have less data than the watermark says was written
	switch {
	case m.segment == 0:
		short = s.ended && s.next == 0 && uint64(s.begun.UnixNano()) < m.atLeast
	case m != maxWatermark:
		short = m.segment >= s.next // assume a loss until the watermark's segment is found to be long enough
	}
	s.inChangeLog = true
	upToMark := 0 // number of batches up to the end of the watermark's segment
	for _, n := range all {
		if err := d.readInto(s, segmentName(n)); err != nil {
			return err
		}
		if n <= m.segment {
			upToMark = s.batches
		}
		if n == m.segment && uint64(s.size) >= m.atLeast {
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

// hasHole reports whether a segment is missing between next, the first one after the snapshot, and the last one in all.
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

// lacksSnapshot reports whether a missing snapshot counts as lost, rather than as never written. It does if the watermark m records
// a graceful stop, which always writes one. It also does if no segment is left, since only segment 1 could prove that there never
// was a snapshot. hasHole covers the other cases.
func lacksSnapshot(s *replayState, all []uint64, m watermark) bool {
	if !s.noSnapshot || m == maxWatermark {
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

func (d *Dir) reportDamaged(s *replayState, reason string) {
	if !s.head.Damaged {
		d.config.Logger.Warn("the data directory lacks some changes from before the restart, "+
			"so usage is lost unless another node has it", "reason", reason, "path", d.config.Path)
	}
	s.head.Damaged = true
}

func (d *Dir) reportOutdated(s *replayState, reason string) {
	if !s.head.Outdated {
		d.config.Logger.Warn("the data directory may lack the last changes before the restart, "+
			"so recent usage may be lost unless another node has it", "reason", reason, "path", d.config.Path)
	}
	s.head.Outdated = true
}
