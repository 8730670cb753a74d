package gaps

import (
	"slices"
	"time"
)

// This file detects the crashes of other nodes. A refused connection alone proves nothing, since a firewall can refuse it while the
// node goes on deciding. But a firewall does not close a connection gracefully, as the kernel does for a dead process. So a crash is
// recorded if a node's last heartbeat is followed by a graceful close, and its port refuses connections.

// maxReordering is how long after the close of one connection a status that was sent earlier can still arrive on another.
const maxReordering = int64(500 * time.Millisecond)

// recordArrival records that a status has come directly from the process x, and estimates its send time and x's clock offset.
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

// Disconnected records that the stream from a process has ended.
func (r *Register) Disconnected(boot uint64) {
	if x := r.runs[boot]; x != nil {
		x.connected, x.disconnectedAt = false, r.up()
		r.touch(x)
	}
}

// Closed records that a peer's machine has closed a connection gracefully. That is evidence of a crash only soon after a
// heartbeat. After a longer silence, the peer may have gone on deciding behind a broken link.
func (r *Register) Closed(boot uint64) {
	if x := r.runs[boot]; x != nil && r.up()-x.receivedAt <= crashWindow {
		x.closedAt = r.up()
		r.detectCrash(x)
	}
}

// Greeted records that a process has responded on a new connection. So the close of the previous one was no sign of a crash.
func (r *Register) Greeted(boot uint64) {
	if x := r.runs[boot]; x != nil {
		x.closedAt = 0
	}
}

// Refused records that the port of a process refuses connections, or that another process responds there.
func (r *Register) Refused(boot uint64) {
	if x := r.runs[boot]; x != nil && x.refusedAt == 0 {
		x.refusedAt = r.up()
		r.detectCrash(x)
	}
}

// detectCrash marks x as crashed if its last heartbeat was soon followed by a closed connection and a refused one.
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

// Expose records that a partition of a process was taken over without a complete replica.
func (r *Register) Expose(boot uint64) {
	if x := r.runs[boot]; x != nil && !x.Exposed {
		x.Exposed = true
		r.touch(x)
	}
}

// TakeOver records that this node's own status and disk now cover the usage that it replicated for peers which had
// disconnected by the given uptime. If this node fails later, the loss counts as its own gap, and not as theirs.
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
