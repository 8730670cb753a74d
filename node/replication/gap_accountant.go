package replication

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/internal/gaps"
	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/node/members"
	"github.com/tokenring/tokenring/node/protocol"
	"github.com/tokenring/tokenring/node/usage"
)

const (
	// statusEvery is how often this node renews its status, which says what usage would be lost if it failed now. It equals the
	// interval of heartbeats, which carry the status to other nodes.
	statusEvery = 250 * time.Millisecond
	// exposedFor is how long this node goes on reporting unreplicated usage after it has merged usage into a partition, or has had
	// usage that was yet to reach its owner.
	exposedFor = 2 * statusEvery
	// compactAfter is how long the cluster must have had no undelivered usage before the store may compact its ledgers,
	// the usage counters that a quota keeps for each former owner.
	compactAfter = 5 * time.Second
)

// clusterState is what a gapAccountant reads of the [ownership.Machine].
type clusterState interface {
	AllStop() bool
	MayBeReplaced() bool
	NotReady() string
}

// A gapAccountant keeps this node's part of the gap register up to date. A gap is a time in which allowed checks may be
// missing from a usage report (I14, I17): see package gaps. The accountant writes the node's status, which tells other
// nodes what would be lost if this node failed now, and it records losses that have already happened.
//
// The keeper's lock guards all its state, including the register. The caller of each method must hold that lock, except
// for waitUntil. It starts no goroutine. Its durations are monotonic times since the keeper was created.
type gapAccountant struct {
	// The parts of the node that it uses. New sets them, and they do not change.
	lock          sync.Locker // the keeper's lock
	now           func() time.Duration
	clockSync     *clockSync
	cluster       clusterState
	inventory     *inventory
	older         *olderNodes
	buckets       *bucket.Store
	currentLimits func() *limits.Set       // Config.Limits; may be nil
	unbilled      func() []bucket.Omission // Config.Unbilled; may be nil
	savesToDisk   bool                     // Config.Keeps

	// register has the whole cluster's gaps in usage reports. The keeper also uses it directly, to exchange it with other nodes and
	// to report events of their connections.
	register *gaps.Register
	quotas   quotaTracker

	updatedAt        time.Duration // when updateStatus last ran
	exposedUntil     time.Duration // until then, this node reports that it has unreplicated usage
	unsettledAt      time.Duration // when it was last unsafe to compact the usage counters of former owners
	withoutOrphansAt time.Duration // when this node last had no replica whose owner is gone: see custody.orphaned
	stopped          bool          // this node takes no more checks
	// finalStatus freezes this node's status during a full cluster stop, once no node takes checks and all its usage is replicated.
	// Otherwise that usage would seem unreplicated when the streams to the replicas close.
	finalStatus *gaps.Status
	// dropped has the last gap that recordDropped has recorded for each cause. The key is that value with From and To set to 0.
	dropped map[bucket.Omission]bucket.Omission
}

// setView checks for live members whose release does not record gaps in usage reports. If there is one, it tells the register of
// gaps that quotas may have usage from before its records begin.
func (a *gapAccountant) setView(v members.View) {
	lacksRegister := func(m members.Member) bool { return m.State != members.Dead && m.Protocol < protocol.GapRegister }
	if slices.ContainsFunc(v[1:], lacksRegister) {
		a.register.Inherit()
	}
}

// setStopped records whether this node has stopped taking checks. The next status says so.
func (a *gapAccountant) setStopped(stopped bool) { a.stopped = stopped }

// awaitsFinalStatus reports whether this node has stopped taking checks, while its status may still change.
func (a *gapAccountant) awaitsFinalStatus() bool { return a.stopped && a.finalStatus == nil }

// markExposed makes the status say, for the next exposedFor, that this node has usage that no other node has. Merged
// usage may be much older than the replication lag, so losing it would be worse than an ordinary crash.
func (a *gapAccountant) markExposed() { a.exposedUntil = a.now() + exposedFor }

// isStatusDue reports whether the last status is at least statusEvery old.
func (a *gapAccountant) isStatusDue() bool { return a.now()-a.updatedAt >= statusEvery }

// updateStatus records in the register of gaps what usage would be lost if this node failed now, and what it has evicted or dropped
// since the last call. It also tells the store whether it may compact the usage counters of former owners.
func (a *gapAccountant) updateStatus() {
	a.updatedAt = a.now()
	if a.currentLimits != nil {
		a.quotas.update(a.currentLimits())
	}
	s := a.bucketStatus()
	for _, o := range a.buckets.Omissions() {
		a.register.Omit(o)
	}
	a.addDebts(&s)
	a.register.Update(s)
	// Take responsibility for the usage in replicas from failed nodes. With a disk, the persister does so once they are saved.
	if !a.savesToDisk {
		a.register.TakeOver(a.withoutOrphansAt)
	}
	a.register.Compacted(a.buckets.AllowCompaction(a.ownersToSpare()))
}

// bucketStatus returns the part of the status that describes this node's buckets. It sets finalStatus when that is due.
func (a *gapAccountant) bucketStatus() gaps.Status {
	if a.finalStatus != nil {
		return *a.finalStatus
	}
	s := gaps.Status{Stopped: a.stopped}
	if !a.quotas.hasQuotas() { // only quotas have usage reports
		return s
	}
	a.addCustody(&s)
	stoppedWithReplicas := s.Stopped && !s.Exposed
	if stoppedWithReplicas && a.cluster.AllStop() && a.register.AllStopped() {
		a.finalStatus = new(s)
	}
	return s
}

