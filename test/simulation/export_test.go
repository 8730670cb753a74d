package simulation

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/usage"
)

// A statement has the rows of one key in the export. A missing row is zero.
type statement struct {
	previous, current bucket.KeyUsage
	gaps              []usage.Interval
}

func (s statement) used() int64 { return s.previous.Used + s.current.Used }

// An export is the result of reading all pages.
type export struct {
	rows      map[string]bucket.KeyUsage // by key
	gaps      []usage.Gap
	intervals []usage.Interval // of the last page
}

// export reads each page through the next of some nodes. It may run beside the goroutine of the test.
func (c *cluster) export(through []*process, q usage.Query) export {
	all := export{rows: map[string]bucket.KeyUsage{}}
	for i := 0; i == 0 || q.Cursor != ""; i++ {
		page, err := through[i%len(through)].lister.Page(context.Background(), q)
		c.must(err)
		for _, row := range page.Rows {
			if _, repeated := all.rows[row.Key]; repeated {
				c.t.Errorf("the export of %+v repeats %s", q, row.Key)
			}
			all.rows[row.Key] = row
		}
		q.Cursor, all.intervals, all.gaps = page.Next, page.Intervals, append(all.gaps, page.Gaps...)
	}
	return all
}

// exportHealed returns the rows of a healed cluster, which has no gap except for what faults have destroyed.
func (c *cluster) exportHealed(limit string, previous bool) export {
	all := c.export(c.running(), usage.Query{Limit: limit, Previous: previous})
	if i := slices.IndexFunc(all.gaps, func(g usage.Gap) bool { return g.Reason != usage.Lost && g.Reason != usage.EarlierPage }); i >= 0 {
		c.t.Errorf("the export of %s is incomplete in a healed cluster: %+v", limit, all.gaps[i])
	}
	return all
}

// exportDuringFaults starts an export that may lack usage, but must not have too much.
func (c *cluster) exportDuringFaults() {
	p, q := pick(c.rand, c.machines).process, usage.Query{Limit: pick(c.rand, billed), Previous: c.ledger.ended && c.rand.IntN(2) == 0}
	if !p.serves() {
		return
	}
	c.background.Go(func() {
		all := c.export([]*process{p}, q)
		c.ledger.responses <- func() {
			c.sum.exports.Add(1)
			for _, a := range c.ledger.of(q.Limit) {
				for _, e := range a.entries {
					if got := e.times(all.rows[a.key].Used); !a.joint && got > count(e.known != refused) {
						c.failf("an export through %s counts %s %v %d times", p.id, e.known, e, got)
					}
				}
			}
		}
	})
}

// auditExport compares the usage of both periods with the ledger. It returns how many owed operations were dropped.
func (c *cluster) auditExport(reader *process) (dropped int) {
	for _, limit := range billed {
		before, after := c.exportHealed(limit, true), c.exportHealed(limit, false)
		previous, current := before.rows, after.rows
		for _, a := range c.ledger.of(limit) {
			s := statement{previous[a.key], current[a.key], slices.Concat(before.intervals, after.intervals)}
			delete(previous, a.key)
			delete(current, a.key)
			peek := a.check(0)
			peek.Recall = true // as key show does; other peeks of a banned key do not reach its bucket
			if got := reader.check(peek)[0]; got.Used != s.current.Used {
				c.t.Errorf("%s has used %d tokens by a peek, and %d by the export", a.key, got.Used, s.current.Used)
			}
			c.auditPeriods(a, s)
			dropped += c.auditStatement(a, s)
		}
		if len(previous)+len(current) > 0 {
			c.t.Errorf("the export of %s has keys of another limit: %v, %v", limit, previous, current)
		}
	}
	return dropped
}

