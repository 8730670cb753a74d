package gaps

import (
	"time"

	"github.com/tokenring/tokenring/node/usage"
)

// crashWindow is how many nanoseconds of the latest usage a crash may lose while reports still count as complete
// (invariant I17). A healthy node replicates or saves its usage within that time.
const crashWindow = int64(2 * time.Second)

// evidence is what is known about a node process that has ended or is unreachable. A timestamp of 0 means none.
type evidence struct {
	// How the process ended.
	lastSeen    int64 // time of its last status
	wrongClock  bool  // its times cannot be trusted
	endObserved bool  // it announced its stop, or another node witnessed its crash
	restarted   bool  // a later process of the same node exists

	// Where the process's buckets have survived. A disk or backup that is much older than its last status is ignored.
	stoppedCleanly  bool  // it handed all buckets over, or its final snapshot was read after a restart
	replicated      bool  // other nodes have its buckets, except for the replication lag
	diskUntil       int64 // its disk was read after a restart, has the usage up to this time, and shows that it ended then
	backupUntil     int64 // the same for an outdated disk, which does not show when it ended
	oldUsageUnsaved bool  // usage from before the crashWindow may have reached neither its disk nor a replica
	lateSince       int64 // time of the oldest such usage that was delivered to it just before its end

	// The billed operations that the process had yet to deliver to their owners.
	owedSince int64 // time of the oldest
	oldDebts  bool  // some are older than the loss that a crash may cause (crashWindow)
}

// A verdict says which usage of an ended or unreachable process may be missing from reports.
type verdict struct {
	reason usage.Reason // "" if nothing is missing
	from   int64        // time of the oldest usage that may be missing, or 0 if it may be of any age
}

// judge decides whether usage of an ended or unreachable process may be missing from reports. It is a pure function.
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

// judgeBuckets is the part of judge for the usage in the process's buckets. The strongest evidence comes first.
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
	case e.restarted: // nobody saw the process end and its disk was not recovered, so it may have counted more while cut off
		return verdict{usage.Lost, recent}
	}
	return verdict{usage.Silent, recent}
}
