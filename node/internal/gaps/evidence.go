package gaps

import (
	"slices"
	"time"
)

const (
	// maxStall is the longest silence that is taken for a stall. After a longer one, the run may have been deciding in isolation.
	maxStall = int64(5 * time.Second)
	// endMargin is added to the end of a run, which is only estimated from its last status.
	endMargin = int64(500 * time.Millisecond)

	// OverdueAfter is the age from which an owed operation is Status.Overdue. It is less than crashWindow, because the run may end
	// a heartbeat after its last status.
	OverdueAfter = 1500 * time.Millisecond
	// savedStatusLag is how old the status on a node's disk can be at its crash: it is renewed four times per second, and saved
	// once per second. If no other node has witnessed the crash, that status is the last one.
	savedStatusLag = int64(1250 * time.Millisecond)
	// savedDebtAge is how old an owed operation may be in a status on disk, and still lie within the crashWindow.
	savedDebtAge = crashWindow - savedStatusLag
)

// evidenceOf gathers the evidence about a run that is not live.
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
		// Undelivered usage may have moved to the stash after the last save, and never reached another node.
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

// live reports whether a run is in touch with this one, and takes checks.
func (r *Register) live(x *run) bool {
	if x == r.self {
		return true
	}
	hasEnded := x.Stopped || x.CrashedAt != 0
	return x.connected && !hasEnded && r.up()-x.receivedAt < crashWindow
}

// successor returns the next run of the same node, or nil.
func (r *Register) successor(x *run) (next *run) {
	if x.Successor != 0 {
		return r.runs[x.Successor]
	}
	for _, y := range r.runs { // v0.4.0 does not set Successor, so search by id
		// A run that started and ended while x still ran was refused as a duplicate id.
		follows := y.Uptime == 0 && y.ID == x.ID && y.Began > x.Began && y.Seen > x.Seen
		if follows && (next == nil || y.Began < next.Began) {
			next = y
		}
	}
	return next
}

// end returns the date by which a run that is not live has ended, or 0 if it may still be running.
func (r *Register) end(x *run) int64 {
	switch {
	case x.Stopped && x.BackupAt == 0: // after a backup, any number of runs may have followed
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

// crashWitnessed reports whether another node has seen the run crash. v0.4.0 also records refusals that come much later.
func (x *run) crashWitnessed() bool { return x.CrashedAt != 0 && x.CrashedAt-x.Seen <= maxStall }

// misdated reports whether the dates of a run are from a wrong clock, so that its gap may have begun at any time.
func (r *Register) misdated(x *run) bool {
	next := r.runs[x.Successor]
	overlapsNextRun := next != nil && x.Seen-next.Began > maxClockSkew
	return x.ClockAhead || r.isFuture(x.Seen) || overlapsNextRun
}

// markClocksAhead marks the runs that are gone, and were last seen at a date that the cluster has yet to reach.
func (r *Register) markClocksAhead() {
	for _, x := range r.runs {
		isNew := !x.ClockAhead && !r.live(x) && r.isFuture(x.Seen)
		if isNew && x.Successor == 0 && r.hasPeers() { // otherwise the start of the next run shows it
			x.ClockAhead = true
			r.touch(x)
		}
	}
}

// replicated reports whether other runs have the usage of one that is gone.
func (r *Register) replicated(x *run) bool {
	if x.handedOver() {
		return true
	}
	return !x.Exposed && !slices.ContainsFunc(x.Replicas, func(boot uint64) bool {
		b := r.runs[boot] // a run of an older release has no record
		// A replica's node that has crashed before TakeOver may not have saved the usage.
		return b != nil && !r.live(b) && !b.handedOver() && !b.savedAll()
	})
}

// maxDebtAge returns how old a debt may be at the last status of a run, and still lie within the crashWindow.
func (x *run) maxDebtAge() int64 {
	if x.crashWitnessed() {
		return int64(OverdueAfter)
	}
	return savedDebtAge
}

// leftOldDebts reports whether a run that is gone had undelivered operations beyond the loss that a crash may cause.
func (r *Register) leftOldDebts(x *run) bool {
	maxAge := x.maxDebtAge()
	return x.owesLongerThan(maxAge) || slices.ContainsFunc(x.Doubts, func(d Doubt) bool {
		withinOwnCrash := !x.Stopped && d.Age <= maxAge
		return !withinOwnCrash && !r.wasInFlight(d)
	})
}
