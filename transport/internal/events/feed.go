package events

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"sort"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/tokenring/tokenring/transport/internal/survey"
)

// This file merges the events of all nodes.

// MaxPage is the most events in a Page.
const MaxPage = 1000

// A Query selects events. Zero values select all.
type Query struct {
	Limit string
	Keys  []string // spellings of one key, such as plain and hashed; any of them matches
	Types []Type
	Since time.Time // omits events that ended earlier; ignored with a Cursor
	Most  int       // the page size, up to MaxPage

	Cursor string
	// Newest returns the latest events first, and no cursor. The Count of a returned denial may still grow.
	Newest bool
}

// A Page is the response to a Query.
type Page struct {
	Events     []Event `json:"events"`
	NextCursor string  `json:"next_cursor"`
	More       bool    `json:"more"` // further events can be read at once
	Complete   bool    `json:"complete"`
	Gaps       []Gap   `json:"gaps"`
	// Begins is the time before which no node has events: earlier ones have expired, or the nodes had not started yet.
	Begins time.Time `json:"begins"`
}

// A Gap says which events a Page may lack.
type Gap struct {
	Reason  GapReason `json:"reason"`
	Node    string    `json:"node,omitempty"`
	Limit   string    `json:"limit,omitempty"`
	Type    Type      `json:"type,omitempty"`
	From    time.Time `json:"from,omitzero"`
	To      time.Time `json:"to,omitzero"`
	Message string    `json:"message"`
}

// A GapReason says why events are missing.
type GapReason string

// The reasons for a gap.
const (
	Dropped     GapReason = "dropped"     // the node had no memory left for the events
	Expired     GapReason = "expired"     // the events passed their retention before the consumer read them
	Unreachable GapReason = "unreachable" // a node did not respond; a later page has its events once it does
	Departed    GapReason = "departed"    // a node has stopped, and no restart has restored its events
	Off         GapReason = "off"
)

// Read returns events of all nodes. It fails only if the query is invalid.
func (l *Log) Read(ctx context.Context, q Query) (Page, error) {
	c, r, err := l.prepare(&q)
	if err != nil {
		return Page{}, err
	}
	result, now := l.topic.Ask(ctx, r), time.Now()
	page := Page{Events: []Event{}, Gaps: []Gap{}, Begins: now.UTC()}
	var retention time.Duration
	for _, node := range result.Replies {
		own := time.Duration(node.Reply.Retention) * time.Millisecond
		retention, page.Gaps = max(retention, own), append(page.Gaps, node.Reply.Gaps...)
		page.Begins = timeOf(min(page.Begins.UnixMilli(), max(node.Reply.Begins.UnixMilli(), now.Add(-own).UnixMilli())))
	}
	page.Gaps = append(page.Gaps, c.absences(&result, now, retention)...)
	page.Complete = len(page.Gaps) == 0
	if q.Newest {
		page.addNewest(result.Replies, q.Most)
		return page, nil
	}
	page.addNext(result.Replies, q.Most, &c)
	c.forget(hourOf(now.Add(-retention - 2*runSlack)))
	page.NextCursor = c.String()
	return page, nil
}

func hourOf(t time.Time) int64 { return t.Unix() / 3600 }

// prepare returns the cursor of a query, and the request for each node.
func (l *Log) prepare(q *Query) (c cursor, r request, err error) {
	c.runs, q.Most = map[uint64]position{}, cmp.Or(q.Most, MaxPage)
	switch {
	case q.Cursor != "" && q.Newest:
		return c, r, errors.New("cursor: it continues with the oldest events: expected no order=newest beside it")
	case q.Cursor != "":
		if c, err = parseCursor(q.Cursor); err != nil {
			return c, r, err
		}
	case !q.Since.IsZero():
		c.since = max(q.Since.UnixMilli(), 0)
	}
	r = request{Limit: q.Limit, Types: q.Types, Since: c.since, Newest: q.Newest, Follows: q.Cursor != "", After: map[uint64]uint64{}}
	// Request fewer events per node in a large cluster: only one page is kept.
	r.Most = min(q.Most, max(3*MaxPage/len(l.config.Cluster.Members()), 50))
	for _, key := range q.Keys {
		r.Keys = append(r.Keys, xxhash.Sum64String(key))
	}
	for boot, p := range c.runs {
		r.After[boot] = p.seq
	}
	return c, r, nil
}

