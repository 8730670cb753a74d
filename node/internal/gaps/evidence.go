package gaps

import (
	"slices"
	"time"
)

const (
	// maxStall is the longest time without heartbeats that counts as a pause of the process. After a longer one, the
	// node may have been deciding checks behind a network partition.
	maxStall = int64(5 * time.Second)
	// endMargin is added to the time at which a process ended, since that is only estimated from its last heartbeat.
	endMargin = int64(500 * time.Millisecond)

	// OverdueAfter is the age from which an undelivered billed operation sets Status.Overdue. It is less than crashWindow (the loss
	// that a crash may cause), because the process may live for one more heartbeat interval after its last status.
	OverdueAfter = 1500 * time.Millisecond
	// savedStatusLag is how old the status on a node's disk can be at its crash: it is renewed four times per second, and saved
	// once per second. If no other node has witnessed the crash, that status is the last one.
	savedStatusLag = int64(1250 * time.Millisecond)
	// savedDebtAge is how old an undelivered operation may be in a saved status, for its loss to stay within crashWindow.
	savedDebtAge = crashWindow - savedStatusLag
)

// evidenceOf gathers what is known about a stopped or unreachable process, from which judge decides whether usage is missing.
func (r *Register) evidenceOf(x *run) evidence {
	e := evidence{
		lastSeen:       x.Seen,
		wrongClock:     r.misdated(x),
		endObserved:    x.Stopped || x.crashWitnessed(),
		restarted:      r.successor(x) != nil,
		stoppedCleanly: x.savedAll() || x.handedOver(),
		replicated:     r.replicated(x),
		lateSince:      r.lateUsageAtRisk(x),
		owedSince:      x.Owed,
		oldDebts:       r.leftOldDebts(x),
		// Undelivered usage may have been set aside for saving (stashed) after the last save, and reached neither disk nor peer.
		oldUsageUnsaved: x.SavedOverdue && x.Exposed,
	}
	if x.isNearEnd(x.saved()) {
		e.diskUntil = earliest(x.SavedAt, x.SavedOwed)
	}
	if x.isNearEnd(x.backup()) {
		e.backupUntil = x.BackupAt
	}
	return e
}

// live reports whether the process x is this one, or is connected, has sent a recent heartbeat and still takes checks.
func (r *Register) live(x *run) bool {
	if x == r.self {
		return true
	}
	hasEnded := x.Stopped || x.CrashedAt != 0
	return x.connected && !hasEnded && r.up()-x.receivedAt < crashWindow
}

// successor returns the process that replaced x when its node restarted, or nil.
func (r *Register) successor(x *run) (next *run) {
	if x.Successor != 0 {
		return r.runs[x.Successor]
	}
	for _, y := range r.runs { // v0.4.0 does not set Successor, so search by id
		// y must have outlived x. Otherwise it was a second process with the same node id, which the cluster refused.
		follows := y.Uptime == 0 && y.ID == x.ID && y.Began > x.Began && y.Seen > x.Seen
		if follows && (next == nil || y.Began < next.Began) {
			next = y
		}
	}
	return next
}

// end returns the time by which a process that is not live has ended, or 0 if it may still be running.
func (r *Register) end(x *run) int64 {
	switch {
	case x.Stopped && x.BackupAt == 0: // a stop that is known from a backup proves no end: the node may have run again
		return x.Seen + endMargin
	case x.crashWitnessed():
		return x.CrashedAt + endMargin
	}
	next := r.successor(x)
	switch {
	case next == nil:
		return 0
	case r.isFuture(x.Seen):
		return next.Began
	}
	return max(next.Began, x.Seen)
}

// crashWitnessed reports whether another node saw x crash soon after its last heartbeat. The time is checked because
// v0.4.0 also sets CrashedAt for a connection that is refused much later, which proves no crash.
func (x *run) crashWitnessed() bool { return x.CrashedAt != 0 && x.CrashedAt-x.Seen <= maxStall }

// misdated reports whether the process x had a wrong clock, so that its missing usage may be from any time.
func (r *Register) misdated(x *run) bool {
	next := r.runs[x.Successor]
	overlapsNextRun := next != nil && x.Seen-next.Began > maxClockSkew
	return x.ClockAhead || r.isFuture(x.Seen) || overlapsNextRun
}

// markClocksAhead sets ClockAhead on the processes that are gone, and whose last heartbeat has a timestamp in the future.
func (r *Register) markClocksAhead() {
	for _, x := range r.runs {
		isNew := !x.ClockAhead && !r.live(x) && r.isFuture(x.Seen)
		if isNew && x.Successor == 0 && r.hasPeers() { // after a restart, misdated detects it from the successor's start time
			x.ClockAhead = true
			r.touch(x)
		}
	}
}

// replicated reports whether other processes have the usage of one that is gone.
func (r *Register) replicated(x *run) bool {
	if x.handedOver() {
		return true
	}
	return !x.Exposed && !slices.ContainsFunc(x.Replicas, func(boot uint64) bool {
		b := r.runs[boot] // nil if the replica's node runs a release without a register
		// The replica is lost if its node has failed too, since that node may not have saved the usage before Register.TakeOver.
		return b != nil && !r.live(b) && !b.handedOver() && !b.savedAll()
	})
}

// maxDebtAge returns how old an undelivered operation may be in x's last status, for its loss to stay within crashWindow.
func (x *run) maxDebtAge() int64 {
	if x.crashWitnessed() {
		return int64(OverdueAfter)
	}
	return savedDebtAge
}

// leftOldDebts reports whether a process that is gone had undelivered operations beyond the loss that a crash may cause.
func (r *Register) leftOldDebts(x *run) bool {
	maxAge := x.maxDebtAge()
	return x.owesLongerThan(maxAge) || slices.ContainsFunc(x.Doubts, func(d Doubt) bool {
		withinOwnCrash := !x.Stopped && d.Age <= maxAge
		return !withinOwnCrash && !r.wasInFlight(d)
	})
}
