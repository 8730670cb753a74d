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
	// minCut is the size in bytes below which the log does not call for a snapshot.
	minCut = 1 << 20
)

// A changeLog has the buckets that have changed since the snapshot began, in numbered segments. Each run and each snapshot begins a
// segment, so a torn record is always the last of its file, and the log goes on while a snapshot is written.
type changeLog struct {
	lane     *lane  // guards segment
	segment  uint64 // that is appended to, or 0
	watchdog *watchdog

	bytes, snapshotBytes atomic.Int64
	expected             atomic.Uint64 // the segment that the snapshot names as the next, if ReadBuckets has missed it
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

// beginSegment creates the next segment. Number 1 is only for a directory without a snapshot, so a missing one is noticed.
func (d *Dir) beginSegment() error {
	all, err := d.segments()
	if err != nil {
		return err
	}
	next := uint64(1)
	if len(all) > 0 {
		next = all[len(all)-1] + 1
	} else if _, err := os.Stat(d.path(bucketName)); err == nil {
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

// emptySegment creates or replaces a segment, which then has no batch.
func (d *Dir) emptySegment(n uint64) error {
	return d.replace(segmentName(n), func(*writer) error { return nil })
}

// AppendBuckets adds changed buckets to the log, where they are on disk when it returns. It reports whether the log has grown so
// large that WriteBuckets should cut it. After an error, parts may still be running.
//
// If it fails or takes more than a second, the directory is outdated until a later call has succeeded in time.
func (d *Dir) AppendBuckets(h Head, parts iter.Seq[*Partition]) (large bool, err error) {
	c := &d.changes
	err = c.watchdog.watch(func(a *attempt) error {
		return c.lane.run(func() error {
			err := d.appendBatch(a, h, parts)
			c.watchdog.finish(a, err)
			return err
		})
	})
	if err != nil {
		return false, fmt.Errorf("write changed buckets: %w", err)
	}
	return c.bytes.Load() > max(minCut, c.snapshotBytes.Load()/3*2), nil
}

func (d *Dir) appendBatch(a *attempt, h Head, parts iter.Seq[*Partition]) error {
	c := &d.changes
	if c.segment == 0 {
		if err := d.beginSegment(); err != nil {
			return err
		}
	}
	size, err := d.extend(segmentName(c.segment), func(w *writer) error {
		if _, err := d.addPartitions(w, c.lane, d.config.Clock(), h, parts); err != nil {
			return err
		}
		return w.addEntries(h.Notes) // last, since they say that the batch is whole
	})
	if errors.Is(err, fs.ErrNotExist) {
		c.segment = 0
	}
	before := c.bytes.Swap(size)
	if err != nil {
		return err
	}
	if c.watchdog.superseded(a) { // the mark of the graceful stop stays
		return nil
	}
	if err := d.setMark(mark{c.segment, uint64(before)}); err != nil { // the gap of a crash covers the last batch
		return err
	}
	return d.adopt()
}

// rotate returns the number of the first segment that a snapshot which begins now does not replace, or 0 if it replaces all.
func (d *Dir) rotate(final bool) (uint64, error) {
	c := &d.changes
	if final {
		return 0, nil
	}
	var first uint64
	err := c.lane.run(func() (err error) {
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

// cut removes what a snapshot has replaced.
func (d *Dir) cut(first uint64, begun Clock) error {
	var marker error
	if first == 0 {
		marker = d.changes.watchdog.stop() // first, since the watchdog may set the mark
		if err := cmp.Or(d.setMark(mark{least: uint64(begun.Wall.UnixNano())}), d.config.Sync(d.lock)); err != nil {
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
