// Package usage lists what all keys have used of a quota, page by page.
//
//	Lister.Page ──> Cluster ──> Reader of each owner ──> bucket.Store
//	           └──> Shared ───> Redis
//
// Nodes keep nothing between two pages: the cursor has all state, so any node can continue an export. An export is no
// snapshot. Each key has the count of the moment at which its page was read.
//
// Stability: this package is a building block of Tokenring. Its exported names keep working, but most programs should start with
// [github.com/tokenring/tokenring/transport/client] to call a cluster, or [github.com/tokenring/tokenring/transport/embedded] to run a node.
package usage

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node"
	"github.com/tokenring/tokenring/node/limits"
)

// A Query asks for one page.
type Query struct {
	Limit    string
	Previous bool   // the period before the current one
	Cursor   string // Page.Next, or "" for the first page
	// Above selects the keys that have used at least this percentage of their quota, and fills in KeyUsage.QuotaNow. Nil selects all.
	Above *int
}

// A Page is a part of an export. It may have no rows and still be followed by another.
type Page struct {
	Rows      []bucket.KeyUsage
	Next      string     // cursor of the next page, or "" after the last
	Gaps      []Gap      // why this page or an earlier one is incomplete
	Intervals []Interval // times for which checks may be missing; even a complete export can have some
	Caveat    string     // a note for the reader on losses that the source cannot detect, or ""
	Progress  float64    // the part of the export that is done; 0 if unknown, and on the last page
	// CountedSince is when the records of the cluster begin, or 0 if that is unknown. Begin is when the earliest of the exported
	// periods began. Both are in Unix nanoseconds.
	CountedSince, Begin int64
}

// A Source reads the rows of an export: see [NewCluster] and [NewShared].
type Source interface {
	// read returns the page at c, advances c past it, and reports whether more pages follow. It does not set Page.Next.
	read(ctx context.Context, f Filter, c *cursor) (p Page, more bool, err error)
}

// A Filter selects the buckets of an export.
type Filter struct {
	bucket.UsageQuery
	Secret bool // the limit's keys are credentials
}

// hides reports whether a row has a readable credential, since its bucket is from before the limit became secret.
func (f *Filter) hides(row bucket.KeyUsage) bool {
	rule := limits.Rule{Secret: f.Secret}
	return rule.Key(row.Key) != row.Key
}

// Config says what a Lister reads.
type Config struct {
	Limits func() *limits.Set // returns the current limits
	Now    func() time.Time   // returns the time by the clock that the buckets use
	Source Source
	Gaps   GapSource // may be nil
	// Accept records the acceptance of a gap with the current time, and returns the gap. It may be nil.
	Accept func(ctx context.Context, id string, a Acceptance) (Interval, error)
	// CountedSince returns the value of Page.CountedSince. It may be nil.
	CountedSince func() int64
	Edits        Edits // may be nil
}

// Edits tracks the usage that is lost or endangered because the definition of a limit has changed.
type Edits interface {
	// AtRisk returns the gaps for billed usage that the limits in force do not keep.
	AtRisk() []OpenGap
	// FoundStrays records a gap for buckets that checks no longer reach, since the limit's secret or colocate_with was edited.
	FoundStrays(limit string)
}

// A Lister serves the pages of exports. It may be used concurrently.
type Lister struct {
	config Config
	quotas atomic.Pointer[quotaIndex] // a cache for the latest limits; nil before the first call of OpenGaps
}

// NewLister returns a Lister.
func NewLister(c Config) *Lister { return &Lister{config: c} }

