package gaps

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/tokenring/tokenring/node/usage"
)

const (
	// lag bounds the age of what a node that is not exposed has yet to replicate or save.
	lag = int64(2 * time.Second)
	// briefly is how long a run may stall before a crash that still counts as witnessed.
	briefly = int64(5 * time.Second)
	// lastWords is how long a run may have gone on after the date of its end, which is reckoned from its last status.
	lastWords = int64(500 * time.Millisecond)
	// awaited is how long a run that may still bring usage holds up compaction.
	awaited = int64(time.Hour)
)

// Patience is how long a report waits for usage that is on its way.
const Patience = 4 * time.Second

// OverdueAfter is the age from which an owed operation is Status.Overdue. The run may end a heartbeat later.
const OverdueAfter = 1500 * time.Millisecond

// savedStatusLag is how old the status on a node's disk can be at its crash: it is renewed four times a second, and saved
// once a second. If no other node has witnessed the crash, that status is the last one.
const savedStatusLag = int64(1250 * time.Millisecond)

// savedDebtAge is how old an owed operation may be in a status on disk, and still lie within the lag before a crash.
const savedDebtAge = lag - savedStatusLag

// A gap is an interval with the name of its cause, which is the same on all nodes.
type gap struct {
	usage.Interval
	subject string
	ofRun   bool  // its end may be learned later, and adds no loss
	created int64 // of the limit in question, before which it is not shown
}

// live reports whether a run is in touch with this one, and takes checks.
func (r *Register) live(x *run) bool {
	if x == r.self {
		return true
	}
	hasEnded := x.Stopped || x.Gone != 0
	return x.connected && !hasEnded && r.up()-x.heard < lag
}

// successor returns the next run of the same node, or nil.
func (r *Register) successor(x *run) (next *run) {
	if x.Next != 0 {
		return r.runs[x.Next]
	}
	for _, y := range r.runs { // those of 72a1f5d do not set Next
		// One that has started while x still ran was refused for its id.
		follows := y.Up == 0 && y.ID == x.ID && y.Began > x.Began && y.Seen > x.Seen
		if follows && (next == nil || y.Began < next.Began) {
			next = y
		}
	}
	return next
}

// end returns the date by which a run that is not live has ended, or 0 if it may still be running.
func (r *Register) end(x *run) int64 {
	switch {
	case x.Stopped && x.Copied == 0: // after a backup, any number of runs may have followed
		return x.Seen + lastWords
	case x.witnessed():
		return x.Gone + lastWords
	}
	next := r.successor(x)
	switch {
	case next == nil:
		return 0
	case r.isFuture(x.Seen):
		return next.Began
	}
	return max(next.Began, x.Seen)
}

// witnessed reports whether another node has seen the run crash. 72a1f5d also records refusals that come much later.
func (x *run) witnessed() bool { return x.Gone != 0 && x.Gone-x.Seen <= briefly }

// misdated reports whether the dates of a run are from a wrong clock, so that its gap may have begun at any time.
func (r *Register) misdated(x *run) bool {
	next := r.runs[x.Next]
	overlapsNextRun := next != nil && x.Seen-next.Began > skew
	return x.Ahead || r.isFuture(x.Seen) || overlapsNextRun
}

// noteRunsAhead marks the runs that are gone, and were last seen at a date that the cluster has yet to reach.
func (r *Register) noteRunsAhead() {
	for _, x := range r.runs {
		isNew := !x.Ahead && !r.live(x) && r.isFuture(x.Seen)
		if isNew && x.Next == 0 && r.hasPeers() { // otherwise the begin of the next run shows it
			x.Ahead = true
			r.touch(x)
		}
	}
}

// replicated reports whether other runs answer for the usage of one that is gone.
func (r *Register) replicated(x *run) bool {
	if x.handedOver() {
		return true
	}
	return !x.Exposed && !slices.ContainsFunc(x.Backers, func(boot uint64) bool {
		b := r.runs[boot] // a run of an older release has no record
		// One that has crashed before TakeOver may not have saved its replicas.
		return b != nil && !r.live(b) && !b.handedOver() && !b.savedAll()
	})
}

// endPrefix begins the subject of the gap at the end of a run. The date of its last status and its boot follow.
const endPrefix = "end "

// gapsOf returns what may be missing of one run.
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
	reason, from := r.lossOf(x)
	if r.leftDebts(x) {
		reason, from = usage.Lost, min(from, x.Owed-lag)
	} else if reason == "" && x.Owed != 0 {
		reason = usage.Crash
	}
	if reason == "" {
		return all
	}
	if r.misdated(x) {
		from = 0
	}
	add(fmt.Sprint(endPrefix, x.Seen), reason, from, r.end(x))
	return all
}

