package usage

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/limits"
)

// An OpenGap makes some report incomplete until it is repaired, an operator accepts it, or its periods are no longer kept.
type OpenGap struct {
	Interval
	Limits          []string // the limits whose reports it makes incomplete, sorted
	Message, Remedy string
}

// The errors of Accept.
var (
	ErrNoGap    = errors.New("there is no such gap: expected an id that tokenring gaps currently lists")
	ErrNotFinal = errors.New("the gap cannot be accepted, since its usage may still arrive: expected one that is silent, lost, full, evicted or not_kept")
	ErrNotSaved = errors.New("the gap is accepted, but a restart may reopen it")
)

// MaxReasonBytes bounds the reason of an acceptance, which every node keeps.
const MaxReasonBytes = 256

// A quotaIndex caches the result of quotasOf for each limit with reports, since that scans all overrides.
type quotaIndex struct {
	of     *limits.Set
	quotas map[string][]bucket.Limit
}

func (l *Lister) index() *quotaIndex {
	set := l.config.Limits()
	if known := l.quotas.Load(); known != nil && known.of == set {
		return known
	}
	x := &quotaIndex{set, map[string][]bucket.Limit{}}
	for name := range set.Names() {
		if set.Resolve(name, "") == nil {
			continue
		}
		if quotas := quotasOf(set, name); len(quotas) > 0 {
			x.quotas[name] = quotas
		}
	}
	l.quotas.Store(x)
	return x
}

// OpenGaps returns the open gaps of all billed quotas, the oldest first. With await it first waits for fresh statuses
// of peers, as a report does.
func (l *Lister) OpenGaps(ctx context.Context, await bool) []OpenGap {
	return l.openGaps(ctx, await, true)
}

func (l *Lister) openGaps(ctx context.Context, await, onlyBilled bool) []OpenGap {
	if l.config.Gaps == nil {
		return nil
	}
	var ofAll []Interval
	if await {
		news := l.config.Gaps(ctx, Scope{Await: true})
		ofAll = slices.Concat(unreadAmong(news), unheardAmong(news))
	}
	if c, ok := l.config.Source.(*cluster); ok && c.Reader.config.BelowMinNodes() {
		ofAll = append(ofAll, Interval{Reason: BelowMinNodes, Node: c.ID, ID: string(BelowMinNodes)})
	}
	x, now, open := l.index(), l.config.Now(), map[string]*OpenGap{}
	for _, name := range slices.Sorted(maps.Keys(x.quotas)) {
		if onlyBilled && x.of.Resolve(name, "").Limit.Billing().Keep == 0 {
			continue
		}
		for _, w := range x.windows(name, now) {
			for _, in := range slices.Concat(ofAll, l.config.Gaps(ctx, Scope{Limit: name, Ended: w.Ended})) {
				if in.ID != "" && in.spoils() && w.overlaps(in) {
					open[in.ID] = open[in.ID].with(name, w.clip(in), l.explain(in))
				}
			}
		}
	}
	if l.config.Edits != nil {
		for _, g := range l.config.Edits.AtRisk() {
			g.Interval = window{}.clip(g.Interval)
			if inReports := open[g.ID]; inReports != nil {
				g.From = min(g.From, inReports.From)
			}
			open[g.ID] = &g
		}
	}
	var all []OpenGap
	for _, g := range open {
		all = append(all, *g)
	}
	slices.SortFunc(all, func(a, b OpenGap) int {
		return cmp.Or(cmp.Compare(a.From, b.From), strings.Compare(a.ID, b.ID))
	})
	return all
}

// unreadAmong returns the interval, if any, which says that the record of gaps itself could not be read. Without it, an
// operator would conclude that there are no gaps.
func unreadAmong(all []Interval) []Interval {
	at := slices.IndexFunc(all, func(in Interval) bool { return in.Reason == Unreachable })
	if at < 0 {
		return nil
	}
	in := all[at]
	in.ID = string(Unreachable)
	return []Interval{in}
}

// unheardPrefix begins the id of a gap from Unheard. The id of the node follows.
const unheardPrefix = "pending-"

// Unheard returns the gap for a member that has not said whether it owes usage of billed quotas. A GapSource finds it only with Await.
func Unheard(node string) Interval {
	return Interval{Reason: Pending, Node: node, ID: unheardPrefix + node}
}

func unheardAmong(all []Interval) []Interval {
	return slices.DeleteFunc(slices.Clone(all), func(in Interval) bool { return in != Unheard(in.Node) })
}

// windows returns the time bounds of a limit's current report, and of its previous one if that is still kept.
func (x *quotaIndex) windows(name string, now time.Time) []window {
	q := bucket.UsageQuery{Name: name, Keep: x.of.Resolve(name, "").Limit.Billing().Keep}
	current, _ := windowOf(x.quotas[name], q, now)
	q.Previous = true
	if previous, kept := windowOf(x.quotas[name], q, now); kept {
		return []window{current, previous}
	}
	return []window{current}
}

// with adds a limit and its interval to the gap. If g is nil, it creates the gap.
func (g *OpenGap) with(limit string, in Interval, e explanation) *OpenGap {
	if g == nil {
		g = &OpenGap{Interval: in, Message: e.message(in.Node), Remedy: cmp.Or(e.remedy, "Accept the gap.")}
	}
	g.From = min(g.From, in.From)
	g.Limits = slices.Compact(append(g.Limits, limit))
	return g
}

// Accept lets reports count as complete in spite of a gap, and returns the gap. By names the operator, and may be "".
func (l *Lister) Accept(ctx context.Context, id, by, reason string) (Interval, error) {
	reason = strings.TrimSpace(reason)
	switch {
	case reason == "":
		return Interval{}, errors.New("reason: it is empty: expected why the loss is accepted, for the audit log")
	case len(reason) > MaxReasonBytes:
		return Interval{}, fmt.Errorf("reason: it has %d bytes: expected at most %d", len(reason), MaxReasonBytes)
	case !utf8.ValidString(reason) || strings.ContainsFunc(reason, unicode.IsControl):
		return Interval{}, errors.New("reason: expected one line of UTF-8 without control characters")
	case l.config.Accept == nil:
		return Interval{}, ErrNoGap
	case id == string(Unreachable), strings.HasPrefix(id, unheardPrefix):
		// These gaps cannot be accepted. They are recognized by id, since the call of openGaps below does not list them.
		return Interval{}, ErrNotFinal
	}
	open := l.openGaps(ctx, false, false) // include quotas without keep_usage, whose reports list gaps too
	at := slices.IndexFunc(open, func(g OpenGap) bool { return g.ID == id })
	if at >= 0 && !open[at].Reason.Acceptable() {
		return Interval{}, ErrNotFinal
	}
	in, err := l.config.Accept(ctx, id, Acceptance{By: by, Reason: reason})
	if at >= 0 {
		in.From, in.Partitions = open[at].From, open[at].Partitions
	} else if err == nil { // the gap exists but is not open, as when it was accepted before
		in = l.index().widest(l.config.Now()).clip(in)
	}
	return in, err
}

// widest returns the time bounds of the report that reaches back furthest, among all quotas.
func (x *quotaIndex) widest(now time.Time) (widest window) {
	for name := range x.quotas {
		for _, w := range x.windows(name, now) {
			if widest.Earliest == 0 || w.Earliest < widest.Earliest {
				widest = w
			}
		}
	}
	return widest
}
