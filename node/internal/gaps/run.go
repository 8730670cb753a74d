package gaps

import (
	"cmp"
	"slices"
)

// A Status is sent with each heartbeat. It says what would be lost if its node failed now.
type Status struct {
	Seen       int64 `json:"t"`           // when the status was made, in Unix nanoseconds; set by Update
	Uptime     int64 `json:"n,omitempty"` // orders the statuses of a process; set by Update; v0.4.0 drops the field
	Partitions int   `json:"p,omitempty"` // how many the node owns
	Exposed    bool  `json:"x,omitempty"` // the node has usage, older than the replication lag, that no other node has
	Pending    bool  `json:"u,omitempty"` // the node has usage that has yet to reach its owner
	Owed       int64 `json:"o,omitempty"` // time of the oldest debt (a billed operation that is neither delivered nor saved), or 0
	Overdue    bool  `json:"v,omitempty"` // an unsent debt is older than OverdueAfter, or remains after the node has stopped
	DebtAge    int64 `json:"q,omitempty"` // age of the oldest unsent debt, in nanoseconds; v0.4.0 drops the field
	Stopped    bool  `json:"s,omitempty"` // the node takes no more checks, and is about to exit
	// Replicas has the boot IDs of the processes that replicate this node's usage. Each removes itself in Register.TakeOver.
	Replicas []uint64 `json:"k,omitempty"`
	Doubts   []Doubt  `json:"h,omitempty"`
}

// owesLongerThan reports whether a billed operation that has yet to be sent to its owner is overdue, or older than age.
func (s *Status) owesLongerThan(age int64) bool { return s.Overdue || s.DebtAge > age }

// A Doubt stands for the billed operations that a node has sent to Receiver without getting a response. Only Receiver
// can say whether they have counted.
type Doubt struct {
	Receiver uint64 `json:"b"`
	From     int64  `json:"f"`           // time of the oldest operation, by the receiver's clock
	Age      int64  `json:"a,omitempty"` // age of the oldest operation, in nanoseconds
}

// A moment is a point in the life of one process, by the wall clock and by its uptime, both in nanoseconds.
type moment struct{ date, up int64 }

// since returns the nanoseconds from earlier to m. It uses the wall clock if an uptime is missing, as when v0.4.0 relayed it.
func (m moment) since(earlier moment) int64 {
	if m.up != 0 && earlier.up != 0 {
		return m.up - earlier.up
	}
	return m.date - earlier.date
}

// A run is the record of one process of a node, from start to exit. Its timestamps are by that process's corrected
// clock. The parts are embedded to keep the JSON flat.
type run struct {
	Boot    uint64 `json:"b"`
	ID      string `json:"i"`
	Began   int64  `json:"a"`
	Status         // the latest one
	Damaged bool   `json:"d,omitempty"` // it began with a damaged disk, and no replicas are known to make up for that
	ending
	recovery
	Late lateUsage `json:"l,omitzero"` // old usage that was delivered to it; releases up to v0.5.0 drop the field

	contact
	version Version // the register's version at the last change of this record that peers need
}

// An ending is what other nodes have concluded about a process since its last heartbeat. A later heartbeat replaces it.
type ending struct {
	CrashedAt int64  `json:"g,omitempty"` // when another node saw the process crash
	Successor uint64 `json:"e,omitempty"` // boot ID of the next process of the same node
	// MissedCompaction says that usage counters were compacted while the process was unreachable. What it has counted
	// meanwhile cannot be merged exactly, so its gap stays even if it returns.
	MissedCompaction bool `json:"c,omitempty"`
	// ClockAhead says that the last heartbeat had a future timestamp. It is stored, since that no longer shows once the
	// time has passed.
	ClockAhead bool `json:"m,omitempty"`
}

// A recovery is what a restarted node has found in the data directory of an earlier process.
type recovery struct {
	// These fields come from the last status in an up-to-date directory. The directory has all usage until SavedAt,
	// except for undelivered operations. The process ended within crashWindow after that.
	SavedAt      int64 `json:"r,omitempty"`
	SavedUptime  int64 `json:"rn,omitempty"`
	SavedOwed    int64 `json:"w,omitempty"`
	SavedOverdue bool  `json:"wv,omitempty"` // an undelivered operation in that status was older than savedDebtAge

	// The last status in an outdated directory, such as a backup. The process may have gone on for any time after it.
	BackupAt     int64 `json:"y,omitempty"`
	BackupUptime int64 `json:"yn,omitempty"`
}