// Page returns one page. What cannot be read is reported in Page.Gaps. An error means that the query is invalid, or that
// ctx has ended.
func (l *Lister) Page(ctx context.Context, q Query) (Page, error) {
	if q.Above != nil && (*q.Above < 0 || *q.Above > mostAbove) {
		return Page{}, errAbove
	}
	set := l.config.Limits()
	rule := set.Resolve(q.Limit, "")
	if rule == nil {
		return Page{}, &node.UnknownLimitError{Name: q.Limit}
	}
	f := Filter{bucket.UsageQuery{Name: q.Limit, Previous: q.Previous, Keep: rule.Limit.Billing().Keep}, rule.Secret}
	c, gaps, err := l.open(set, f, q)
	if err != nil {
		return Page{}, err
	}
	if err := l.awaitTurn(ctx, &c); err != nil {
		return Page{}, err
	}
	// Read the gaps both before and after the rows. Missing usage may arrive just after its partition was read: the gap
	// is then closed, but the rows still lack that usage.
	scope := Scope{Limit: q.Limit, Ended: c.Window.Ended, Before: c.Window.Before, Await: q.Cursor == ""}
	intervals := l.gaps(ctx, scope)
	p, more, err := l.read(ctx, set, f, q, &c)
	if err != nil {
		return Page{}, err
	}
	p.Gaps = append(gaps, p.Gaps...)
	if c.Window.isOver(l.config.Now(), q.Previous, p.Rows, rule.Since) {
		p.Gaps = append(p.Gaps, periodEnded())
	}
	scope.Await = false
	intervals = union(intervals, l.gaps(ctx, scope))
	if c.Moved {
		p.Gaps = AddGap(p.Gaps, moved())
	}
	// An edit of secret or colocate_with strands the old buckets. Report that as an Interval instead of a Gap, since
	// only an Interval has an id by which an operator can accept the loss.
	isEdit := func(in Interval) bool { return in.Reason == NotKept && in.ID != "" && c.Window.overlaps(in) }
	if slices.ContainsFunc(p.Gaps, isStray) && !slices.ContainsFunc(intervals, isEdit) && l.config.Edits != nil {
		l.config.Edits.FoundStrays(q.Limit)
		intervals = union(intervals, l.gaps(ctx, scope))
	}
	if slices.ContainsFunc(intervals, isEdit) {
		p.Gaps = slices.DeleteFunc(p.Gaps, isStray)
	}
	p.Begin = c.Window.Since
	if l.config.CountedSince != nil {
		p.CountedSince = l.config.CountedSince()
	}
	p.addIntervals(intervals, c.Window, l.config.Now().UnixNano(), l.explain)
	if c.Incomplete && len(p.Gaps) == 0 {
		p.Gaps = []Gap{{Reason: EarlierPage, Message: "an earlier page was incomplete"}}
	}
	c.Incomplete = len(p.Gaps) > 0
	if more {
		p.Next = c.encode(q)
		return p, nil
	}
	p.Progress = 0
	if q.Cursor == "" {
		slices.SortFunc(p.Rows, byKey) // a report of a single page is likely to be read by a person
	}
	return p, nil
}

// union merges two lists of intervals without duplicates. A NotKept interval whose end has only moved on replaces its old version.
func union(earlier, later []Interval) []Interval {
	for _, in := range later {
		earlier = slices.DeleteFunc(earlier, func(old Interval) bool {
			if old.Reason == NotKept && old.To < in.To {
				old.To = in.To
			}
			return old == in
		})
		earlier = append(earlier, in)
	}
	return earlier
}

// HasUsage reports whether a key has used a limit in its current or previous period, as far as that can be read.
func (l *Lister) HasUsage(ctx context.Context, limit string) bool {
	rule := l.config.Limits().Resolve(limit, "")
	if rule == nil {
		return false
	}
	for _, previous := range []bool{false, true} {
		f := Filter{bucket.UsageQuery{Name: limit, Previous: previous, Keep: rule.Limit.Billing().Keep}, rule.Secret}
		for c := new(cursor); ; {
			p, more, err := l.config.Source.read(ctx, f, c)
			if len(p.Rows) > 0 {
				return true
			}
			if err != nil || !more {
				break
			}
		}
	}
	return false
}

// read returns the rows that a query selects from a cursor on, and moves the cursor.
func (l *Lister) read(ctx context.Context, set *limits.Set, f Filter, q Query, c *cursor) (Page, bool, error) {
	if q.Above != nil {
		return l.readAbove(ctx, set, f, *q.Above, c)
	}
	return l.readPaced(ctx, set, f, rowTime, c)
}

