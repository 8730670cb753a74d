package gaps

import (
	"slices"
	"time"
)

// This file records what this node sees of the end of other runs.
//
// A port that refuses connections does not prove a crash, since a firewall can refuse them while the node goes on deciding. But a
// firewall does not close a connection gracefully. So a crash is witnessed if the machine has done that after the last status, and
// then refuses connections.

// maxReordering is how much later than an event on one connection a status can arrive on another.
const maxReordering = int64(500 * time.Millisecond)

// recordArrival records that a status has arrived on the stream of its run.
func (r *Register) recordArrival(x *run, status moment) {
	now := r.up()
	if x.receivedAt == 0 || now-status.up < x.minTransit {
		x.minTransit = now - status.up
	}
	var delay int64 // how long a stall or a slow link has held the status up
	x.sentAt = now - maxReordering
	if status.up != 0 {
		delay = now - status.up - x.minTransit
		x.sentAt = now - min(delay, maxReordering)
	}
	x.connected = true
	x.receivedAt = now
	x.refusedAt = 0
	x.received, x.clockOffset = status, r.date()-delay-status.date
}

// Disconnected records that the stream from a run has ended.
func (r *Register) Disconnected(boot uint64) {
	if x := r.runs[boot]; x != nil {
		x.connected, x.disconnectedAt = false, r.up()
		r.touch(x)
	}
}

// Closed records that the machine of a run has closed a connection gracefully. That counts only soon after a status, since the run may
// have gone on deciding behind a broken link.
func (r *Register) Closed(boot uint64) {
	if x := r.runs[boot]; x != nil && r.up()-x.receivedAt <= crashWindow {
		x.closedAt = r.up()
		r.detectCrash(x)
	}
}

// Greeted records that a run has responded on a new connection. So the close of the previous one was no sign of a crash.
func (r *Register) Greeted(boot uint64) {
	if x := r.runs[boot]; x != nil {
		x.closedAt = 0
	}
}

// Refused records that the port of a run refuses connections, or that another run responds there.
func (r *Register) Refused(boot uint64) {
	if x := r.runs[boot]; x != nil && x.refusedAt == 0 {
		x.refusedAt = r.up()
		r.detectCrash(x)
	}
}

// detectCrash records a crash, if this node has seen the last status, the close and the refusal in quick succession.
func (r *Register) detectCrash(x *run) {
	if x.CrashedAt != 0 || x.receivedAt == 0 || x.refusedAt == 0 || x.closedAt == 0 {
		return
	}
	silence := max(x.refusedAt-x.receivedAt, 0)
	closedAfterStatus := x.closedAt >= x.sentAt
	refusedSoon := x.refusedAt-max(x.receivedAt, x.closedAt) <= crashWindow
	if closedAfterStatus && refusedSoon {
		x.CrashedAt = max(x.received.date+silence, x.Seen)
		r.touch(x)
	}
}

// Expose records that a partition of a run was taken over without a complete replica.
func (r *Register) Expose(boot uint64) {
	if x := r.runs[boot]; x != nil && !x.Exposed {
		x.Exposed = true
		r.touch(x)
	}
}

// TakeOver makes this node responsible for its replicas of the runs that had disconnected by the given monotonic time.
// Its own status and disk cover that usage now, so its failure no longer affects the gaps of those runs.
func (r *Register) TakeOver(by time.Duration) {
	for _, x := range r.runs {
		at := slices.Index(x.Replicas, r.self.Boot)
		goneBy := !x.connected && x.disconnectedAt != 0 && x.disconnectedAt <= int64(by)
		if at >= 0 && goneBy && x.isNearEnd(x.received) {
			x.Replicas = slices.Delete(x.Replicas, at, at+1)
			r.touch(x)
		}
	}
}
