package replication

import (
	"iter"
	"math"
	"sync"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/datadir"
	"github.com/tokenring/tokenring/node/internal/gaps"
	"github.com/tokenring/tokenring/node/ownership"
)

// ownerSeq is the sequence number in the version of a partition that this node owns. No replica has a higher one.
const ownerSeq = math.MaxUint64

// persistentOwnership is what a persister saves and restores of the [ownership.Machine].
type persistentOwnership interface {
	Keep(partition int) ownership.Kept
	Place(partition int) ownership.Place
	Companions() []string
	Restore(partition int, kept ownership.Kept)
	Await(ids []string)
}

// A persister saves the state of a node to disk, and restores it at the next start. A snapshot has all buckets. Between snapshots,
// a log gets the changes of long-lived buckets. Both also have the register of gaps in usage reports.
//
// It runs on the goroutines of its callers, who must not hold the keeper's lock. It takes that lock for short steps,
// and never holds it during disk I/O. A method that needs both logLock and the keeper's lock takes logLock first.
type persister struct {
	// The parts of the node that it uses. New sets them, and they do not change.
	disk       *datadir.Dir // nil if the node has no data directory
	buckets    *bucket.Store
	stash      *bucket.Store // buckets that are set aside to be merged by their partition's owner
	keeperLock sync.Locker   // must be held to use the next four fields
	machine    persistentOwnership
	accountant *gapAccountant
	clockSync  *clockSync
	older      *olderNodes

	// Guarded by keeperLock.
	hasRestored     bool          // at least one partition was read from disk
	postponed       []savedBucket // see joinSaved
	snapshotVersion gaps.Version  // version of the register of gaps in usage reports that the last snapshot has

	// logLock is a mutex that is held during a write to the log and during the final snapshot: a send locks it, and a
	// receive unlocks it. It guards the fields below.
	logLock      chan struct{}
	hasAppended  bool // this incarnation has tried to write to the log
	appendFailed bool // the last write failed, so the stores no longer know which buckets are unsaved
	logClosed    bool // the final snapshot has begun, and nothing may follow it
}

// restorePartition loads one partition from the snapshot, or its later changes from the log.
func (p *persister) restorePartition(saved *datadir.Partition) {
	p.keeperLock.Lock()
	defer p.keeperLock.Unlock()
	p.clockSync.resume(saved.Saved)
	p.hasRestored = true
	if len(saved.Buckets) > 0 {
		p.accountant.register.CountedAt(saved.Saved)
	}
	for i := range saved.Buckets {
		if b := &saved.Buckets[i]; b.Limit.IsQuota() {
			p.accountant.quotas.book.Restored(b.Name)
		}
	}
	p.restoreOwnership(saved)
	mayHaveDuplicates := mayRepeatBuckets(saved)
	labelUnknownWriters(saved, p.buckets.Clock())
	if saved.Changes || mayHaveDuplicates {
		p.joinSaved(saved.Number, saved.Buckets)
	} else {
		p.buckets.Install(saved.Number, saved.Buckets)
	}
}

// joinSaved merges saved buckets. It postpones those whose edit may have discarded usage, since restoreHead brings that record.
func (p *persister) joinSaved(partition int, states []bucket.State) {
	for i := range states {
		if p.buckets.SpansEdit(partition, &states[i]) {
			p.postponed = append(p.postponed, savedBucket{partition, states[i]})
		} else {
			p.buckets.Join(partition, states[i:i+1])
		}
	}
}

type savedBucket struct {
	partition int
	state     bucket.State
}

// restoreOwnership gives the state machine the epoch and the version of a saved partition. Those from the log count
// only if they are newer than what has been restored so far.
func (p *persister) restoreOwnership(saved *datadir.Partition) {
	kept := p.machine.Keep(saved.Number)
	fromSnapshot := !saved.Changes
	if fromSnapshot || saved.Last.After(kept.Last) {
		kept.Last = saved.Last
	}
	if fromSnapshot || saved.Version.Compare(kept.Version) > 0 {
		kept.Version = saved.Version
	}
	p.machine.Restore(saved.Number, kept)
}