// A contact is what this node has observed of another process. It is neither sent nor saved. Its times are uptimes of this node, and 0
// means never.
type contact struct {
	// The peer's heartbeat stream to this node, and the last status on it.
	connected      bool
	disconnectedAt int64
	received       moment // the timestamps in that status, by the peer's clocks
	receivedAt     int64
	sentAt         int64 // when the peer sent that status, as estimated by this node
	minTransit     int64 // the minimum of receivedAt - Status.Uptime, which stands for a delivery without delay
	clockOffset    int64 // how far this node's wall clock was ahead of the peer's

	// These cover all statuses of the peer, including those that other nodes have relayed.
	updatedAt    int64 // when the latest one arrived
	pendingSince int64 // since when they have all reported undelivered usage (Status.Pending)

	// The signs of a crash.
	closedAt  int64 // when the peer's machine closed a connection gracefully
	refusedAt int64 // when its port first refused a connection after receivedAt
}

func (x *run) last() moment        { return moment{x.Seen, x.Uptime} }
func (d *recovery) saved() moment  { return moment{d.SavedAt, d.SavedUptime} }
func (d *recovery) backup() moment { return moment{d.BackupAt, d.BackupUptime} }

// isNearEnd reports whether m is at most crashWindow before the process's last status.
func (x *run) isNearEnd(m moment) bool { return m.date != 0 && x.last().since(m) <= crashWindow }

// savedAll reports whether the process has stopped gracefully, and its last snapshot has been read.
func (x *run) savedAll() bool { return x.Stopped && x.SavedAt != 0 && x.last().since(x.saved()) <= 0 }

// handedOver reports whether the process has stopped gracefully, and has left all its usage with nodes that go on.
func (x *run) handedOver() bool { return x.Stopped && x.Partitions == 0 && !x.Exposed }

// mergeStatus adopts the status of in if it is newer than that of x. If both have the same status, it merges what other
// nodes have added to it, such as a witnessed crash. It reports whether x has changed.
func (x *run) mergeStatus(in *run) (changed bool) {
	switch later := in.last().since(x.last()); {
	case later < 0:
		return false
	case later > 0:
		x.Began = in.Began
		x.Status = in.Status
		x.Damaged = in.Damaged
		x.ending = in.ending
		return true
	}
	before := *x
	if x.Uptime == 0 { // x came through a node of v0.4.0, which drops these fields
		x.Uptime, x.DebtAge, x.Doubts = in.Uptime, in.DebtAge, in.Doubts
	}
	x.Exposed = x.Exposed || in.Exposed
	x.MissedCompaction = x.MissedCompaction || in.MissedCompaction
	x.ClockAhead = x.ClockAhead || in.ClockAhead
	x.CrashedAt = earliest(x.CrashedAt, in.CrashedAt)
	x.Successor = cmp.Or(x.Successor, in.Successor)
	x.Replicas = slices.DeleteFunc(x.Replicas, func(b uint64) bool { return !slices.Contains(in.Replicas, b) })
	sameStatus := x.Exposed == before.Exposed && x.Uptime == before.Uptime && len(x.Replicas) == len(before.Replicas)
	return !sameStatus || x.ending != before.ending
}

// mergeRecovery merges what a restarted node has found on the disk of the process x, and reports whether x has changed.
func (x *run) mergeRecovery(in recovery) (changed bool) {
	if in.SavedAt != 0 && in.saved().since(x.saved()) > 0 {
		x.SavedAt, x.SavedUptime = in.SavedAt, in.SavedUptime
		x.SavedOwed = in.SavedOwed
		changed = true
	}
	if in.SavedOverdue && !x.SavedOverdue { // merged separately, since v0.4.0 relays SavedAt but drops SavedOverdue
		x.SavedOverdue = true
		changed = true
	}
	if in.BackupAt != 0 && in.backup().since(x.backup()) > 0 {
		x.BackupAt, x.BackupUptime = in.BackupAt, in.BackupUptime
		changed = true
	}
	return changed
}

// earliest returns the earlier of two timestamps. It ignores one that is 0, which means unset.
func earliest(a, b int64) int64 { return min(cmp.Or(a, b), cmp.Or(b, a)) }
