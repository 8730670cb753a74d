package gaps

import (
	"time"

	"github.com/tokenring/tokenring/node/usage"
)

// crashWindow is how much usage a crash may lose while reports stay complete (I17). It bounds the age of what a healthy node has yet
// to replicate or save.
const crashWindow = int64(2 * time.Second)

// evidence is what is known about a run that is not live. A date of 0 means none.
type evidence struct {
	// What is known of how it ended.
	lastSeen    int64 // date of its last status
	wrongClock  bool  // its dates cannot be trusted
	endObserved bool  // it announced its stop, or another node witnessed its crash
	restarted   bool  // a later run of the same node exists

	// Where its buckets have survived. A disk or a backup that is much older than the last status does not count.
	stoppedCleanly  bool  // it handed all of them over, or a later run has read its final snapshot
	replicated      bool  // other runs have them, except for the replication lag
	diskUntil       int64 // a later run has read its disk, which has the usage up to this date, and shows that it ended then
	backupUntil     int64 // the same for an outdated disk, which does not show when it ended
	oldUsageUnsaved bool  // usage from before the crashWindow may have reached neither its disk nor a replica
	lateSince       int64 // date of the oldest such usage that was delivered to it just before its end

	// The billed operations that it had yet to deliver to their owners.
	owedSince int64 // date of the oldest
	oldDebts  bool  // some of them are beyond the loss that a crash may cause
}

// A verdict says what reports may lack of a run.
type verdict struct {
	reason usage.Reason // "" if they lack nothing
	from   int64        // date of the oldest usage that may be missing, or 0 if it may be of any age
}

// judge decides whether a run leaves a gap. It is a pure function.
func judge(e evidence) verdict {
	v := judgeBuckets(e)
	if v.reason != "" && e.lateSince != 0 {
		v.from = min(v.from, e.lateSince-crashWindow)
		if v.reason == usage.Crash {
			v.reason = usage.Lost
		}
	}
	switch {
	case e.oldDebts:
		v = verdict{usage.Lost, min(v.from, e.owedSince-crashWindow)}
	case v.reason == "" && e.owedSince != 0:
		v.reason = usage.Crash
	}
	if v.reason == "" || e.wrongClock {
		v.from = 0
	}
	return v
}

// judgeBuckets is the part of judge for the usage in the run's buckets. The strongest evidence comes first.
func judgeBuckets(e evidence) verdict {
	recent := earliest(e.lastSeen, e.owedSince) - crashWindow
	switch {
	case e.stoppedCleanly:
		return verdict{"", recent}
	case e.diskUntil != 0 && e.oldUsageUnsaved:
		return verdict{usage.Lost, min(recent, e.diskUntil-crashWindow)}
	case e.diskUntil != 0:
		return verdict{usage.Crash, min(recent, e.diskUntil-crashWindow)}
	case !e.replicated && e.backupUntil != 0:
		return verdict{usage.Lost, min(recent, e.backupUntil-crashWindow)}
	case !e.replicated:
		return verdict{usage.Lost, 0}
	case e.endObserved:
		return verdict{usage.Crash, recent}
	case e.restarted: // it may have gone on deciding in isolation, and its disk has not come back
		return verdict{usage.Lost, recent}
	}
	return verdict{usage.Silent, recent}
}
