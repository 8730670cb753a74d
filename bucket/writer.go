package bucket

import (
	"math/rand/v2"
	"sync/atomic"
	"time"
	"unique"
)

// A Writer names one unbroken line of owners of a partition. A handover passes it on, and a claim starts a new one.
// So at most one node writes under it at any time, and that node has all that was written under it.
//
// The high bits are the Unix time of the claim in nanoseconds, and the low 24 are a tag. Zero stands for a release
// that records no writers.
type Writer uint64

const (
	tagMask    Writer = 1<<24 - 1 // a full tag stands for all writers up to that time: see WritersUntil
	upgraded   Writer = 1 << 22   // the line continues that of an older release
	randomBits        = upgraded - 1
)

// WritersUntil returns a writer that stands for all that began until t. It labels usage of unknown origin, which
// [Store.Join] compares with theirs instead of adding it.
func WritersUntil(t time.Time) Writer { return Writer(t.UnixNano()) | tagMask }

func (w Writer) collective() bool { return w&tagMask == tagMask }

// began returns the Unix time of the claim in nanoseconds, rounded down by up to 17 ms.
func (w Writer) began() int64 { return int64(w &^ tagMask) }

// writers issues the writers of a store. Partitions that are claimed together get the same one, so that their
// buckets still share their rules.
type writers struct {
	tag    Writer
	issued []Writer    // the last one of each partition; guarded by the lock of its shard
	used   atomic.Bool // some partition has a writer
}

func newWriters(partitions int) *writers {
	return &writers{tag: rand.N(randomBits), issued: make([]Writer, partitions)}
}

// Claim gives a partition a new writer. Call it before Hold if the last owner has not handed the partition over.
// A store without writers keeps no ledgers.
func (s *Store) Claim(partition int) { s.setWriter(partition, 0, 0) }

// Inherit continues with the writer of the node that hands a partition over, or zero for an older release.
func (s *Store) Inherit(partition int, w Writer) { s.setWriter(partition, w, upgraded) }

func (s *Store) setWriter(partition int, w, flags Writer) {
	sh := &s.shards[partition]
	sh.mu.Lock()
	defer sh.mu.Unlock()
	s.writers.used.Store(true)
	if sh.writer = w; w != 0 {
		return
	}
	issued := &s.writers.issued[partition]
	*issued = max(Writer(s.clock.now())&^tagMask, *issued+tagMask+1)
	sh.writer = *issued | flags | s.writers.tag
	var from, to unique.Handle[rule]
	for i := range sh.entries {
		if b := &sh.entries[i]; b.rule == from {
			b.rule = to
		} else if b.rule.Value().writer == 0 {
			from = b.rule
			b.setWriter(*issued - 1) // all earlier writers
			to = b.rule
		}
	}
}

// Writer returns the writer of a partition, for the next owner's Inherit.
func (s *Store) Writer(partition int) Writer {
	sh := &s.shards[partition]
	sh.mu.Lock()
	defer sh.mu.Unlock()
	return sh.writer
}

// supersedes reports whether a bucket of another writer has to be ignored. An owner of an older release has had
// that bucket since, and has left no record of its refunds, resets and releases.
func (w Writer) supersedes(other Writer) bool {
	return w&upgraded != 0 && other != 0 && (other.collective() || other.began() < w.began())
}
