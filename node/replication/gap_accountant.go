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
	// statusEvery is how often this node renews its status in the gap register. It equals the interval of heartbeats,
	// which carry the status to other nodes.
	statusEvery = 250 * time.Millisecond
	// exposedFor is how long usage that was merged into a partition, or was still undelivered, counts as unreplicated.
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

	// register has the gaps of the whole cluster. The keeper also uses it directly, to exchange it with other nodes
	// and to report events of their connections.
	register *gaps.Register
	quotas   quotaTracker

	updatedAt        time.Duration // when updateStatus last ran
	exposedUntil     time.Duration // see markExposed
	unsettledAt      time.Duration // when it was last unsafe to compact ledgers
	withoutOrphansAt time.Duration // when this node last had no replica whose owner is gone: see custody.orphaned
	stopped          bool          // this node takes no more checks
	// finalStatus is set during a full cluster stop, once no node takes checks, if all usage of this node has replicas
	// then. It is reported from then on, so that the replicas still count when their streams close.
	finalStatus *gaps.Status
	// dropped has, for each cause, the last gap that recordDropped has recorded. The key is the omission without its dates.
	dropped map[bucket.Omission]bucket.Omission
}

// setView checks for live members whose release has no gap register. Usage from such a node has no record, so quotas
// may be older than the register knows.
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

// updateStatus writes the current status of this node into the register, with the usage that the node has evicted or
// dropped since the last call. It also tells the store whether it may compact ledgers.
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
	if !a.savesToDisk { // with a disk, the persister does this once the replicas are saved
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
		s.Pending = true // other nodes may have taken its partitions over, without what it decided last
	}
}

// areReplicasBehind reports whether even complete replicas may lack usage that is older than the normal replication lag.
func (a *gapAccountant) areReplicasBehind() bool {
	recentlyMerged := a.now() < a.exposedUntil && !a.stopped
	return recentlyMerged || a.inventory.unacknowledgedAge() > gaps.MaxLag
}

// matchExitStatus makes the status of a stopped node agree with Keeper.Stranded, which decides the exit status of the
// process. If other nodes go on, only stranded buckets count as missing. If the whole cluster stops, pending and
// unreplicated usage counts too.
func (a *gapAccountant) matchExitStatus(s *gaps.Status) {
	stranded, _ := a.inventory.stranded()
	if !a.cluster.AllStop() {
		s.Pending, s.Exposed = false, false
	}
	if stranded > 0 {
		s.Exposed = true
	}
}

// addDebts adds to a status the operations on billed quotas that this node has yet to deliver to their owners. Those
// that it has dropped go into the register as gaps.
func (a *gapAccountant) addDebts(s *gaps.Status) {
	if a.unbilled == nil {
		return
	}
	now := a.clockSync.date()
	correction := now - time.Now().UnixNano() // debts are dated by the local clock, and gaps by the cluster's time
	for _, o := range a.unbilled() {
		if wasDropped := o.To != 0; wasDropped {
			a.recordDropped(o, correction)
			continue
		}
		if o.Reason == string(usage.Full) { // the owner refused it for lack of memory, and has recorded that itself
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

// recordDropped records a gap for operations that this node has given up delivering. Config.Unbilled returns the same
// ones on every call. They are recorded only once, because a different clock correction would give them other dates.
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

// ownersToSpare returns for how many of a quota's latest former owners the store must keep separate usage counters when
// it compacts ledgers, or -1 to forbid compaction. Usage that arrives late can be merged exactly only with its counter.
func (a *gapAccountant) ownersToSpare() int {
	settled, sure := a.register.Settled()
	if !settled || a.cluster.NotReady() != "" || len(a.older.boots) > 0 {
		a.unsettledAt = a.now()
	}
	switch {
	case a.now()-a.unsettledAt < compactAfter:
		return -1
	case !sure: // the disk of a crashed node may still return
		return 2 // one counter for the last owner, and one for usage that was set aside during its failover
	}
	return 0
}

// recordClockJump records a gap for each quota whose period has changed because the clock has jumped.
func (a *gapAccountant) recordClockJump() {
	overruled := a.clockSync.wasOverruled() // this clears the flag, so it comes before any return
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

// waitUntil renews the status and tests a condition on the register, until that holds, the timeout passes or ctx ends.
// The caller must not hold the keeper's lock. The condition is called with that lock held.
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
