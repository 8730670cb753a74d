// Package gaps records what usage reports may lack (I14), and whether that loss is bounded (I17).
//
// Completeness has to be proven. Each run of a node is on record from its start. Once it is gone it has a gap, unless there is
// evidence that its usage has survived: on its disk, which the next run has read, or on its replicas. The run that has the usage is
// responsible for it from then on.
//
// A gap counts as a crash, which leaves reports complete, only if the end of the run is known too: other nodes have seen it crash, or
// its disk shows it. A run that merely goes silent may still be deciding checks.
//
// Every node has the whole [Register], a state-based CRDT that travels with heartbeats and is saved with the buckets. A record
// inside each partition was not chosen: it would be lost together with the usage that it accounts for, and it could not cover what
// a node allows for partitions that it does not own.
//
// The package has no lock and no I/O.
//
// # Terms
//
//   - A run is one process of a node, from its start to its end. Its boot is the number that identifies it.
//   - A debt is a billed operation that a node has yet to deliver to the owner, and has not saved. It is in doubt if it was sent
//     and got no response.
//   - A date is the corrected wall clock in Unix nanoseconds. Dates only label gaps.
//   - An uptime is the monotonic time since a run began, and decides order and liveness. Uptimes and ages are in nanoseconds.
//   - v0.4.0 is the first release with a register. It drops the fields that it does not know from what it relays.
//
// # Files
//
//   - verdict.go: judge, the pure function that decides whether a run leaves a gap. Start here.
//   - evidence.go: derives the input of judge from the register.
//   - query.go: lists the gaps of a report.
//   - run.go: the record of a run, and how two versions of it merge.
//   - register.go: updating, sending, saving, restoring and pruning the register.
//   - witness.go: crash detection from the events of connections.
//   - doubts.go: operations in doubt.
//   - late.go: old debts that reach a run just before it fails.
//   - facts.go: losses that belong to no run, and when each quota was created.
//   - billing.go: gaps from edits, which package billing judges, and the begin of the records.
//   - accept.go: gap ids, and acceptance by an operator.
//   - compaction.go: when ledgers may be compacted, and what that means for absent runs.
//   - leap.go: clock jumps.
//   - shared.go: the register of Redis mode.
package gaps

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/internal/billing"
)

// A Version counts the changes of one Register.
type Version uint64

// A Register is a node's record of all node processes (runs) in the cluster, and of all known losses of usage.
type Register struct {
	date    func() int64
	uptime  func() time.Duration
	self    *run
	runs    map[uint64]*run // by boot ID, the random number that identifies a process
	facts   facts
	version Version

	// The field facts is always sent in full: after a change, and at intervals of resendFactsEvery.
	factsChanged Version // version at their last change
	factsDue     Version // version at their last change or periodic resend
	factsSent    int64   // uptime of the last periodic resend

	book           *billing.Book
	bookChanged    Version            // version at the last change of the billing history
	historyChanged map[string]Version // the same for each limit

	compactedAt       int64           // when this node last merged the usage counters of former owners
	hasUnrecordedPast bool            // usage may be older than the register, so the age of quotas is unknown
	metOlderRelease   bool            // usage may come from a release that has no register
	rewound           map[string]bool // quotas that discarded usage before the clock was set back: see redate
	countedAt         int64           // the last time at which this node had usage; Leap detects clock jumps by it
	lastOnDisk        uint64          // boot ID of the last process that wrote the data directory, or 0
}

// resendFactsEvery is how often Register.facts is sent even if unchanged. A node ignores entries with future timestamps,
// so one whose clock was behind needs them again.
const resendFactsEvery = int64(30 * time.Second)

// A message is the encoding of changes. It is saved on disk, so a later release may only add fields.
type message struct {
	From    uint64            `json:"from"`
	Runs    []*run            `json:"runs"`
	Facts   *facts            `json:"facts,omitempty"`
	Billing billing.Histories `json:"billing,omitempty"`
}

// New returns the register of a process that starts now. The first function returns the wall clock, corrected to the
// cluster's time, in Unix nanoseconds. uptime returns the monotonic time since the start.
func New(id string, boot uint64, date func() int64, uptime func() time.Duration) *Register {
	self := &run{Boot: boot, ID: id}
	r := &Register{date: date, uptime: uptime, self: self, runs: map[uint64]*run{boot: self}, facts: newFacts(), rewound: map[string]bool{}}
	r.book, r.historyChanged = billing.New(nil, time.Now), map[string]Version{}
	r.Update(Status{})
	return r
}

// up returns the uptime of this process in nanoseconds. It is never 0, since 0 stands for "never".
func (r *Register) up() int64 { return int64(r.uptime()) + 1 }

