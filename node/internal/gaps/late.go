package gaps

import "time"

// A crash normally loses only recent usage. But a node may just have received old usage, which another node had been unable to
// deliver. So the sender notes such a delivery in its record of the receiver. It publishes and saves the note no later than it stops
// reporting the usage as undelivered. The receiver is not relied on, since it may crash at once or run an older release.

// MaxLag is the replication lag above which a node reports that it has usage which no other node has (Status.Exposed).
const MaxLag = time.Second

// A lateUsage records the latest delivery of delayed billed operations to a process. Its times are by that process's clocks.
type lateUsage struct {
	From   int64 `json:"f"` // time of the oldest operation
	At     int64 `json:"t"` // when the last operation arrived
	Uptime int64 `json:"n,omitempty"`
}

func (l lateUsage) arrival() moment { return moment{l.At, l.Uptime} }

// Delivered records that receiver has just applied, or stored for their owner, delayed billed operations of up to this
// age. Call it while this node's status still lists them as undelivered, so that they are on record at all times.
func (r *Register) Delivered(receiver uint64, age time.Duration) {
	x := r.runs[receiver]
	if x == nil || int64(age) <= savedDebtAge {
		return
	}
	now := r.date() - x.clockOffset
	late := lateUsage{From: now - int64(age), At: now}
	if knowsUptime := x == r.self || x.received.up != 0; knowsUptime {
		late.Uptime = max(r.up()-x.minTransit, x.Uptime)
	}
	if x.mergeLate(late) {
		r.touch(x)
	}
}

// mergeLate merges a delivery of delayed usage into x.Late, and reports whether that has changed. Of two deliveries more
// than maxStall apart, the earlier is dropped: x has had time to save or replicate it like any other usage.
func (x *run) mergeLate(in lateUsage) (changed bool) {
	if in.At == 0 {
		return false
	}
	earlier, later := in, x.Late
	if in.arrival().since(x.Late.arrival()) > 0 {
		earlier, later = x.Late, in
	}
	if later.arrival().since(earlier.arrival()) <= maxStall {
		later.From = earliest(later.From, earlier.From)
	}
	changed = later != x.Late
	x.Late = later
	return changed
}

// lateUsageAtRisk returns the time of the oldest delayed operation that x received too shortly before its end to be sure of saving
// or replicating it, or 0. It ignores operations so recent that they are within the loss that any crash may cause.
func (r *Register) lateUsageAtRisk(x *run) int64 {
	arrival := x.Late.arrival()
	isRecent := max(x.Seen, x.Late.At)-x.Late.From <= x.maxDebtAge()
	isSaved := x.saved().since(arrival) > 0
	isReplicated := r.replicated(x) && x.last().since(arrival) > int64(MaxLag)
	if isRecent || isSaved || isReplicated {
		return 0
	}
	return x.Late.From
}
