package datadir

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"iter"
	"os"
	"time"
)

// A Head is the node-wide metadata of a snapshot, or of a batch in the change log.
type Head struct {
	Members []string // ids of the nodes in the cluster
	Latest  int64    // start of the newest quota period, in Unix nanoseconds: see bucket.Clock
	// Now is the cluster's corrected time in Unix nanoseconds; 0 uses the machine's wall clock. ReadBuckets returns the last
	// one written.
	Now   int64
	Notes [][]byte // opaque records of the caller; ReadBuckets returns those of the snapshot, then those of the change log

	Continued bool // for WriteBuckets: this is not the final snapshot, so AppendBuckets may run during or after it
	Damaged   bool // set by ReadBuckets: a file or a record before the end of the data is lost
	// Outdated is set by ReadBuckets if the node may have run for more than two seconds after it wrote the last of the Notes,
	// or may have run again since. Unless Damaged is set too, everything up to that note was read.
	Outdated bool
}

// WriteBuckets replaces the snapshot, and removes the segments of the change log that it makes obsolete. Each partition is
// encoded and timestamped when parts yields it, so parts may reuse its memory. Empty bucket states are skipped.
func (d *Dir) WriteBuckets(h Head, parts iter.Seq[*Partition]) error {
	err := d.snapshots.run(func() error {
		first, err := d.rotate(!h.Continued)
		if err != nil {
			return err
		}
		begun := d.config.Clock()
		err = d.replace(snapshotName, func(w *writer) error {
			// Write the caller's metadata records first, so that even a truncated snapshot has them.
			if err := w.addEntries(h.Notes); err != nil {
				return err
			}
			count, err := d.addPartitions(w, d.snapshots, begun, h, parts)
			end := binary.AppendUvarint(nil, count)
			if first != 0 {
				end = binary.AppendUvarint(end, first)
			}
			return cmp.Or(err, w.add(kindEnd, end))
		})
		if err != nil {
			return err
		}
		d.measureSnapshot()
		if err := d.removeObsoleteSegments(first, begun); err != nil {
			return err
		}
		return d.recordIdentity()
	})
	if err != nil {
		return fmt.Errorf("write the buckets: %w", err)
	}
	return nil
}

func (d *Dir) measureSnapshot() {
	if info, err := os.Stat(d.path(snapshotName)); err == nil {
		d.changes.snapshotBytes.Store(info.Size())
	}
}

// addPartitions writes a time record and the partitions, and returns the number of partitions.
func (d *Dir) addPartitions(w *writer, l *ioQueue, begun Clock, h Head, parts iter.Seq[*Partition]) (count uint64, err error) {
	if err := w.add(kindTime, appendTime(nil, begun, h)); err != nil {
		return 0, err
	}
	e, began := newEncoder(), time.Now()
	for p := range parts {
		after := time.Since(began) // Config.Clock costs a system call, too much for each small record of the change log
		if l == d.snapshots {
			after = d.config.Clock().since(begun)
		}
		if err := w.add(kindPartition, e.partition(p, after)); err != nil {
			return 0, err
		}
		l.progress.Add(1)
		count++
	}
	return count, nil
}

// ReadBuckets calls each for every readable partition, and returns the stored Head. Buckets are refilled for the time since
// they were written, and skipped if that makes them full. Damage is logged, and is not an error. Each may keep the partition,
// but must not write buckets.
//
// The change log is replayed after the snapshot, so a partition may appear again, with Changes set. A last batch that a power
// loss has torn is truncated.
//
// After a *NewerError, nothing was read and nothing can be written. After any other error, each has been called for the
// partitions before it.
func (d *Dir) ReadBuckets(each func(*Partition)) (Head, error) {
	s := replayState{now: d.config.Clock(), each: each}
	err := d.snapshots.read(func() error {
		d.measureSnapshot()
		if err := d.readInto(&s, snapshotName); errors.Is(err, fs.ErrNotExist) {
			s.noSnapshot = true
			s.next = 1
		} else if err != nil {
			return err
		}
		return d.readChanges(&s)
	})
	if err != nil {
		return s.head, fmt.Errorf("read the buckets: %w", err)
	}
	return s.head, nil
}