// touch marks a process as changed, so that it is sent and saved.
func (r *Register) touch(x *run) {
	r.version++
	x.version = r.version
}

// Update replaces the status of this node.
func (r *Register) Update(s Status) {
	began := r.self.Began
	s.Seen, s.Uptime = r.date(), max(r.up(), r.self.Uptime+1)
	r.self.Status, r.self.receivedAt = s, s.Uptime
	r.self.Began = s.Seen - s.Uptime // recomputed, so that it follows corrections of the clock
	r.trackPending(r.self)
	r.touch(r.self)
	r.endEarlierRuns()
	if s.Partitions > 0 { // until this node owns partitions, its clock may not have been checked against other nodes
		r.redate(r.self.Began - began)
		r.markClocksAhead()
		if r.facts.Began == 0 || r.isFuture(r.facts.Began) {
			r.begin(r.firstRecord())
		}
	}
	if s.Uptime-r.factsSent >= resendFactsEvery {
		r.factsDue, r.factsSent = r.version, s.Uptime
	}
	r.prune()
}

func (r *Register) trackPending(x *run) {
	if !x.Pending {
		x.pendingSince = 0
	} else if x.pendingSince == 0 {
		x.pendingSince = r.up()
	}
}

// endEarlierRuns marks the earlier processes of this node as replaced. If other nodes have replicas of their usage, a
// damaged disk no longer counts as a loss.
func (r *Register) endEarlierRuns() {
	known, replicated := false, true
	for _, x := range r.runs {
		if !r.isOwn(x) || r.live(x) {
			continue
		}
		if x.Successor == 0 {
			x.Successor = cmp.Or(r.successor(x), r.self).Boot
			r.touch(x)
		}
		if x.Successor == r.self.Boot {
			known, replicated = true, replicated && r.replicated(x)
		}
	}
	if known && replicated && r.hasPeers() {
		r.self.Damaged = false
	}
}

// isOwn reports whether x is a process of this node: it has the same node id, or it wrote this data directory under
// another id. If that writer still sends heartbeats, it is another node, whose disk was cloned.
func (r *Register) isOwn(x *run) bool {
	return x.ID == r.self.ID || x.Boot == r.lastOnDisk && x.receivedAt == 0
}

// Encode returns the changes after a version, or nil, and the current version.
func (r *Register) Encode(after Version) ([]byte, Version) {
	return r.encode(after, r.factsDue > after, func(x *run) bool { return x.version > after })
}

// Save is like Encode, but for the disk. It adds the statuses of connected peers, which Encode omits since they send their own.
func (r *Register) Save(after Version) ([]byte, Version) {
	return r.encode(after, r.factsChanged > after, func(x *run) bool { return x.version > after || x.connected })
}

func (r *Register) encode(after Version, withFacts bool, includes func(*run) bool) ([]byte, Version) {
	r.collectBook()
	if after == r.version {
		return nil, after
	}
	m := message{From: r.self.Boot, Billing: r.historiesAfter(after)}
	for _, x := range r.runs {
		if includes(x) {
			m.Runs = append(m.Runs, x)
		}
	}
	m.Facts = r.factsToSend(withFacts, len(m.Billing) > 0)
	data, _ := json.Marshal(m) // cannot fail for this type
	return data, r.version
}

// Receive merges what another node has encoded.
func (r *Register) Receive(data []byte) error {
	from, err := r.merge(data, r.date())
	if x := r.runs[from.Boot]; err == nil && x != nil {
		r.recordArrival(x, from.last())
	}
	return err
}

// A Disk is what a process finds in its data directory.
type Disk struct {
	Notes    [][]byte // results of Save, the oldest first
	Damaged  bool     // buckets could not be read in full
	Outdated bool     // the directory may be a backup: the node may have kept running after it was written
}

// Restore merges what earlier processes have saved.
func (r *Register) Restore(d Disk) {
	var last run // the last process that wrote the disk; it dealt with earlier ones when it started
	for _, data := range d.Notes {
		from, err := r.merge(data, maxDate)
		d.Damaged = d.Damaged || err != nil
		if from.Boot != last.Boot || from.last().since(last.last()) > 0 {
			last = from
		}
	}
	// The timestamp of saved buckets can be too late, since it is never before the start of their latest period.
	if last.Seen != 0 {
		r.countedAt = min(r.countedAt, last.Seen)
	}
	x := r.runs[last.Boot]
	r.lastOnDisk = last.Boot
	switch {
	case d.Damaged || x == nil:
		r.self.Damaged = d.Damaged || d.Outdated
	case d.Outdated:
		x.mergeRecovery(recovery{BackupAt: last.Seen, BackupUptime: last.Uptime})
		// A node that had no buckets at the backup did not report unreplicated usage (Exposed). But if it had no
		// replicas, all that it counted after the backup was unreplicated.
		hadNoReplicas := last.Partitions > 0 && len(last.Replicas) == 0
		x.Exposed = x.Exposed || hadNoReplicas
	default:
		x.mergeRecovery(recovery{SavedAt: last.Seen, SavedUptime: last.Uptime, SavedOwed: last.Owed, SavedOverdue: last.owesLongerThan(savedDebtAge)})
	}
	if r.self.Damaged {
		r.markUnrecordedPast()
	}
}

