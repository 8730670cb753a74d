package replication

import (
	"errors"
	"iter"
	"math"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/datadir"
)

// This file has the exported API for saving to and restoring from Config.Disk. The persister does the work.

// SaveEvery is how often SaveChanges should be called.
const SaveEvery = time.Second

// ErrNotSaved says that a node which has received partitions could not write them to its disk.
var ErrNotSaved = errors.New("a node that has taken over partitions could not write them to its --data")

// Restore loads a partition that was read from this node's disk. Call it for each one, before Await and Start.
func (k *Keeper) Restore(p *datadir.Partition) { k.persister.restorePartition(p) }

// Await loads the node-wide state that was read from this node's disk: the time, the record of gaps in usage reports,
// and the members at the last stop, for which the node waits before it claims partitions. Call it before Start.
func (k *Keeper) Await(h datadir.Head) { k.persister.restoreHead(h) }

// Kept returns the members and the partitions that a snapshot of this node would have, without writing them. The
// iterator reuses its memory, so each partition is valid only until the next one is read.
func (k *Keeper) Kept() (datadir.Head, iter.Seq[*datadir.Partition]) { return k.persister.snapshot() }

// Stashed returns the buckets of a partition that this node has set aside for merging. Kept leaves them out while this
// node owns the partition.
func (k *Keeper) Stashed(partition int) []bucket.State {
	states, _ := k.stash.Export(partition, -1, math.MaxInt, nil)
	return states
}

// SaveSnapshot writes all buckets to Config.Disk. Set final once this node has decided its last check: the snapshot then
// records a graceful stop, and later calls of SaveChanges do nothing.
func (k *Keeper) SaveSnapshot(final bool) error { return k.persister.saveSnapshot(final) }

// SaveChanges appends the long-lived buckets that have changed, such as those of billed quotas, to the log on
// Config.Disk. It reports whether the log has grown so large that a snapshot is due early. Call it once before Start,
// so that the disk has a record of this incarnation even if it crashes at once.
func (k *Keeper) SaveChanges() (due bool, err error) { return k.persister.saveChanges() }