// lossOf returns what has become of the buckets of a run that is gone, and the date of the oldest usage that may be missing. The reason
// is "" if nothing is.
func (r *Register) lossOf(x *run) (_ usage.Reason, from int64) {
	lately := earliest(x.Seen, x.Owed) - lag
	switch replicated := r.replicated(x); {
	case x.savedAll(), x.handedOver():
		return "", lately
	case x.reaches(x.saved()):
		from = min(lately, earliest(x.Saved, x.SavedOwed)-lag)
		if x.SavedOverdue && x.Exposed { // the debt may have moved to the stash after the last write, and no further
			return usage.Lost, from
		}
		return usage.Crash, from
	case !replicated && x.reaches(x.copied()):
		return usage.Lost, min(lately, x.Copied-lag)
	case !replicated:
		return usage.Lost, 0
	case x.witnessed(), x.Stopped:
		return usage.Crash, lately
	case r.successor(x) == nil:
		return usage.Silent, lately
	}
	return usage.Lost, lately // it may have gone on deciding, and its disk has not come back
}

// leftDebts reports whether a run that is gone still owed operations that no crash accounts for.
func (r *Register) leftDebts(x *run) bool {
	oldest := int64(OverdueAfter)
	if !x.witnessed() {
		oldest = savedDebtAge
	}
	return x.owesLongerThan(oldest) || slices.ContainsFunc(x.Doubts, func(d Doubt) bool {
		diedWithIt := !x.Stopped && d.Age <= oldest
		return !diedWithIt && !r.wasInFlight(d)
	})
}

// pendingOf returns the gap for usage that a live run has on its way, and that a query has to wait for.
func (r *Register) pendingOf(x *run, q Query) (g gap, ok bool) {
	stashed, doubted := int64(Patience), int64(Patience)
	if q.Await {
		stashed, doubted = 0, x.heard-int64(q.Since) // later operations are no concern of the report
	}
	g.Interval = usage.Interval{Reason: usage.Pending, From: x.Seen, Node: x.ID, Partitions: x.Partitions}
	g.subject = fmt.Sprint("pending ", x.Boot)
	if x.Pending && r.up()-x.pending >= stashed {
		g.From, ok = 0, true
	}
	if x.Seen < q.Before { // its period has yet to end
		g.From, ok = 0, true
	}
	for _, d := range x.Doubts {
		if d.Age >= doubted && (r.runs[d.Receiver] == nil || !r.wasInFlight(d)) { // otherwise the receiver has the gap
			g.From, ok = min(g.From, d.From-lag), true
		}
	}
	return g, ok && r.live(x)
}

// undecided reports whether a run has gone silent so lately that it may yet turn out to have crashed, or to have reconnected.
func (r *Register) undecided(x *run) bool {
	return !r.live(x) && r.up()-x.changed < lag && r.end(x) == 0
}

// A Query asks what a report may lack. Without Await, it leaves out what may clear up within moments.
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
	all = r.sinceCreation(q.Limit, all)
	if g := r.discardOf(q.Limit); q.Ended != 0 && g.To >= q.Ended && !r.isFuture(g.To) {
		all = append(all, g)
	}
	shown := r.show(all)
	// If at least as many runs are missing as in touch, it may be this node that is cut off. Accepted runs have an end, so the
	// survivors of nodes that are gone for good get complete reports.
	missing, since := 0, int64(anyDate)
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

// Lost reports whether the usage of a run is missing, and no operator has accepted that. It is, for a run without a record.
func (r *Register) Lost(boot uint64) bool {
	x := r.runs[boot]
	return x == nil || slices.ContainsFunc(r.gapsOf(x), func(g gap) bool { return g.Reason == usage.Lost && r.acceptanceOf(g) == nil })
}

// Current reports whether each live run has sent its status since a report began and has nothing pending, and whether the fate of the
// others is known.
func (r *Register) Current(q Query) bool {
	for _, x := range r.runs {
		_, pending := r.pendingOf(x, q)
		unheard := x != r.self && x.heard <= int64(q.Since)
		isBehind := pending || unheard
		if r.undecided(x) || (r.live(x) && isBehind) {
			return false
		}
	}
	return true
}

// Settled reports whether no run is expected to bring usage that its owner lacks. Sure is false if a node has crashed and been
// replaced under another id, since its disk may still return.
func (r *Register) Settled() (settled, sure bool) {
	alone, newest := !r.hasPeers(), r.newestNode()
	if (alone || r.self.Damaged) && r.up() < awaited { // it may be cut off from nodes that its disk does not name
		return false, false
	}
	sure = true
	for _, x := range r.runs {
		if r.self.Seen-x.Seen > awaited && (!alone || x.ID == r.self.ID) {
			continue
		}
		if r.live(x) && x.Pending {
			return false, false
		}
		for _, g := range r.gapsOf(x) {
			ended := r.live(x) || x.Stopped || r.successor(x) != nil
			isOpen := g.To == 0
			lostUsageMayReturn := g.Reason == usage.Lost && !r.live(x)
			awaitsReplacement := !ended && newest < x.Gone
			if isOpen || lostUsageMayReturn || awaitsReplacement {
				return false, false
			}
			sure = sure && ended
		}
	}
	return true, sure
}

// newestNode returns when the last node with a new id has begun. One that restarts replaces no other.
func (r *Register) newestNode() (newest int64) {
	first := map[string]int64{}
	for _, x := range r.runs {
		first[x.ID] = earliest(first[x.ID], x.Began)
	}
	for _, began := range first {
		newest = max(newest, began)
	}
	return newest
}