// merge merges an encoded message, but skips the facts that lie in the future as seen from the given time. It returns
// the sender's record of itself, or the zero run if the message has none.
func (r *Register) merge(data []byte, date int64) (from run, err error) {
	var m message
	if err := json.Unmarshal(data, &m); err != nil {
		return from, fmt.Errorf("read the record of gaps: %w", err)
	}
	for _, x := range m.Runs {
		if x == nil || x.Boot == 0 || x.Boot == r.self.Boot {
			continue
		}
		if x.Boot == m.From {
			from = *x
		}
		if r.runs[x.Boot] == nil {
			r.addRun(x)
		} else {
			r.mergeRun(r.runs[x.Boot], x)
		}
	}
	r.book.Merge(m.Billing)
	if m.Facts != nil {
		r.mergeFacts(m.Facts, date)
	}
	return from, nil
}

func (r *Register) addRun(x *run) {
	if x.Seen <= r.facts.Horizon {
		return
	}
	r.runs[x.Boot] = x
	x.updatedAt = r.up()
	r.trackPending(x)
	r.touch(x)
	hasUsage := x.Pending || x.Partitions > 0
	// The process was counting usage, unknown to this node, when the usage counters were compacted. Its counts can no
	// longer be merged exactly.
	if hasUsage && x.Began+maxStall < r.compactedAt {
		r.recordLoss(x.Began, x.Seen)
	}
}

func (r *Register) mergeRun(x, in *run) {
	silence := in.last().since(x.last())
	if silence > 0 {
		x.updatedAt = r.up()
	}
	if x.MissedCompaction && silence > maxStall && !x.Stopped {
		r.recordLoss(x.Seen-crashWindow, in.Seen)
	}
	newStatus := x.mergeStatus(in)
	known, other := r.runs[x.Successor], r.runs[in.Successor]
	hasEarlierSuccessor := known != nil && other != nil && other.Began < known.Began
	if silence == 0 && hasEarlierSuccessor {
		// Prefer the earlier successor. The later one started from a backup, and did not know of the processes in between.
		x.Successor, newStatus = in.Successor, true
	}
	r.trackPending(x)
	newRecovery := x.mergeRecovery(in.recovery)
	newDelivery := x.mergeLate(in.Late)
	mustRelay := newStatus && !x.connected // a connected run sends its own status to all nodes
	if newRecovery || newDelivery || mustRelay {
		r.touch(x)
	}
}

// Peers returns the boot IDs of the other node processes that are alive.
func (r *Register) Peers() (boots []uint64) {
	for _, x := range r.runs {
		if x != r.self && r.live(x) {
			boots = append(boots, x.Boot)
		}
	}
	return boots
}

func (r *Register) hasPeers() bool { return len(r.Peers()) > 0 }

// maxRuns is the most node processes that the register remembers. The gaps of older ones become permanent losses, which
// stay even if their usage turns up later.
const maxRuns = 1024

func (r *Register) prune() {
	if len(r.runs) <= maxRuns {
		return
	}
	old := slices.SortedFunc(maps.Values(r.runs), func(a, b *run) int { return cmp.Compare(a.Seen, b.Seen) })[:len(r.runs)-maxRuns*3/4]
	old = slices.DeleteFunc(old, r.live)
	keep := func(limit string, g gap) {
		if r.acceptanceOf(g) == nil {
			r.Omit(bucket.Omission{Name: limit, Reason: string(g.Reason), From: g.From, To: cmp.Or(g.To, r.self.Seen)})
		}
	}
	for _, x := range old {
		for _, g := range r.gapsOf(x) {
			keep("", g)
		}
	}
	r.facts.Abandoned = slices.DeleteFunc(r.facts.Abandoned, func(a abandoned) bool {
		isOld := slices.Contains(old, r.runs[a.Receiver])
		if isOld {
			keep(a.Name, r.gapOfAbandoned(a))
		}
		return isOld
	})
	for _, x := range old {
		r.raiseHorizon(min(x.Seen, r.self.Seen))
		delete(r.runs, x.Boot)
	}
}
