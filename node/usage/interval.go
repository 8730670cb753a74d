package usage

import (
	"cmp"
	"context"
	"slices"

	"github.com/tokenring/tokenring/ring"
)

// An Interval is a time in which allowed checks may be missing from an export.
type Interval struct {
	Reason     Reason
	From, To   int64  // Unix nanoseconds; To is 0 if it has not ended
	Node       string // id of the node concerned, or ""
	Partitions int    // number of affected partitions; a GapSource leaves it 0 to mean all

	ID       string     // the id by which an operator accepts the loss; "" for a crash or a failure of the export itself
	Accepted Acceptance // zero unless an operator has accepted it
}

// An Acceptance says that an operator has accepted the loss in an Interval.
type Acceptance struct {
	At     int64  // Unix nanoseconds
	By     string // name of the operator's access token, or ""
	Reason string
}

// spoils reports whether the interval makes a report incomplete.
func (in *Interval) spoils() bool { return in.Reason != Crash && in.Accepted.At == 0 }

// A Scope tells a GapSource which limit and period an export covers.
type Scope struct {
	Limit string
	Ended int64 // when the previous period ended by the limit's own billing day, in Unix nanoseconds; 0 for the current period
	// Before is like Ended, but by the latest billing day that a key can have. A node whose clock has not reached it
	// would list an earlier period.
	Before int64
	Await  bool // set for the first page: wait briefly for fresh statuses of peers, and for undelivered usage
}

// A GapSource returns what an export may lack. It may include intervals of other periods.
type GapSource func(context.Context, Scope) []Interval

// addIntervals adds the intervals that overlap the page's periods. It then makes p.Gaps (why usage is missing) and
// p.Intervals (when) agree: each Gap gets an Interval, and each Interval that makes the report incomplete gets a Gap.
func (p *Page) addIntervals(all []Interval, w window, now int64, explain explainer) {
	// Owners report Lost and Evicted without exact times. Drop those gaps if the GapSource has intervals for them, which
	// it lacks only for nodes of older releases.
	p.Gaps = slices.DeleteFunc(p.Gaps, func(g Gap) bool {
		isKnown := slices.ContainsFunc(all, func(in Interval) bool { return in.Reason == g.Reason && in.ID != "" })
		isOpen := slices.ContainsFunc(all, func(in Interval) bool { return in.Reason == g.Reason && in.spoils() && w.overlaps(in) })
		// Keep the owner's gap for an eviction that still affects the report, since only that gap names the node.
		return isKnown && (g.Reason == Lost || g.Reason == Evicted && !isOpen)
	})
	for _, in := range all {
		if w.overlaps(in) {
			p.Intervals = append(p.Intervals, w.clip(in))
		}
	}
	slices.SortFunc(p.Intervals, func(a, b Interval) int {
		return cmp.Or(cmp.Compare(a.From, b.From), cmp.Compare(a.Node, b.Node))
	})
	known := p.Intervals
	for _, g := range p.Gaps {
		p.Intervals = append(p.Intervals, w.clip(Interval{Reason: g.Reason, To: now, Node: g.Node, Partitions: g.Partitions}))
	}
	for _, in := range known {
		isExplained := in.Node == "" && slices.ContainsFunc(p.Gaps, func(g Gap) bool { return g.Reason == in.Reason })
		if in.spoils() && !isExplained {
			p.Gaps = AddGap(p.Gaps, Gap{Reason: in.Reason, Node: in.Node, Message: explain(in).message(in.Node)})
		}
	}
}

func (w window) overlaps(in Interval) bool {
	endedBefore := in.To != 0 && in.To <= w.Since
	beganAfter := w.Before != 0 && in.From >= w.Before
	return !endedBefore && !beganAfter
}

// clip prepares an interval for a report: it cuts off the time before the exported periods, and turns 0 partitions into all.
func (w window) clip(in Interval) Interval {
	in.From, in.Partitions = max(in.From, w.Earliest), cmp.Or(in.Partitions, ring.Partitions)
	return in
}

// An explanation has two texts for operators: what has happened to the usage in a gap, and how to close the gap.
type explanation struct{ doubt, remedy string }

// An explainer returns the texts that explain a gap to operators. They differ between Redis mode and a cluster.
type explainer func(Interval) explanation

// mayStillRun is the advice to operators for an unreachable node that is not known to have stopped.
const mayStillRun = "The node may still be running behind a network fault, so compare with tokenring gaps on another node. " +
	"Reconnect it, or start it again with its latest --data. If it is gone for good, make sure that it has stopped, and accept the gap."

// lostAndSilent explains a gap with the reason Lost if its node is unreachable, but not known to have stopped.
var lostAndSilent = explanation{"may be missing, since the node became unreachable and its replicas are incomplete or unreachable too", mayStillRun}

var explanations = map[Reason]explanation{
	Silent: {"may be missing, since the node became unreachable and may have kept counting checks", mayStillRun},
	Lost: {"is on the disk of a node that is down, was lost in a failure, or came after the backup or copy that was restored",
		"Start the node again with its latest --data. If that is gone, accept the gap."},
	Evicted: {"was evicted: raise --max-keys or --max-memory",
		"Raise --max-keys or --max-memory, and accept the gap."},
	Full: {"was not counted, for lack of room for new keys: raise --max-keys or --max-memory",
		"Raise --max-keys or --max-memory, and accept the gap."},
	NotKept: {"was not kept, since keep_usage had passed or was not set on every node, a clock was wrong, or an edit changed the limit's kind, period, identify, secret or colocate_with",
		"Give all nodes the intended limit, with keep_usage, and accept the gap. --protect-usage refuses such edits."},
	Pending: {"has yet to reach its owner: export again",
		"Repair the network between the node and the others. The gap closes once the usage has arrived. " +
			"If another node hangs or is gone for good, make sure that its process has ended, and then restart it or accept that node's gap."},
	BelowMinNodes: {"cannot be read, since the node reaches fewer members than --min-nodes",
		"Start or reconnect the other nodes, or lower --min-nodes."},
	Isolated: {"may be on other nodes, which this node cannot reach",
		"This node may be the one that is cut off, so run tokenring gaps on another node before you accept any gap. " +
			"Check --join and the network between the nodes. If the missing nodes have stopped for good, accept their gaps. " +
			"If the node is meant to run alone, remove --join."},
}

// sharedExplanations override explanations in Redis mode, where a node's unwritten usage is on no disk.
var sharedExplanations = map[Reason]explanation{
	Silent: {"may be missing, since a node became unreachable while it could not write to Redis",
		"If the node still runs, reconnect it to Redis, and do not restart it. If it has stopped or restarted, accept the gap."},
	Lost: {"was lost before Redis had accepted it",
		"Nothing can restore it: accept the gap."},
	Pending: {"may have yet to reach Redis: export again",
		"Repair the connections of the node to Redis and to the other nodes, and wait."},
	Unreachable: {"may be missing, since the record of gaps could not be read from Redis",
		"Repair Redis or the connection to it. More gaps may be listed afterwards."},
}

func (l *Lister) explain(in Interval) explanation {
	if _, inRedis := l.config.Source.(shared); inRedis {
		return cmp.Or(sharedExplanations[in.Reason], explanations[in.Reason])
	}
	if in.Reason == Lost && in.To == 0 {
		return lostAndSilent
	}
	return explanations[in.Reason]
}

func (e explanation) message(node string) string {
	text := "some usage " + cmp.Or(e.doubt, "is missing")
	if node != "" {
		return "node " + node + ": " + text
	}
	return text
}
