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
	Partitions int    // how many are concerned; a GapSource leaves it 0 for all
}

// A Scope names an export to a GapSource.
type Scope struct {
	Limit string
	Ended int64 // of an export of the previous period: its end by the limit's own billing day, in Unix nanoseconds
	Await bool  // the export begins, so the source should wait a moment for news and for usage that is under way
}

// A GapSource returns what an export may lack. It may include intervals of other periods.
type GapSource func(context.Context, Scope) []Interval

var causes = map[Reason]string{
	Lost:     "was lost in a failure",
	Evicted:  "was evicted: raise --max-keys or --max-memory",
	Full:     "was not counted, for lack of room for new keys: raise --max-keys or --max-memory",
	NotKept:  "was not kept, since keep_usage had passed or was not set on every node, or an edit changed the limit's kind, period or secret",
	Pending:  "has yet to reach its owner: export again",
	Isolated: "may be on nodes that it cannot reach",
}

// addIntervals gives a page the intervals that concern its periods, and makes each Gap and each Interval imply the other.
func (p *Page) addIntervals(all []Interval, w window, now int64) {
	for _, in := range all {
		if in.To != 0 && in.To <= w.Since || w.Before != 0 && in.From >= w.Before {
			continue
		}
		in.From, in.Partitions = max(in.From, w.Earliest), cmp.Or(in.Partitions, ring.Partitions)
		p.Intervals = append(p.Intervals, in)
	}
	slices.SortFunc(p.Intervals, func(a, b Interval) int { return cmp.Or(cmp.Compare(a.From, b.From), cmp.Compare(a.Node, b.Node)) })
	known := p.Intervals
	for _, g := range p.Gaps {
		p.Intervals = append(p.Intervals, Interval{g.Reason, w.Earliest, now, g.Node, cmp.Or(g.Partitions, ring.Partitions)})
	}
	for _, in := range known {
		if in.Reason == Crash || in.Node == "" && slices.ContainsFunc(p.Gaps, func(g Gap) bool { return g.Reason == in.Reason }) {
			continue
		}
		g := Gap{Reason: in.Reason, Node: in.Node, Message: "some usage " + cmp.Or(causes[in.Reason], "is missing")}
		if in.Node != "" {
			g.Message = "node " + in.Node + ": " + g.Message
		}
		p.Gaps = AddGap(p.Gaps, g)
	}
}
