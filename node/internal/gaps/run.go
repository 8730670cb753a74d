package gaps

import (
	"cmp"
	"slices"
)

// A Status is sent with each heartbeat. It says what would be lost if its node failed now.
type Status struct {
	Seen       int64 `json:"t"`           // its date; set by Update
	Uptime     int64 `json:"n,omitempty"` // orders the statuses of a run; set by Update; v0.4.0 drops the field
	Partitions int   `json:"p,omitempty"` // how many the node owns
	Exposed    bool  `json:"x,omitempty"` // the node has usage, older than the replication lag, that no other node has
	Pending    bool  `json:"u,omitempty"` // the node has usage that has yet to reach its owner
	Owed       int64 `json:"o,omitempty"` // date of the oldest debt, or 0
	Overdue    bool  `json:"v,omitempty"` // a debt that is not in doubt is older than OverdueAfter, or remains after the stop
	DebtAge    int64 `json:"q,omitempty"` // age of the oldest debt that is not in doubt; v0.4.0 drops the field
	Stopped    bool  `json:"s,omitempty"` // the node takes no more checks, and is about to exit
	// Replicas has the boots of the runs that replicate the node's usage. Each removes itself in Register.TakeOver.
	Replicas []uint64 `json:"k,omitempty"`
	Doubts   []Doubt  `json:"h,omitempty"`
}

// owesLongerThan reports whether a debt that is not in doubt is overdue, or older than age.
func (s *Status) owesLongerThan(age int64) bool { return s.Overdue || s.DebtAge > age }

// A Doubt stands for the billed operations that a run has sent to another one without a response. Only that one can say whether
// they have counted.
type Doubt struct {
	Receiver uint64 `json:"b"`
	From     int64  `json:"f"`           // date of the oldest, by the receiver's clock
	Age      int64  `json:"a,omitempty"` // of the oldest, in nanoseconds
}

// A moment is a point in one run, as a date and as an uptime.
type moment struct{ date, up int64 }

// since returns the time from an earlier moment. It falls back on dates if v0.4.0 has dropped an uptime.
func (m moment) since(earlier moment) int64 {
	if m.up != 0 && earlier.up != 0 {
		return m.up - earlier.up
	}
	return m.date - earlier.date
}

// A run is one incarnation of a node. Its dates are by its own corrected clock. The parts are embedded to keep the JSON flat.
type run struct {
	Boot    uint64 `json:"b"`
	ID      string `json:"i"`
	Began   int64  `json:"a"`
	Status         // the latest one
	Damaged bool   `json:"d,omitempty"` // it began with a damaged disk, and no replicas are known to make up for that
	ending
	recovery
	Late lateUsage `json:"l,omitzero"` // releases up to v0.5.0 drop the field

	contact
	version Version // of the last change that this node should send to others
}

// An ending is what other runs have concluded since the last status of a run. A later status replaces it.
type ending struct {
	CrashedAt        int64  `json:"g,omitempty"` // date at which another node saw it crash
	Successor        uint64 `json:"e,omitempty"` // boot of the next run of the same node
	MissedCompaction bool   `json:"c,omitempty"` // ledgers were compacted in its absence: see Register.Compacted
	ClockAhead       bool   `json:"m,omitempty"` // its last status was dated in the future, which would not show once that date has passed
}

// A recovery is what later runs have found in the data directory of a run.
type recovery struct {
	// The last status in a current directory, which has all usage up to then except for the debts. The run ended within the
	// crashWindow after that status.
	SavedAt      int64 `json:"r,omitempty"`
	SavedUptime  int64 `json:"rn,omitempty"`
	SavedOwed    int64 `json:"w,omitempty"`
	SavedOverdue bool  `json:"wv,omitempty"` // a debt in that status was older than savedDebtAge

	// The last status in an outdated directory, such as a backup. The run may have gone on for any time after it.
	BackupAt     int64 `json:"y,omitempty"`
	BackupUptime int64 `json:"yn,omitempty"`
}

// A contact is what this node has observed of another run. It is neither sent nor saved. Its times are uptimes of this node, and 0
// means never.
type contact struct {
	// The run's stream to this node, and the last status on it.
	connected      bool
	disconnectedAt int64
	received       moment // of that status, by the clocks of the run
	receivedAt     int64
	sentAt         int64 // estimated
	minTransit     int64 // the minimum of receivedAt - Status.Uptime, which stands for a delivery without delay
	clockOffset    int64 // how far this node's date was ahead of the run's

	// Its statuses, including those that other nodes have relayed.
	updatedAt    int64 // when the latest one arrived
	pendingSince int64 // since when they have been Pending

	// The signs of a crash.
	closedAt  int64 // see Register.Closed
	refusedAt int64 // when its port first refused a connection after receivedAt
}

func (x *run) last() moment        { return moment{x.Seen, x.Uptime} }
func (d *recovery) saved() moment  { return moment{d.SavedAt, d.SavedUptime} }
func (d *recovery) backup() moment { return moment{d.BackupAt, d.BackupUptime} }

// isNearEnd reports whether m is at most crashWindow before the run's last status.
func (x *run) isNearEnd(m moment) bool { return m.date != 0 && x.last().since(m) <= crashWindow }

// savedAll reports whether the run has stopped gracefully, and its last snapshot has been read.
func (x *run) savedAll() bool { return x.Stopped && x.SavedAt != 0 && x.last().since(x.saved()) <= 0 }

// handedOver reports whether the run has stopped gracefully, and has left all its usage with nodes that go on.
func (x *run) handedOver() bool { return x.Stopped && x.Partitions == 0 && !x.Exposed }

// mergeStatus takes the later of two statuses. It merges what others have added to equal ones, and reports whether anything is new.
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
	if x.Uptime == 0 { // v0.4.0 has relayed it without these fields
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

// mergeRecovery merges what a later run has found on the disk of this one, and reports whether that is new.
func (x *run) mergeRecovery(in recovery) (changed bool) {
	if in.SavedAt != 0 && in.saved().since(x.saved()) > 0 {
		x.SavedAt, x.SavedUptime = in.SavedAt, in.SavedUptime
		x.SavedOwed = in.SavedOwed
		changed = true
	}
	if in.SavedOverdue && !x.SavedOverdue { // v0.4.0 may have relayed SavedAt without it
		x.SavedOverdue = true
		changed = true
	}
	if in.BackupAt != 0 && in.backup().since(x.backup()) > 0 {
		x.BackupAt, x.BackupUptime = in.BackupAt, in.BackupUptime
		changed = true
	}
	return changed
}

// earliest returns the earlier of two dates, of which 0 is none.
func earliest(a, b int64) int64 { return min(cmp.Or(a, b), cmp.Or(b, a)) }
