package bucket

import (
	"math/rand/v2"
	"sync/atomic"
	"time"
	"unique"

	"github.com/tokenring/tokenring/bucket/internal/algo"
	"github.com/tokenring/tokenring/bucket/internal/calendar"
	"github.com/tokenring/tokenring/bucket/internal/ledger"
)

// A Writer identifies an unbroken sequence of owners of a partition, like an actor id in a CRDT: usage is counted for
// each writer, so that a merge counts it once. A planned handover passes the writer on, and a failover (Claim) starts a
// new one. Zero means an older release that records no writers.
type Writer uint64

// WritersUntil returns a special writer that represents all writers that began up to t. It labels usage of unknown
// origin, which [Store.Join] compares with the usage of those writers instead of adding it.
func WritersUntil(t time.Time) Writer { return Writer(ledger.WritersUntil(t)) }

// writers generates the Writer ids of a store. Partitions that are claimed at the same time get the same id, so that
// their buckets can still share one algo.Rule in memory.
type writers struct {
	tag    ledger.Writer
	issued []ledger.Writer // the last writer generated for each partition; guarded by the lock of its shard
	used   atomic.Bool     // some partition has had a writer, so the store keeps records for merges
}

func newWriters(partitions int) *writers {
	return &writers{tag: rand.N(ledger.RandomBits), issued: make([]ledger.Writer, partitions)}
}

// next returns a new writer for a partition. The caller holds the partition's lock.
func (w *writers) next(partition int, c *calendar.Clock) ledger.Writer {
	w.issued[partition] = max(ledger.Writer(c.UnixNano())&^ledger.TagMask, w.issued[partition]+ledger.TagMask+1)
	return w.issued[partition] | w.tag
}

// Claim gives a partition a new Writer. Call it before Hold when taking over without a handover from the last owner. A
// store on which neither Claim nor Inherit is called keeps no ledgers for merging.
func (s *Store) Claim(partition int) { s.setWriter(partition, 0, 0) }

// Inherit sets a partition's Writer to that of the previous owner, after a handover. Pass zero if that owner runs an
// older release without writers.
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
	sh.writer = s.writers.next(partition, s.clock) | flags
	var from, to unique.Handle[algo.Rule]
	for i := range sh.entries {
		if b := &sh.entries[i]; b.Rule == from {
			b.Rule = to
		} else if b.Rule.Value().Writer == 0 {
			from = b.Rule
			b.SetWriter(sh.writer&^ledger.TagMask - 1) // the special writer that represents all earlier ones
			to = b.Rule
		}
	}
}

// Writer returns the writer of a partition, for the next owner's Inherit.
func (s *Store) Writer(partition int) Writer {
	sh := &s.shards[partition]
	sh.mu.Lock()
	defer sh.mu.Unlock()
	return Writer(sh.writer)
}
