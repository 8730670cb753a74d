package datadir

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"iter"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
)

const (
	segmentPrefix = "changes."
	// minCompactBytes is the size up to which the change log never triggers a new snapshot.
	minCompactBytes = 1 << 20
)

// A changeLog holds the buckets that have changed since the snapshot began, in numbered segment files. Each start of the node
// opens a new segment, so a torn record is always the last of its file. So does each snapshot, so that appends can continue
// while it is written.
type changeLog struct {
	queue    *ioQueue // guards segment
	segment  uint64   // number of the segment that is being appended to, or 0
	watchdog *watchdog

	bytes, snapshotBytes atomic.Int64
	expected             atomic.Uint64 // the segment that should follow the snapshot, if ReadBuckets found it missing
}

func segmentName(n uint64) string { return segmentPrefix + strconv.FormatUint(n, 10) }

// segments returns the numbers of all segments in ascending order.
func (d *Dir) segments() (all []uint64, err error) {
	files, err := os.ReadDir(d.config.Path)
	for _, f := range files {
		if n, err := strconv.ParseUint(strings.TrimPrefix(f.Name(), segmentPrefix), 10, 63); err == nil && f.Name() == segmentName(n) {
			all = append(all, n)
		}
	}
	slices.Sort(all)
	return all, err
}

// beginSegment creates the next segment. Number 1 is used only while there is no snapshot, so a log that starts at a higher
// number proves that a snapshot existed.
func (d *Dir) beginSegment() error {
	all, err := d.segments()
	if err != nil {
		return err
	}
	next := uint64(1)
	if len(all) > 0 {
		next = all[len(all)-1] + 1
	} else if _, err := os.Stat(d.path(snapshotName)); err == nil {
		next = 2
	}
	next = max(next, d.changes.expected.Load())
	if err := d.emptySegment(next); err != nil {
		return err
	}
	d.changes.segment = next
	d.changes.bytes.Store(0)
	return nil
}

// emptySegment creates segment n without any batches, replacing an existing file.
func (d *Dir) emptySegment(n uint64) error {
	return d.replace(segmentName(n), func(*writer) error { return nil })
}

// AppendBuckets appends a batch of changed buckets to the change log, and syncs it. It reports whether the log is so large that
// the caller should compact it with WriteBuckets. After an error, parts may still be running.
//
// If it fails or takes more than a second, the directory is marked as outdated (see [Head]) until a later call succeeds in
// time.
func (d *Dir) AppendBuckets(h Head, parts iter.Seq[*Partition]) (large bool, err error) {
	c := &d.changes
	err = c.watchdog.watch(func(a *attempt) error {
		return c.queue.run(func() error {
			err := d.appendBatch(a, h, parts)
			c.watchdog.finish(a, err)
			return err
		})
	})
	if err != nil {
		return false, fmt.Errorf("write changed buckets: %w", err)
	}
	return c.bytes.Load() > max(minCompactBytes, c.snapshotBytes.Load()/3*2), nil
}

func (d *Dir) appendBatch(a *attempt, h Head, parts iter.Seq[*Partition]) error {
	c := &d.changes
	if c.segment == 0 {
		if err := d.beginSegment(); err != nil {
			return err
		}
	}
	size, err := d.appendToFile(segmentName(c.segment), func(w *writer) error {
		if _, err := d.addPartitions(w, c.queue, d.config.Clock(), h, parts); err != nil {
			return err
		}
		// Write the notes (the caller's metadata records) last: a reader takes them as proof that the batch is complete.
		return w.addEntries(h.Notes)
	})
	if errors.Is(err, fs.ErrNotExist) {
		c.segment = 0
	}
	before := c.bytes.Swap(size)
	if err != nil {
		return err
	}
	// A graceful stop has written its final snapshot meanwhile, so do not overwrite the watermark that it has set.
	if c.watchdog.superseded(a) {
		return nil
	}
	// Record the size before this batch as the segment's minimum size, since a crash is allowed to lose the last batch.
	if err := d.setWatermark(watermark{c.segment, uint64(before)}); err != nil {
		return err
	}
	return d.recordIdentity()
}

// rotate switches to an empty segment before a snapshot, and returns its number. The snapshot makes all earlier segments
// obsolete. For the final snapshot of a graceful stop, which makes all of them obsolete, it returns 0.
func (d *Dir) rotate(final bool) (uint64, error) {
	c := &d.changes
	if final {
		return 0, nil
	}
	var first uint64
	err := c.queue.run(func() (err error) {
		if c.segment == 0 || c.bytes.Load() > 0 {
			err = d.beginSegment()
		}
		first = c.segment
		return err
	})
	if err != nil {
		return 0, err
	}
	return first, nil
}

// removeObsoleteSegments deletes the segments before first. If first is 0, as after a graceful stop, it deletes all of them,
// and stores begun, the time of the snapshot, in the watermark.
func (d *Dir) removeObsoleteSegments(first uint64, begun Clock) error {
	var marker error
	if first == 0 {
		marker = d.changes.watchdog.stop() // stop the watchdog first, or it could overwrite the watermark that is set below
		if err := cmp.Or(d.setWatermark(watermark{atLeast: uint64(begun.Wall.UnixNano())}), d.config.Sync(d.lock)); err != nil {
			return err
		}
	}
	all, err := d.segments()
	for _, n := range all {
		if first == 0 || n < first {
			err = errors.Join(err, os.Remove(d.path(segmentName(n))))
		}
	}
	return errors.Join(err, marker)
}
