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

// A Head is what the file of buckets says of the whole node.
type Head struct {
	Members []string // ids of the nodes in the cluster
	Latest  int64    // see bucket.Clock
	// Now is the corrected time in Unix nanoseconds; 0 stands for the machine's wall clock. ReadBuckets returns that of the last write.
	Now   int64
	Notes [][]byte // any further state; ReadBuckets returns those of the snapshot and the log in their order

	Continued bool // for WriteBuckets: AppendBuckets may be running, or follow
	Damaged   bool // from ReadBuckets: something inside is missing
	// Outdated, from ReadBuckets, says that the last run may have gone on for more than two seconds after the last note, or that
	// other runs may have followed it. Unless Damaged is set too, everything up to that note was read.
	Outdated bool
}

// WriteBuckets replaces the file of buckets, and cuts the log of AppendBuckets.
//
// It asks parts for one partition after another. The caller may use the memory of a partition again for the
// next one. Buckets count from the moment when parts hands them over. Empty ones are left out.
func (d *Dir) WriteBuckets(h Head, parts iter.Seq[*Partition]) error {
	err := d.snapshots.run(func() error {
		first, err := d.rotate(!h.Continued)
		if err != nil {
			return err
		}
		begun := d.config.Clock()
		err = d.replace(bucketName, func(w *writer) error {
			if err := w.addEntries(h.Notes); err != nil { // first, so that a truncated file has them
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
		if err := d.cut(first, begun); err != nil {
			return err
		}
		return d.adopt()
	})
	if err != nil {
		return fmt.Errorf("write the buckets: %w", err)
	}
	return nil
}

func (d *Dir) measureSnapshot() {
	if info, err := os.Stat(d.path(bucketName)); err == nil {
		d.changes.snapshotBytes.Store(info.Size())
	}
}

// addPartitions writes the time and the partitions, and returns how many these are.
func (d *Dir) addPartitions(w *writer, l *lane, begun Clock, h Head, parts iter.Seq[*Partition]) (count uint64, err error) {
	if err := w.add(kindTime, appendTime(nil, begun, h)); err != nil {
		return 0, err
	}
	e, began := newEncoder(), time.Now()
	for p := range parts {
		after := time.Since(began) // which spares the log a system call for every few buckets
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

// ReadBuckets calls each for every partition that can be read, and returns the head that WriteBuckets was
// given. What has come back to a bucket since then is in it already, and buckets that are full again are left
// out. If the file is damaged, the log says so, and that is no error. Each may keep the partition, but not
// write buckets.
//
// The log of AppendBuckets follows the snapshot, so a partition may come again, with Changes set. A last batch that a power
// loss has torn is truncated.
//
// With a *NewerError nothing was read, and nothing can be written. After another error, each has been called
// for what was read before it.
func (d *Dir) ReadBuckets(each func(*Partition)) (Head, error) {
	s := snapshot{now: d.config.Clock(), each: each}
	err := d.snapshots.read(func() error {
		d.measureSnapshot()
		if err := d.readInto(&s, bucketName); errors.Is(err, fs.ErrNotExist) {
			s.absent = true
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
func (d *Dir) readInto(s *snapshot, name string) error {
	f, err := d.read(name)
	if err != nil {
		return err
	}
	whole, err := s.read(f)
	if err = errors.Join(err, f.Close()); err == nil && !whole {
		s.head.Damaged = true
		return d.setAside(name)
	}
	return err
}

// A snapshot is the file of buckets and its log while they are read.
type snapshot struct {
	now     Clock
	begun   time.Time
	age     time.Duration // how long ago the file was begun; 0 if that cannot be read, so that nothing refills
	head    Head
	each    func(*Partition)
	count   uint64
	ended   bool // the end was read, and no partition was missing
	damaged bool
	next    uint64 // the segment that follows the file of buckets, or 0
	absent  bool   // there is no file of buckets
	size    int64  // where the last whole record of the last file ended
	batches int    // time records in the log so far
	changes bool   // the log is being read
}

// read reads the snapshot or a segment, and reports whether it is whole. A segment may end within a record.
func (s *snapshot) read(f *file) (whole bool, err error) {
	s.damaged, s.ended = false, s.changes
	if err = f.all(s.record); err == nil && s.changes && f.at < f.size {
		s.ended, err = f.cutOff()
	}
	s.size = f.at
	return s.ended && !f.damaged && !s.damaged, err
}

func (s *snapshot) record(kind byte, body []byte) {
	f := &fields{rest: body}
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
		if s.changes {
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
		p.Changes = s.changes
		p.Saved += s.head.Now
		s.each(p)
	case kindEnd:
		s.ended = f.number() == s.count && !f.bad
		s.next = f.number()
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

func (f *fields) time() (Clock, Head) {
	c := Clock{Boot: f.text(), Up: time.Duration(f.signed()), Wall: time.Unix(0, int64(f.number()))}
	members := make([]string, f.count(1))
	for i := range members {
		members[i] = f.text()
	}
	h := Head{Members: members, Now: c.Wall.UnixNano()}
	if !f.bad && len(f.rest) > 0 { // not in files of earlier releases
		h.Latest = int64(f.number())
	}
	if !f.bad && len(f.rest) > 0 { // not in files up to 72a1f5d
		h.Now = int64(f.number())
	}
	return c, h
}
