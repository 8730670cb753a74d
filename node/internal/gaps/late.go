package gaps

import "time"

// A crash normally loses only recent usage. But a node may just have received old usage, which another node had been unable to
// deliver. So the sender notes such a delivery in the receiver's record. It sends and saves that no later than its first status
// without the debt, and does not rely on the receiver, which may crash at once or run an older release.

// MaxLag is the replication lag above which a node is Status.Exposed.
const MaxLag = time.Second

// A lateUsage records the latest delivery of old usage to a run. Its times are by the clocks of that run.
type lateUsage struct {
	From   int64 `json:"f"` // date of the oldest
	At     int64 `json:"t"` // date by which all had arrived
	Uptime int64 `json:"n,omitempty"`
}

func (l lateUsage) arrival() moment { return moment{l.At, l.Uptime} }

// Delivered records that a run has just applied or stashed debts of up to this age. Call it while the status still has them.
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

// mergeLate merges a delivery, and reports whether it is new. One that came more than maxStall before another is dropped: by then
// it is as safe as any other usage of the run.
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

// lateUsageAtRisk returns the date of the oldest debt that a run has received too late to be sure of saving or replicating it, or 0.
// It leaves out debts so recent that a crash accounts for them.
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
