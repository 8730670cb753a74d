package datadir

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"iter"
	"time"
)

// A Head is what the file of buckets says of the whole node.
type Head struct {
	Members []string // ids of the nodes in the cluster
	Latest  int64    // see bucket.Clock
}

// WriteBuckets replaces the file of buckets.
//
// It asks parts for one partition after another. The caller may use the memory of a partition again for the
// next one. Buckets count from the moment when parts hands them over. Empty ones are left out.
func (d *Dir) WriteBuckets(h Head, parts iter.Seq[*Partition]) error {
	if err := d.use(); err != nil {
		return err
	}
	defer d.open.RUnlock()
	d.bucket.Lock()
	defer d.bucket.Unlock()
	err := d.replace(bucketName, func(w *writer) error {
		begun := d.config.Clock()
		if err := w.add(kindTime, appendTime(nil, begun, h)); err != nil {
			return err
		}
		e, count := newEncoder(), uint64(0)
		for p := range parts {
			if err := w.add(kindPartition, e.partition(p, d.config.Clock().since(begun))); err != nil {
				return err
			}
			count++
		}
		return w.add(kindEnd, binary.AppendUvarint(nil, count))
	})
	if err != nil {
		return fmt.Errorf("write the buckets: %w", err)
	}
	return nil
}

// ReadBuckets calls each for every partition that can be read, and returns the head that WriteBuckets was
// given. What has come back to a bucket since then is in it already, and buckets that are full again are left
// out. If the file is damaged, the log says so, and that is no error. Each may keep the partition, but not
// write buckets.
//
// With a *NewerError nothing was read, and nothing can be written. After another error, each has been called
// for what was read before it.
func (d *Dir) ReadBuckets(each func(*Partition)) (Head, error) {
	if err := d.use(); err != nil {
		return Head{}, err
	}
	defer d.open.RUnlock()
	d.bucket.Lock()
	defer d.bucket.Unlock()
	f, err := d.read(bucketName)
	if errors.Is(err, fs.ErrNotExist) {
		return Head{}, nil
	}
	if err != nil {
		return Head{}, fmt.Errorf("read the buckets: %w", err)
	}
	s := snapshot{now: d.config.Clock(), each: each}
	err = errors.Join(f.all(s.record), f.Close())
	if err == nil && (f.damaged || s.damaged || !s.ended) {
		err = d.setAside(bucketName)
	}
	if err != nil {
		return s.head, fmt.Errorf("read the buckets: %w", err)
	}
	return s.head, nil
}

// A snapshot is the file of buckets while it is read.
type snapshot struct {
	now     Clock
	age     time.Duration // how long ago the file was begun; 0 if that cannot be read, so that nothing refills
	head    Head
	each    func(*Partition)
	count   uint64
	ended   bool // the end was read, and no partition was missing
	damaged bool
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
		s.age, s.head = s.now.since(begun), head
	case kindPartition:
		p := readPartition(body, s.age)
		if p == nil {
			s.damaged = true
			return
		}
		s.count++
		s.each(p)
	case kindEnd:
		s.ended = f.number() == s.count && !f.bad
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
	return binary.AppendUvarint(b, uint64(h.Latest))
}

func (f *fields) time() (Clock, Head) {
	c := Clock{Boot: f.text(), Up: time.Duration(f.signed()), Wall: time.Unix(0, int64(f.number()))}
	members := make([]string, f.count(1))
	for i := range members {
		members[i] = f.text()
	}
	h := Head{Members: members}
	if !f.bad && len(f.rest) > 0 { // not in files of earlier releases
		h.Latest = int64(f.number())
	}
	return c, h
}