// absences returns a Gap for each unreachable or stopped node, whose events the replies lack. It marks stopped processes
// in the cursor, so that the consumer is told of each only once.
func (c *cursor) absences(result *survey.Result[reply], now time.Time, retention time.Duration) (gaps []Gap) {
	known := map[uint64]bool{}
	mark := func(boot uint64, gone bool) {
		known[boot], c.runs[boot] = true, position{c.runs[boot].seq, hourOf(now), gone}
	}
	for _, node := range result.Replies {
		for _, run := range node.Reply.Runs {
			mark(run.Boot, false)
		}
	}
	for _, m := range result.Missing {
		gaps = append(gaps, Gap{Reason: Unreachable, Node: m.Node, Message: fmt.Sprintf("events are missing because of %s: %s", m.Node, m.Why)})
	}
	for _, d := range result.Departed {
		back := slices.ContainsFunc(result.Missing, func(m survey.Missing) bool { return m.Node == d.Node }) // it has rejoined, and may have restored its events
		if known[d.Boot] || back || d.At.UnixMilli() < c.since || d.At.Before(now.Add(-retention)) {
			continue
		}
		if !c.runs[d.Boot].gone {
			gaps = append(gaps, Gap{Reason: Departed, Node: d.Node, To: timeOf(d.At.UnixMilli()), Message: fmt.Sprintf(
				"events of %s from before %s are missing, because the node left. Events survive a restart only with --data, a graceful stop, "+
					"and v0.4.0 or later", d.Node, clock(d.At))})
		}
		mark(d.Boot, true)
	}
	if result.Missing != nil { // an unreachable node may have restored a stopped process's events, so report no more losses yet
		for boot, p := range c.runs {
			if !p.gone {
				mark(boot, false)
			}
		}
		return gaps
	}
	unknown := false
	for boot, p := range c.runs {
		if !known[boot] && !p.gone {
			unknown, c.runs[boot] = true, position{p.seq, p.hour, true}
		}
	}
	if unknown {
		gaps = append(gaps, Gap{Reason: Departed, Message: "some nodes have stopped since the previous page, so their last events may be missing"})
	}
	return gaps
}

// addNewest adds the latest events of all nodes.
func (p *Page) addNewest(all []survey.Replied[reply], most int) {
	for _, node := range all {
		for _, e := range node.Reply.Entries {
			p.Events = append(p.Events, e.Event)
		}
		p.More = p.More || node.Reply.More
	}
	end := func(e *Event) int64 { return max(e.Time.UnixMilli(), e.LastTime.UnixMilli()) }
	sort.SliceStable(p.Events, func(i, j int) bool { return end(&p.Events[i]) > end(&p.Events[j]) })
	p.Events, p.More = p.Events[:min(len(p.Events), most)], p.More || len(p.Events) > most
}

// addNext merges the events of all nodes by time, keeps those of each node in their order, and moves the cursor.
func (p *Page) addNext(all []survey.Replied[reply], most int, c *cursor) {
	taken := make([]int, len(all)) // how many events of each node's reply are on the page
	left := func(node int) []entry { return all[node].Reply.Entries[taken[node]:] }
	for len(p.Events) < most {
		next := -1
		for node := range all {
			if len(left(node)) > 0 && (next < 0 || left(node)[0].Time.Before(left(next)[0].Time)) {
				next = node
			}
		}
		if next < 0 {
			break
		}
		p.Events = append(p.Events, left(next)[0].Event)
		taken[next]++
		if len(left(next)) == 0 && all[next].Reply.More {
			break // this node has unfetched events, which may be older than the other nodes' next ones
		}
	}
	for node := range all {
		r, upTo := &all[node].Reply, uint64(math.MaxUint64)
		if len(left(node)) > 0 {
			p.More, upTo = true, left(node)[0].Seq-1
		} else if r.More && taken[node] > 0 {
			p.More, upTo = true, r.Entries[taken[node]-1].Seq
		}
		for i, run := range r.Runs {
			at := c.runs[run.Boot]
			at.seq = max(at.seq, min(upTo, run.Head))
			at.gone = i < len(r.Runs)-1 && at.seq >= run.Head // a stopped process whose events were all read is not reported as missing
			c.runs[run.Boot] = at
		}
	}
}