// restoreHead loads the node-wide state: the time, the members to wait for, and the gaps in usage reports. It must run after all
// partitions have been restored.
func (p *persister) restoreHead(h datadir.Head) {
	p.keeperLock.Lock()
	defer p.keeperLock.Unlock()
	p.clockSync.resume(h.Now)
	p.buckets.Clock().Heard(h.Latest)
	p.machine.Await(h.Members[min(1, len(h.Members)):]) // the first member is this node, perhaps under a former id
	p.accountant.register.Restore(gaps.Disk{Notes: h.Notes, Damaged: h.Damaged, Outdated: h.Outdated})
	for _, b := range p.postponed {
		p.buckets.Join(b.partition, []bucket.State{b.state})
	}
	p.postponed = nil
	if p.hasRestored && len(h.Notes) == 0 { // the buckets were saved by a release that did not record gaps in usage reports
		p.accountant.register.Inherit()
	}
}

// currentHead renews this node's status, and returns the node-wide state to save, with the changes of the register of gaps in usage
// reports after the given version. It also returns the register's current version. The keeper's lock must be held.
//
// Call it before reading the buckets, so that they include all usage up to the time of the saved status.
func (p *persister) currentHead(after gaps.Version) (datadir.Head, gaps.Version) {
	p.accountant.updateStatus()
	encoded, version := p.accountant.register.Save(after)
	clock := p.buckets.Clock()
	h := datadir.Head{Members: p.machine.Companions(), Latest: clock.Latest(), Notes: [][]byte{encoded}, Continued: true}
	h.Now = max(clock.Now().UnixNano(), h.Latest) // a quota period that has ended must not reopen after a restart
	return h, version
}

// saveSnapshot writes all buckets and all gaps in usage reports. Only the final snapshot blocks writes to the change log.
func (p *persister) saveSnapshot(final bool) error {
	if final {
		// Bring the log up to date in case the snapshot fails or is cut short. Only the snapshot's error is reported.
		_, _ = p.saveChanges()
		p.logLock <- struct{}{}
		defer func() { <-p.logLock }()
		p.logClosed = true
	}
	_, partitions := p.snapshot()
	p.keeperLock.Lock()
	if final {
		p.accountant.setStopped(true)
	}
	h, version := p.currentHead(0)
	p.keeperLock.Unlock()
	h.Continued = !final
	if err := p.disk.WriteBuckets(h, partitions); err != nil {
		return err
	}
	p.keeperLock.Lock()
	defer p.keeperLock.Unlock()
	p.snapshotVersion = version
	return nil
}

// snapshot returns the members of the cluster, and an iterator that reads each partition when it gets there. The
// iterator reuses the memory of the previous partition's buckets.
func (p *persister) snapshot() (datadir.Head, iter.Seq[*datadir.Partition]) {
	p.keeperLock.Lock()
	defer p.keeperLock.Unlock()
	h := datadir.Head{Members: p.machine.Companions(), Latest: p.buckets.Clock().Latest()}
	return h, func(yield func(*datadir.Partition) bool) {
		var states []bucket.State
		for i := range p.buckets.Shards() {
			partition, stashed := p.readPartition(i, states[:0])
			p.mergeStashed(partition, stashed)
			states = partition.Buckets
			if !yield(partition) {
				return
			}
		}
	}
}

// readPartition returns a partition with its buckets appended to into, and any buckets set aside for merging that should be saved
// too. It takes the keeper's lock, so that the epoch and the buckets belong together.
func (p *persister) readPartition(i int, into []bucket.State) (_ *datadir.Partition, stashed []bucket.State) {
	p.keeperLock.Lock()
	defer p.keeperLock.Unlock()
	kept := p.machine.Keep(i)
	states, _ := p.buckets.Export(i, -1, math.MaxInt, into)
	if p.machine.Place(i).Role != ownership.Holds && !p.older.withholds(i, kept.Last.Boot) {
		stashed, _ = p.stash.Export(i, -1, math.MaxInt, nil)
	}
	return &datadir.Partition{Number: i, Last: kept.Last, Version: kept.Version, Buckets: states}, stashed
}

