package gaps

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/tokenring/tokenring/node/usage"
)

// Patience is how long a report waits for usage that is on its way.
const Patience = 4 * time.Second

// A gap is a time in which usage may be missing.
type gap struct {
	usage.Interval
	subject string // names its cause, alike on all nodes; ids and stored acceptances depend on the exact text
	ofRun   bool   // the gap ends when a process does, so an acceptance still holds once that time becomes known
	created int64  // time at which the queried quota was created; earlier time is not shown
}

// endPrefix begins gap.subject for usage lost when a process ended. The time of its last status and its boot ID follow.
const endPrefix = "end "

// gapsOf returns the time ranges in which usage that the process x has counted may be missing from reports.
func (r *Register) gapsOf(x *run) (all []gap) {
	add := func(cause string, reason usage.Reason, from, to int64) {
		in := usage.Interval{Reason: reason, From: from, To: to, Node: x.ID, Partitions: x.Partitions}
		all = append(all, gap{Interval: in, subject: fmt.Sprint(cause, " ", x.Boot), ofRun: true})
	}
	if x.Damaged {
		add("disk", usage.Lost, 0, x.Began)
	}
	if r.live(x) {
		return append(all, r.inFlightOf(x)...)
	}
	if v := judge(r.evidenceOf(x)); v.reason != "" {
		add(fmt.Sprint(endPrefix, x.Seen), v.reason, v.from, r.end(x))
	}
	return all
}

// pendingOf returns a gap if the live process x has yet to deliver usage that belongs in the report that q describes.
func (r *Register) pendingOf(x *run, q Query) (g gap, ok bool) {
	minPendingAge, minDoubtAge := int64(Patience), int64(Patience)
	if q.Await {
		minPendingAge, minDoubtAge = 0, x.receivedAt-int64(q.Since) // ignore operations sent after the report began
	}
	g.Interval = usage.Interval{Reason: usage.Pending, From: x.Seen, Node: x.ID, Partitions: x.Partitions}
	g.subject = fmt.Sprint("pending ", x.Boot)
	if x.Pending && r.up()-x.pendingSince >= minPendingAge {
		g.From, ok = 0, true
	}
	if x.Seen < q.Before { // by that node's clock, the reported period has yet to end
		g.From, ok = 0, true
	}
	for _, d := range x.Doubts {
		receiverHasGap := r.runs[d.Receiver] != nil && r.wasInFlight(d)
		if d.Age >= minDoubtAge && !receiverHasGap {
			g.From, ok = min(g.From, d.From-crashWindow), true
		}
	}
	return g, ok && r.live(x)
}

// undecided reports whether a process has gone silent so recently that it may yet turn out to have crashed, or to have reconnected.
func (r *Register) undecided(x *run) bool {
	return !r.live(x) && r.up()-x.updatedAt < crashWindow && r.end(x) == 0
}

// A Query asks which usage a report may lack. Unless Await is set, gaps that may close within seconds are left out.
type Query struct {
	usage.Scope
	Since time.Duration // with Await, the monotonic time at which the report began
}

// Gaps returns what a report may lack.
func (r *Register) Gaps(q Query) []usage.Interval {
	var all []gap
	for _, x := range r.runs {
		for _, g := range r.gapsOf(x) {
			if g.Reason != usage.Silent || q.Await || !r.undecided(x) {
				all = append(all, g)
			}
		}
		if g, ok := r.pendingOf(x, q); ok {
			all = append(all, g)
		}
	}
	slices.SortFunc(all, func(a, b gap) int {
		return cmp.Or(cmp.Compare(a.From, b.From), strings.Compare(a.subject, b.subject))
	})
	all = append(all, r.omissionsOf(q.Limit, all)...)
	for _, a := range r.facts.Abandoned {
		if a.Name == q.Limit {
			all = append(all, r.gapOfAbandoned(a))
		}
	}
	shown := append(r.show(r.sinceCreation(q.Limit, all)), r.editGaps(q.Scope)...)
	// If at least half of the nodes are missing, it may be this node that is cut off. A node whose gap an operator has
	// accepted has To set and does not count, so that the survivors of a permanent loss get complete reports.
	missing, since := 0, int64(maxDate)
	for i := range shown {
		if in := &shown[i]; in.To == 0 && (in.Reason == usage.Silent || in.Reason == usage.Lost) {
			missing++
			since = min(since, in.From)
		}
	}
	if missing > len(r.Peers()) {
		shown = append(shown, usage.Interval{Reason: usage.Isolated, From: since, Node: r.self.ID})
	}
	return shown
}

// Lost reports whether the usage of a process is missing, and no operator has accepted that. A process without a record counts as lost.
func (r *Register) Lost(boot uint64) bool {
	x := r.runs[boot]
	return x == nil || slices.ContainsFunc(r.gapsOf(x), func(g gap) bool { return g.Reason == usage.Lost && r.acceptanceOf(g) == nil })
}

// Current reports whether a report can stop waiting: each live node has sent a heartbeat since the report began and has
// no undelivered usage, and no node has gone silent too recently to be judged.
func (r *Register) Current(q Query) bool {
	for _, x := range r.runs {
		_, pending := r.pendingOf(x, q)
		hasOldStatus := x != r.self && x.receivedAt <= int64(q.Since)
		isBehind := pending || hasOldStatus
		if r.undecided(x) || (r.live(x) && isBehind) {
			return false
		}
	}
	return true
}