// readPaced reads one page of the source, and sets when the next one is due.
func (l *Lister) readPaced(ctx context.Context, set *limits.Set, f Filter, perRow time.Duration, c *cursor) (Page, bool, error) {
	begin := l.config.Now()
	p, more, err := l.config.Source.read(ctx, f, c)
	addBegins(p.Rows, set, f.Name, c.Window.Start)
	c.Due = begin.Add(time.Duration(len(p.Rows)) * perRow).UnixNano()
	return p, more, err
}

// awaitTurn waits until the page at a cursor is due.
func (l *Lister) awaitTurn(ctx context.Context, c *cursor) error {
	return pause(ctx, min(time.Unix(0, c.Due).Sub(l.config.Now()), longestPause))
}

func (l *Lister) gaps(ctx context.Context, s Scope) []Interval {
	if l.config.Gaps == nil {
		return nil
	}
	// Undelivered (Pending) usage matters only at the start of an export, when Await is set. Usage that becomes pending
	// later is newer than the export, or was already reported in another gap.
	return slices.DeleteFunc(l.config.Gaps(ctx, s), func(in Interval) bool { return in.Reason == Pending && !s.Await })
}

// Exports are throttled to one row per rowTime (7 s for a million), to leave CPU time for checks. An export that is
// already slower never waits.
const (
	rowTime      = 7 * time.Microsecond
	longestPause = 50 * time.Millisecond // caps the wait between pages, in case the previous page's node has a clock that is ahead
)

func pause(ctx context.Context, d time.Duration) error {
	if d <= 0 {
		return nil
	}
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(d):
		return nil
	}
}

// open decodes the cursor of a query, or creates one for the first page. Then it also returns a gap if the period is no longer kept.
func (l *Lister) open(set *limits.Set, f Filter, q Query) (cursor, []Gap, error) {
	if q.Cursor != "" && (!f.Previous || f.Keep > 0) {
		c, err := decodeCursor(q)
		return c, nil, err
	}
	quotas := quotasOf(set, f.Name)
	switch {
	case len(quotas) == 0 && set.Resolve(f.Name, "").Limit.IsWindow():
		return cursor{}, nil, fmt.Errorf("limit: %q is a sliding window, which has no periods to report: expected a limit with a quota", f.Name)
	case len(quotas) == 0:
		return cursor{}, nil, fmt.Errorf("limit: %q is not a quota: expected a limit with a quota, since only those count usage", f.Name)
	case f.Previous && f.Keep == 0:
		return cursor{}, nil, fmt.Errorf("period: limit %q does not keep its previous period: expected current, or a limit with keep_usage", f.Name)
	}
	w, kept := windowOf(quotas, f.UsageQuery, l.config.Now())
	c := cursor{Window: w, ColocateWith: set.ColocateWith(f.Name)}
	if !kept {
		c.Window.Ended = 0 // the period has expired, so offer no Interval to accept: that would not make the report complete
		return c, []Gap{notKept()}, nil
	}
	return c, nil, nil
}

// addBegins completes rows that lack the start of their period: older releases did not store it in Redis for a plain
// quota. That quota had no billing day, so a billing day of the current limit is ignored. start is when the export
// began, in Unix nanoseconds.
func addBegins(rows []bucket.KeyUsage, set *limits.Set, name string, start int64) {
	for i := range rows {
		row := &rows[i]
		if row.Begin != 0 {
			continue
		}
		plain, err := set.Resolve(name, row.Key).Limit.WithBilling(bucket.Billing{})
		if err != nil || !plain.IsQuota() {
			continue
		}
		begin, _ := plain.Period(time.Unix(0, min(start, row.End-1))) // after an edit, the end may lie in a later period
		row.Begin = begin.UnixNano()
	}
}

var errCursor = errors.New("cursor: expected the unchanged next_cursor of a page with the same limit, period and above, or none for the first page")

func byKey(a, b bucket.KeyUsage) int { return strings.Compare(a.Key, b.Key) }