// mergeStashed merges buckets that were set aside for the owner into a partition that is about to be saved. They are not just
// appended, because after a rollback an older release would add up the usage of a bucket that is in the file twice.
func (p *persister) mergeStashed(partition *datadir.Partition, stashed []bucket.State) {
	if len(stashed) == 0 {
		return
	}
	if partition.Version == (ownership.Version{}) {
		partition.Version.Seq = 1 // the zero version means no buckets, so save them as an incomplete replica
	}
	if len(partition.Buckets) == 0 {
		partition.Buckets = stashed
		return
	}
	merged := bucket.New(bucket.Config{MaxKeys: math.MaxInt, Clock: p.buckets.Clock(), Passive: true})
	merged.FollowErasures(p.accountant.quotas.book.Erasure)
	merged.Join(0, append(partition.Buckets, stashed...))
	partition.Buckets, _ = merged.Export(0, -1, math.MaxInt, partition.Buckets[:0])
}

// saveChanges appends one batch to the log: the changed long-lived buckets, and what has changed in the register of gaps in usage
// reports since the last snapshot. It reports whether the log has grown so large that a snapshot is due.
func (p *persister) saveChanges() (snapshotDue bool, err error) {
	p.logLock <- struct{}{}
	defer func() { <-p.logLock }()
	if p.logClosed {
		return false, nil
	}
	p.keeperLock.Lock()
	h, _ := p.currentHead(p.snapshotVersion)
	withoutOrphansAt, hasQuotas := p.accountant.withoutOrphansAt, p.accountant.quotas.hasQuotas()
	p.keeperLock.Unlock()
	// With quotas, even a batch without buckets is worth writing: its timestamp shortens the interval that usage reports must flag
	// as incomplete after a crash.
	mustWrite := !p.hasAppended || p.appendFailed || hasQuotas
	if !mustWrite && !p.buckets.HasUnsaved() && !p.stash.HasUnsaved() {
		return false, nil
	}
	snapshotDue, err = p.disk.AppendBuckets(h, p.unsavedPartitions(p.appendFailed))
	p.hasAppended, p.appendFailed = true, err != nil
	if err == nil {
		// The replicas that this node had of failed nodes are on its disk, so it takes responsibility for their usage.
		p.keeperLock.Lock()
		defer p.keeperLock.Unlock()
		p.accountant.register.TakeOver(withoutOrphansAt)
	}
	return snapshotDue, err
}

// unsavedPartitions iterates over the partitions whose long-lived buckets have changed, each with those buckets, which
// the stores then count as saved. With all, it includes the unchanged long-lived buckets too.
func (p *persister) unsavedPartitions(all bool) iter.Seq[*datadir.Partition] {
	return func(yield func(*datadir.Partition) bool) {
		var partition datadir.Partition
		bucketsSincePause, pausedAfter := 0, 0
		for i := range p.buckets.Shards() {
			partition.Number = i
			partition.Buckets = p.buckets.Unsaved(i, all, partition.Buckets[:0])
			partition.Buckets = p.stash.Unsaved(i, all, partition.Buckets)
			if len(partition.Buckets) == 0 {
				continue
			}
			p.keeperLock.Lock()
			kept := p.machine.Keep(i)
			p.keeperLock.Unlock()
			if kept.Version.Seq != ownerSeq {
				// The log lacks short-lived buckets such as rates. Save this replica as an incomplete one, so that a
				// node that claims the partition prefers a replica from a snapshot.
				kept.Version = ownership.Version{Seq: 1}
			}
			partition.Last, partition.Version = kept.Last, kept.Version
			if !yield(&partition) {
				return
			}
			// Work in short bursts, so that checks need not wait for this CPU core. The pauses total 130 ms at most.
			bucketsSincePause += len(partition.Buckets)
			if bucketsSincePause >= 64 && i-pausedAfter >= 32 {
				time.Sleep(time.Millisecond)
				bucketsSincePause, pausedAfter = 0, i
			}
		}
	}
}

// saveHandedOver runs before this node acknowledges the goodbye of a leaving node. It reports whether the long-lived
// buckets which that node has handed over reached the disk in time. Without a disk, it reports true.
func (p *persister) saveHandedOver() bool {
	if p.disk == nil {
		return true
	}
	saved := make(chan bool, 1)
	go func() {
		_, err := p.saveChanges() // if the failure lasts, the next periodic SaveChanges returns the error
		saved <- err == nil
	}()
	select {
	case ok := <-saved:
		return ok
	case <-time.After(4 * time.Second): // the leaving node waits five seconds for the acknowledgement
		return false
	}
}