// readInto reads the snapshot or a segment of the log.
func (d *Dir) readInto(s *replayState, name string) error {
	f, err := d.read(name)
	if err != nil {
		return err
	}
	whole, err := s.read(f)
	if err = errors.Join(err, f.Close()); err == nil && !whole {
		s.head.Damaged = true
		return d.preserveDamaged(name)
	}
	return err
}

// A replayState tracks the reading of the snapshot and then of the change log.
type replayState struct {
	now         Clock
	begun       time.Time
	age         time.Duration // time since the last time record; 0 if none was readable, so that nothing refills
	head        Head
	each        func(*Partition)
	count       uint64
	ended       bool // the end record was read, and no partition was missing
	damaged     bool
	next        uint64 // the first segment after the snapshot, or 0
	noSnapshot  bool   // the snapshot file does not exist
	size        int64  // offset after the last intact record of the file that was read last
	batches     int    // time records in the log so far
	inChangeLog bool   // the snapshot is done, and segments are being read
}

// read reads the snapshot or a segment, and reports whether it is intact. A segment may end in an incomplete record.
func (s *replayState) read(f *file) (whole bool, err error) {
	s.damaged, s.ended = false, s.inChangeLog
	if err = f.all(s.record); err == nil && s.inChangeLog && f.at < f.size {
		s.ended, err = f.hasTornTail()
	}
	s.size = f.at
	return s.ended && !f.damaged && !s.damaged, err
}

func (s *replayState) record(kind byte, body []byte) {
	f := &decoder{rest: body}
	switch kind {
	case kindTime:
		begun, head := f.time()
		if f.bad {
			s.damaged = true
			return
		}
		s.begun = begun.Wall
		s.age = s.now.since(begun)
		s.head.Members = head.Members
		s.head.Latest = head.Latest
		s.head.Now = head.Now
		if s.inChangeLog {
			s.batches++
		}
	case kindEntry:
		s.head.Notes = append(s.head.Notes, bytes.Clone(body))
	case kindPartition:
		p := readPartition(body, s.age)
		if p == nil {
			s.damaged = true
			return
		}
		s.count++
		p.Changes = s.inChangeLog
		p.Saved += s.head.Now
		s.each(p)
	case kindEnd:
		s.ended = f.uvarint() == s.count && !f.bad
		s.next = f.uvarint()
	}
}

func appendTime(b []byte, c Clock, h Head) []byte {
	b = appendText(b, c.Boot)
	b = binary.AppendUvarint(b, uint64(c.Up))
	b = binary.AppendUvarint(b, uint64(c.Wall.UnixNano()))
	b = binary.AppendUvarint(b, uint64(len(h.Members)))
	for _, id := range h.Members {
		b = appendText(b, id)
	}
	b = binary.AppendUvarint(b, uint64(h.Latest))
	return binary.AppendUvarint(b, uint64(cmp.Or(h.Now, c.Wall.UnixNano())))
}

func (d *decoder) time() (Clock, Head) {
	c := Clock{Boot: d.text(), Up: time.Duration(d.nonNegative()), Wall: time.Unix(0, int64(d.uvarint()))}
	members := make([]string, d.count(1))
	for i := range members {
		members[i] = d.text()
	}
	h := Head{Members: members, Now: c.Wall.UnixNano()}
	if !d.bad && len(d.rest) > 0 { // time records of earlier releases lack this field
		h.Latest = int64(d.uvarint())
	}
	if !d.bad && len(d.rest) > 0 { // time records up to v0.4.0 lack this field
		h.Now = int64(d.uvarint())
	}
	return c, h
}
