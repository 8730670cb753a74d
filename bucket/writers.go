package bucket

import (
	"math/rand/v2"
	"sync/atomic"
	"time"
	"unique"

	"github.com/tokenring/tokenring/bucket/internal/algo"
	"github.com/tokenring/tokenring/bucket/internal/ledger"
)

// A Writer identifies an unbroken sequence of owners of a partition, like an actor id in a CRDT: usage is counted for
// each writer, so that a merge counts it once. A planned handover passes the writer on, and a failover ([Store.Claim])
// starts a new one. Zero means an older release that records no writers.
type Writer uint64

// WritersUntil returns a special id that stands for all owners that began up to t. It labels usage of unknown origin,
// which [Store.Join] compares with the usage of those owners instead of adding it.
func WritersUntil(t time.Time) Writer { return Writer(ledger.WritersUntil(t)) }

// writers generates the ids under which a store counts usage for merges: see [Writer]. Partitions that are taken over
// at the same time get the same id, so that their buckets can still share one algo.Rule in memory.
type writers struct {
	tag    ledger.Writer
	issued []ledger.Writer // the last id generated for each partition; guarded by the lock of its shard
	used   atomic.Bool     // Claim or Inherit has been called, so the store keeps records for merges
}

func newWriters(partitions int) *writers {
	return &writers{tag: rand.N(ledger.RandomBits), issued: make([]ledger.Writer, partitions)}
}

// next returns a new id under which to count the usage of a partition. from is the id's start time, in Unix nanoseconds.
// The caller holds the partition's lock.
func (w *writers) next(partition int, from int64) ledger.Writer {
	w.issued[partition] = max(ledger.Writer(from)&^ledger.TagMask, w.issued[partition]+ledger.TagMask+1)
	return w.issued[partition] | w.tag
}

// Claim gives a partition a new id under which its usage is counted for merges: see [Writer]. Call it before Hold when
// taking over without a handover from the last owner. A store on which neither Claim nor Inherit is called keeps no
// records for merging.
func (s *Store) Claim(partition int) { s.setWriter(partition, 0, 0) }

// Inherit makes a partition go on counting usage under the previous owner's id (see [Writer]) after a handover. Pass
// zero if that owner runs an older release without such ids.
func (s *Store) Inherit(partition int, w Writer) {
	s.setWriter(partition, ledger.Writer(w), ledger.Upgraded)
}

func (s *Store) setWriter(partition int, w, flags ledger.Writer) {
	sh := &s.shards[partition]
	sh.mu.Lock()
	defer sh.mu.Unlock()
	s.writers.used.Store(true)
	sh.writer = w
	if w != 0 {
		return
	}
	sh.writer = s.writers.next(partition, s.clock.UnixNano()) | flags
	var from, to unique.Handle[algo.Rule]
	for i := range sh.entries {
		if b := &sh.entries[i]; b.Rule == from {
			b.Rule = to
		} else if b.Rule.Value().Writer == 0 {
			from = b.Rule
			b.SetWriter(sh.writer&^ledger.TagMask - 1) // the special id that stands for all earlier owners
			to = b.Rule
		}
	}
}

// Writer returns the id under which a partition counts usage for merges. The next owner passes it to Inherit.
func (s *Store) Writer(partition int) Writer {
	sh := &s.shards[partition]
	sh.mu.Lock()
	defer sh.mu.Unlock()
	return Writer(sh.writer)
}
