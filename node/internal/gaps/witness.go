package gaps

import (
	"slices"
	"time"
)

// This file records what this node sees of the end of other runs.
//
// A port that refuses connections does not prove a crash, since a firewall can refuse them while the node goes on deciding. But a
// firewall does not close a connection in order. So a crash is witnessed if the machine has done that after the last status, and
// then refuses connections.

// overtaking is how much later than an event on one connection a status can arrive on another.
const overtaking = int64(500 * time.Millisecond)

// heardFrom records that a status has arrived on the stream of its run.
func (r *Register) heardFrom(x *run, status moment) {
	now := r.up()
	if x.heard == 0 || now-status.up < x.transit {
		x.transit = now - status.up
	}
	var delay int64 // by a stall or a slow link
	x.made = now - overtaking
	if status.up != 0 {
		delay = now - status.up - x.transit
		x.made = now - min(delay, overtaking)
	}
	x.connected = true
	x.heard = now
	x.refused = 0
	x.direct, x.skew = status, r.date()-delay-status.date
}

// Disconnected says that the stream from a run has ended.
func (r *Register) Disconnected(boot uint64) {
	if x := r.runs[boot]; x != nil {
		x.connected, x.lost = false, r.up()
		r.touch(x)
	}
}

// Closed says that the machine of a run has closed a connection in order. That counts only soon after a status, since the run may
// have gone on deciding behind a broken link.
func (r *Register) Closed(boot uint64) {
	if x := r.runs[boot]; x != nil && r.up()-x.heard <= lag {
		x.closed = r.up()
		r.witness(x)
	}
}

// Greeted says that a run has responded on a new connection. So it was the run that has closed the last one, and no crash.
func (r *Register) Greeted(boot uint64) {
	if x := r.runs[boot]; x != nil {
		x.closed = 0
	}
}

// Refused says that the port of a run refuses connections, or that another run responds there.
func (r *Register) Refused(boot uint64) {
	if x := r.runs[boot]; x != nil && x.refused == 0 {
		x.refused = r.up()
		r.witness(x)
	}
}

// witness records a crash, if this node has seen all of it.
func (r *Register) witness(x *run) {
	if x.Gone != 0 || x.heard == 0 || x.refused == 0 || x.closed == 0 {
		return
	}
	silence := max(x.refused-x.heard, 0)
	inSight := x.closed >= x.made && x.refused-max(x.heard, x.closed) <= lag
	if inSight {
		x.Gone = max(x.direct.date+silence, x.Seen)
		r.touch(x)
	}
}

// Expose says that a partition of a run was taken over without a complete replica.
func (r *Register) Expose(boot uint64) {
	if x := r.runs[boot]; x != nil && !x.Exposed {
		x.Exposed = true
		r.touch(x)
	}
}

// TakeOver says that the status and the disk of this node answer for all replicas that it had of the runs that were gone by a
// monotonic time.
func (r *Register) TakeOver(by time.Duration) {
	for _, x := range r.runs {
		at := slices.Index(x.Backers, r.self.Boot)
		goneBy := !x.connected && x.lost != 0 && x.lost <= int64(by)
		if at >= 0 && goneBy && x.reaches(x.direct) {
			x.Backers = slices.Delete(x.Backers, at, at+1)
			r.touch(x)
		}
	}
}