// auditPeriods checks the dates in the rows of a key.
func (c *cluster) auditPeriods(a *account, s statement) {
	end, before, after := periodEnd.UnixNano(), periodEnd.AddDate(0, 0, -1), periodEnd.AddDate(0, 0, 1)
	if a.limit == "tiers" {
		before, after = periodEnd.AddDate(0, -1, 0), periodEnd.AddDate(0, 1, 0)
	}
	ok := s.previous.Used == 0 || s.previous.Begin == before.UnixNano() && s.previous.End == end
	switch {
	case s.current.Used == 0:
	case !a.movesDay:
		ok = ok && s.current.Begin == end && s.current.End == after.UnixNano()
	case s.previous.Used > 0:
		ok = ok && s.current.Begin == end && s.current.End >= after.UnixNano()
	}
	if !ok {
		c.t.Errorf("%s has wrong periods: %s", a.key, s)
	}
}

// auditStatement checks that each operation on a key counts once, and in its period.
func (c *cluster) auditStatement(a *account, s statement) (dropped int) {
	var least, most, doubt int64
	unsettled := false
	for _, e := range a.entries {
		least += e.cost() * count(e.known == confirmed && !e.excused)
		most += e.cost() * count(e.known != refused)
		if e.known == withdrawn {
			doubt, unsettled = doubt+e.cost(), unsettled || e.unsettled || e.excused
			c.sum.withdrawn.Add(1)
		}
	}
	faults, dropped := c.compare(a, s)
	switch {
	case len(faults) == 0:
		for _, e := range a.entries {
			if (e.known == confirmed || e.known == owed) && e.times(s.used()) == 0 && !unsettled {
				c.auditGap(e, s.gaps)
			}
		}
		return dropped
	case doubt > 0 && least-doubt <= s.used() && s.used() <= most:
		// Half of a withdrawal is lost. A refund without its take blurs the other digits, so only the sum is checked.
		c.sum.blurred.Add(1)
		return int(count(!unsettled))
	}
	for _, fault := range faults {
		c.t.Errorf("%s, in %s", fault, s)
	}
	return 0
}

// compare returns the operations that do not count as they should, and how many owed ones were dropped.
func (c *cluster) compare(a *account, s statement) (faults []string, dropped int) {
	if s.used() >= 1<<(2*len(a.entries)) {
		faults = append(faults, a.key+" has more usage than operations")
	}
	for _, e := range a.entries {
		earlier, later := e.times(s.previous.Used), e.times(s.current.Used)
		least, most := count(e.known == confirmed || e.known == owed), count(e.known != refused && e.known != withdrawn)
		switch {
		case e.excused:
			c.sum.excused.Add(least)
			least = 0
		case e.known == owed && earlier+later == 0:
			c.logf("owed %v %v through %s at %v does not count", e.op, e, e.origin.id, e.at.Sub(c.begin))
			dropped, least = dropped+1, 0
		}
		c.sum.required.Add(least)
		c.sum.previous.Add(earlier)
		// An operation in doubt may reach its owner after the period has ended. Copies that have
		// diverged on the billing day merge into the period that ends first.
		misplaced := earlier > 0 && !e.at.Before(periodEnd) || later > 0 && e.known == confirmed && e.answered.Before(periodEnd)
		misplaced = misplaced || later > 0 && e.known == owed && e.answered.Equal(e.at) && e.answered.Add(time.Second).Before(periodEnd)
		if earlier+later < least || earlier+later > most || misplaced && !a.movesDay {
			faults = append(faults, fmt.Sprintf("%s: %s %v #%d (plan %q, day %d) through %s at %v counts %d times in the "+
				"previous period and %d times in the current one, expected %d to %d", a.key, e.known, e.op, e.position, e.plan, e.day,
				e.origin.id, e.at.Sub(c.begin), earlier, later, least, most))
		}
	}
	return faults, dropped
}

func (s statement) String() string {
	row := func(u bucket.KeyUsage) string {
		date := func(t int64) string { return time.Unix(0, t).UTC().Format(time.DateOnly) }
		return fmt.Sprintf("%s (base 4) from %s to %s", strconv.FormatInt(u.Used, 4), date(u.Begin), date(u.End))
	}
	return row(s.previous) + " and " + row(s.current)
}