// addCustody adds to a status which nodes have replicas of this node's usage, whether some usage has yet to reach its
// owner (Pending), and whether some exists only on this node (Exposed).
func (a *gapAccountant) addCustody(s *gaps.Status) {
	c := a.inventory.custody()
	s.Partitions, s.Replicas = c.owned, c.replicaNodes
	s.Pending = c.undelivered
	if c.undelivered {
		a.markExposed()
	}
	s.Exposed = c.unreplicated || c.undelivered || a.areReplicasBehind()
	if !c.orphaned {
		a.withoutOrphansAt = a.now()
	}
	switch {
	case a.stopped:
		a.matchExitStatus(s)
	case c.owned > 0 && a.cluster.MayBeReplaced():
		s.Pending = true // other nodes may have taken over this node's partitions, and would lack its latest usage
	}
}

// areReplicasBehind reports whether even complete replicas may lack usage that is older than the normal replication lag.
func (a *gapAccountant) areReplicasBehind() bool {
	recentlyMerged := a.now() < a.exposedUntil && !a.stopped
	return recentlyMerged || a.inventory.unacknowledgedAge() > gaps.MaxLag
}

// matchExitStatus makes the status of a stopped node agree with Keeper.Stranded, which decides the exit status of the process. If
// other nodes go on, only buckets that have not reached them count as missing. If the whole cluster stops, pending and unreplicated
// usage counts too.
func (a *gapAccountant) matchExitStatus(s *gaps.Status) {
	stranded, _ := a.inventory.stranded()
	if !a.cluster.AllStop() {
		s.Pending, s.Exposed = false, false
	}
	if stranded > 0 {
		s.Exposed = true
	}
}

// addDebts adds to a status the operations on billed quotas that this node has yet to deliver to their owners. Those that it has
// dropped are recorded as gaps in usage reports.
func (a *gapAccountant) addDebts(s *gaps.Status) {
	if a.unbilled == nil {
		return
	}
	now := a.clockSync.date()
	correction := now - time.Now().UnixNano() // Config.Unbilled uses the local clock, but gaps use the cluster's time
	for _, o := range a.unbilled() {
		if wasDropped := o.To != 0; wasDropped {
			a.recordDropped(o, correction)
			continue
		}
		if o.Reason == string(usage.Full) { // the owner refused the operation for lack of memory, and has recorded the gap itself
			continue
		}
		from := o.From + correction
		s.Owed = min(cmp.Or(s.Owed, from), from)
		if o.InDoubt {
			s.Doubts = append(s.Doubts, a.register.DoubtOf(o.Receiver, from))
		} else {
			s.Pending = true
			s.DebtAge = max(s.DebtAge, now-from)
			s.Overdue = s.Stopped || s.DebtAge > int64(gaps.OverdueAfter)
		}
	}
}

// recordDropped records a gap for operations that this node has given up delivering. Config.Unbilled returns the same ones on every
// call. They are recorded only once, because a different clock correction would give them other timestamps.
func (a *gapAccountant) recordDropped(o bucket.Omission, correction int64) {
	cause := o
	cause.From, cause.To = 0, 0
	if a.dropped[cause] == o {
		return
	}
	a.dropped[cause] = o
	o.From, o.To = o.From+correction, o.To+correction
	if o.InDoubt {
		a.register.Abandon(o)
	} else {
		a.register.Omit(o)
	}
}

// ownersToSpare returns how many usage counters the store must keep when it compacts a quota's bucket, or -1 to forbid compaction. A
// bucket has a counter for each former owner, and the newest are kept. Late usage merges exactly only if its counter still exists.
func (a *gapAccountant) ownersToSpare() int {
	settled, sure := a.register.Settled()
	if !settled || a.cluster.NotReady() != "" || len(a.older.boots) > 0 {
		a.unsettledAt = a.now()
	}
	switch {
	case a.now()-a.unsettledAt < compactAfter:
		return -1
	case !sure: // a crashed node may still restart with usage on its disk
		return 2 // one counter for the last owner, and one for usage that was set aside during its failover
	}
	return 0
}

// recordClockJump records a gap in the usage report of each quota whose period has changed because the clock has jumped.
func (a *gapAccountant) recordClockJump() {
	overruled := a.clockSync.wasOverruled() // reading resets this flag, which must happen even if the function returns early
	if !a.quotas.hasHadBuckets || a.clockSync.provisional {
		return
	}
	earlier, later, jumped := a.register.Leap(overruled)
	if !jumped {
		return
	}
	set := a.quotas.limits
	for name := range set.Names() {
		if usage.PeriodEnds(set, name, time.Unix(0, earlier), time.Unix(0, later)) {
			a.quotas.recordNotKept(name, a.clockSync.date())
		}
	}
}

// waitUntil renews this node's status in the register of gaps until the condition holds, the timeout passes or ctx ends. The caller
// must not hold the keeper's lock. The condition is called with that lock held.
func (a *gapAccountant) waitUntil(ctx context.Context, timeout time.Duration, condition func() bool) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	for {
		a.lock.Lock()
		a.updateStatus()
		holds := condition()
		a.lock.Unlock()
		if holds || ctx.Err() != nil {
			return
		}
		select {
		case <-ctx.Done():
		case <-time.After(statusEvery / 5):
		}
	}
}
