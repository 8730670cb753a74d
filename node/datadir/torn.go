package datadir

import (
	"errors"
	"fmt"
	"io"
	"os"
)

// repairLastSegment truncates the last segment where a power loss has torn its last batch. Until a sync returns, pages reach the
// disk in any order, so intact records may follow the damage. They are removed too: the batch's closing records (Head.Notes) would
// make it look complete, and once a newer segment exists, the torn write would look like corruption.
func (d *Dir) repairLastSegment(n uint64, m watermark) error {
	if m != maxWatermark && m.segment > n { // a later segment existed, so damage in this one is not a torn write
		return nil
	}
	f, err := d.read(segmentName(n))
	if err != nil {
		return err
	}
	tear, torn, err := f.findTornWrite()
	if err = errors.Join(err, f.Close()); err != nil {
		return err
	}
	marked := m.segment == n
	switch {
	case marked && f.size < int64(fileHeaderSize):
		// Even the header is incomplete. Recreate the segment empty: it stays below its recorded size, so the loss is reported.
		err = d.emptySegment(n)
	case !torn || tear < int64(fileHeaderSize):
		return nil
	case marked && uint64(tear) < m.atLeast:
		return nil
	default:
		d.config.Logger.Info("the last batch of changes was not written completely, so its incomplete part is dropped", "file", f.f.Name())
		err = d.truncate(segmentName(n), tear)
	}
	if err != nil {
		return fmt.Errorf("repair the end of the log: %w", err)
	}
	return nil
}

// findTornWrite reads the rest of a segment, and reports whether its last batch is damaged, that is, whether there is damage after
// the last intact time record. At is where to truncate: the first such damage or, if that is in one of the Head.Notes, the batch's
// first note.
func (r *reader) findTornWrite() (at int64, torn bool, err error) {
	var notes int64 // offset of the first of the current batch's Head.Notes, or 0
	for {
		from := r.at
		r.damaged = false
		kind, _, err := r.next()
		ended := errors.Is(err, io.EOF)
		if err != nil && !ended {
			return 0, false, err
		}
		skipped := r.damaged || (ended && from < r.size)
		if skipped && !torn {
			at, torn = from, true
			if notes != 0 && r.beginsEntry(from) {
				at = notes
			}
		}
		switch {
		case ended:
			return at, torn, nil
		case kind == kindTime:
			notes, torn = 0, false
		case kind == kindEntry && notes == 0:
			notes = from
		}
	}
}

// beginsEntry reports whether an intact header of an entry record is at the offset.
func (r *reader) beginsEntry(at int64) bool {
	var header [recordHeaderSize]byte
	_, err := r.file.ReadAt(header[:], at)
	return err == nil && checksumMatches(header[:]) && header[0] == kindEntry
}

// truncate shortens a file durably.
func (d *Dir) truncate(name string, size int64) error {
	f, err := os.OpenFile(d.path(name), os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	if err = f.Truncate(size); err == nil {
		err = d.config.Sync(f)
	}
	return errors.Join(err, f.Close())
}
