package gaps

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/internal/dedup"
	"github.com/tokenring/tokenring/node/usage"
)

// This file decides whether billed operations that got no response leave a gap in usage reports. They are retried for as long as
// their receiver may return. If it has failed instead, the gap of that failure covers those that were in flight then.

// DoubtOf describes the operations that this node has sent to receiver since the given time, without getting a response.
func (r *Register) DoubtOf(receiver uint64, from int64) Doubt {
	d := Doubt{Receiver: receiver, From: from, Age: r.date() - from}
	if x := r.runs[receiver]; x != nil {
		d.From -= x.clockOffset
	}
	return d
}

// An abandoned is the time range of one limit's operations that got no response from one receiver, and are no longer retried.
// Whether they make a report incomplete is decided for each query, since a receiver that seemed to have crashed may return.
type abandoned struct {
	Doubt
	Name string `json:"n"`
	To   int64  `json:"t"`
}

// span returns the times between which the operations may have counted. It begins before From, which is when the first
// one timed out.
func (a abandoned) span() (from, to int64) { return a.From - crashWindow, a.To + endMargin }

// Abandon records that this node has stopped retrying operations that got no response.
func (r *Register) Abandon(o bucket.Omission) {
	from := r.DoubtOf(o.Receiver, o.From).From
	r.abandon(abandoned{Doubt{Receiver: o.Receiver, From: from}, o.Name, from + o.To - o.From})
}

func (r *Register) abandon(a abandoned) {
	if r.runs[a.Receiver] == nil { // the receiver is unknown, so its fate can never be looked up: record the gap now
		reason := usage.Lost
		if r.metOlderRelease { // nodes of old releases are never on record, so assume an ordinary crash
			reason = usage.Crash
		}
		from, to := a.span()
		r.Omit(bucket.Omission{Name: a.Name, Reason: string(reason), From: from, To: to})
		return
	}
	all := r.facts.Abandoned
	at := slices.IndexFunc(all, func(b abandoned) bool { return b.Receiver == a.Receiver && b.Name == a.Name })
	switch {
	case at < 0:
		r.facts.Abandoned = append(all, a)
	case a.From < all[at].From || a.To > all[at].To:
		all[at].From, all[at].To = min(all[at].From, a.From), max(all[at].To, a.To)
	default:
		return
	}
	r.touchFacts()
}

func (r *Register) gapOfAbandoned(a abandoned) gap {
	x := r.runs[a.Receiver]
	from, to := a.span()
	in := usage.Interval{Reason: usage.Lost, From: from, To: to, Node: x.ID, Partitions: x.Partitions}
	g := gap{Interval: in, subject: fmt.Sprint("doubt ", a.Receiver, " ", a.Name)}
	if r.wasInFlight(a.Doubt) {
		g.Reason = usage.Crash
		return g
	}
	// When an operator accepts the gap of a failed receiver, retries to it end. So that acceptance also covers the
	// operations that were given up within the gap, even if the receiver returns and the rest of its usage is merged.
	boot := fmt.Sprint(" ", a.Receiver)
	for i := range r.facts.Accepted {
		known := &r.facts.Accepted[i]
		isOfReceiver := strings.HasPrefix(known.Subject, endPrefix) && strings.HasSuffix(known.Subject, boot)
		if isOfReceiver && known.From <= from && a.To <= known.At {
			g.ID = g.id() // keep the old id, which an operator may already have seen
			g.subject = known.Subject
		}
	}
	return g
}

// inFlightOf returns the gaps for the operations that the live process x still retries to failed nodes. The gap of such
// a node does not always cover them, since they may have been sent after it died.
func (r *Register) inFlightOf(x *run) (all []gap) {
	if x.Uptime == 0 && x.Owed != 0 { // x runs v0.4.0, which does not list its unanswered operations and soon drops them
		return []gap{{Interval: usage.Interval{Reason: usage.Crash, From: x.Owed - crashWindow, To: x.Seen}}}
	}
	for _, d := range x.Doubts {
		if to := r.runs[d.Receiver]; to != nil && r.wasInFlight(d) && r.end(to) != 0 {
			in := usage.Interval{Reason: usage.Crash, From: d.From - crashWindow, To: max(x.Seen, d.From), Node: to.ID, Partitions: to.Partitions}
			all = append(all, gap{Interval: in})
		}
	}
	return all
}

// inFlightWindow is how long before a failed node's last heartbeat an unanswered operation may have been sent to it, and still count
// as lost in the crash. It is half of crashWindow, since the node may have lived for the other half after that heartbeat.
const inFlightWindow = crashWindow / 2

// wasInFlight reports whether operations were sent so close to the failure of their receiver that its gap accounts for them.
func (r *Register) wasInFlight(d Doubt) bool {
	x := r.runs[d.Receiver]
	if x == nil {
		return true
	}
	hasFailed := !r.live(x) && !x.Stopped
	return hasFailed && d.From >= x.Seen-inFlightWindow
}

// DoubtFor returns up to which age unanswered operations should be resent to the process with this boot ID. isMember
// says whether this node still tries to reach it.
func (r *Register) DoubtFor(boot uint64, isMember bool) time.Duration {
	x := r.runs[boot]
	switch {
	case x == nil && !isMember:
		return 0
	case x == nil:
		return dedup.DoubtFor
	case !x.connected && r.isOver(x):
		return 0
	case !x.connected && r.end(x) != 0:
		// The receiver seems to have ended. Retry briefly anyway: a stopping node still responds, and a crash report can be wrong.
		return dedup.DoubtFor
	case x.Uptime == 0:
		return dedup.OlderBilledDoubtFor
	}
	return dedup.BilledDoubtFor
}

// isOver reports whether the process x is surely gone: its node has restarted, or an operator has accepted its open gap.
func (r *Register) isOver(x *run) bool {
	isAccepted := func(g gap) bool { return g.To == 0 && r.acceptanceOf(g) != nil }
	return r.successor(x) != nil || slices.ContainsFunc(r.gapsOf(x), isAccepted)
}

// LeavesDoubts reports whether exiting now would make reports incomplete, because of billed operations that got no response.
func (r *Register) LeavesDoubts() bool {
	return slices.ContainsFunc(r.self.Doubts, func(d Doubt) bool { return !r.wasInFlight(d) })
}

// AllStopped reports whether all connected peers have stopped taking checks.
func (r *Register) AllStopped() bool { return !r.hasPeers() }

// MayStop reports whether each peer has confirmed, in a status received after since, that it awaits no response from this node.
// If the whole cluster stops (together), they must have stopped too, so that each saves how the others have ended.
func (r *Register) MayStop(since time.Duration, together bool) bool {
	for _, x := range r.runs {
		if !x.connected || x.Uptime == 0 {
			continue
		}
		awaitsThis := slices.ContainsFunc(x.Doubts, func(d Doubt) bool { return d.Receiver == r.self.Boot })
		hasOldStatus := x.receivedAt < int64(since)
		mustWaitFor := !x.Stopped && (together || hasOldStatus)
		if awaitsThis || mustWaitFor {
			return false
		}
	}
	return true
}
