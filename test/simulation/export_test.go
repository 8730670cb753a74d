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
}

func (s statement) used() int64 { return s.previous.Used + s.current.Used }

// An export is the result of reading all pages.
type export struct {
	rows      map[string]bucket.KeyUsage // by key
	gaps      []usage.Gap
	intervals []usage.Interval // of all pages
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
		q.Cursor, all.gaps = page.Next, append(all.gaps, page.Gaps...)
		all.intervals = append(all.intervals, page.Intervals...)
	}
	return all
}

// An invoice has the exports of both periods of a limit.
type invoice struct {
	previous, current export
	summary
}

// invoice reads the current period first, so that usage whose period ends meanwhile is not missed.
func (c *cluster) invoice(through []*process, limit string) (in invoice) {
	in.current = c.export(through, usage.Query{Limit: limit})
	in.previous = c.export(through, usage.Query{Limit: limit, Previous: true})
	in.complete = len(in.current.gaps)+len(in.previous.gaps) == 0
	in.gaps = slices.Concat(in.current.intervals, in.previous.intervals)
	return in
}

func (in *invoice) statement(key string) statement {
	return statement{in.previous.rows[key], in.current.rows[key]}
}

// exportDuringFaults starts the exports of a limit. They must not have too much, and may lack only what their verdict allows.
func (c *cluster) exportDuringFaults() {
	p, limit, began := pick(c.rand, c.machines).process, pick(c.rand, billed), time.Now()
	if !p.serves() {
		return
	}
	knows := p.knows
	c.background.Go(func() {
		in := c.invoice([]*process{p}, limit)
		in.knows = knows
		c.ledger.responses <- func() {
			c.sum.exports.Add(1)
			in.complete = in.complete && p.ended.IsZero() // otherwise nobody has got it
			c.sum.complete.Add(count(in.complete))
			for _, a := range c.ledger.of(limit) {
				if !a.joint {
					c.auditDuringFaults(a, &in, began)
				}
			}
		}
	})
}

func (c *cluster) auditDuringFaults(a *account, in *invoice, began time.Time) {
	s := in.statement(a.key)
	for _, e := range a.entries {
		got := max(e.times(s.previous.Used), e.times(s.current.Used))
		if got > count(e.known != refused) {
			c.failf("an export counts %s %v %d times", e.known, e, got)
		}
		if got == 0 && in.complete && e.allowed() && e.answered.Before(began) {
			c.auditMissing(e, in.summary)
		}
	}
}

func (e *entry) allowed() bool { return e.known == confirmed || e.known == owed }

// auditExport compares the usage of both periods with the ledger, before and after an operator has accepted the gaps. It returns how many
// owed operations were dropped.
func (c *cluster) auditExport(reader *process) (dropped int) {
	shareKnowledge(c.running())
	for _, limit := range billed {
		in := c.invoice(c.running(), limit)
		c.auditAlarms(in.gaps)
		dropped += c.auditInvoice(reader, limit, in)
	}
	if len(reader.lister.OpenGaps(context.Background(), false)) == 0 {
		return dropped
	}
	c.acceptGaps()
	for _, limit := range billed {
		in := c.invoice(c.running(), limit)
		if !in.complete {
			c.t.Errorf("all gaps are accepted, and the export of %s is incomplete: %v %v", limit, in.previous.gaps, in.current.gaps)
		}
		c.auditInvoice(reader, limit, in)
	}
	return dropped
}

// auditInvoice checks the exports of a healed cluster.
func (c *cluster) auditInvoice(reader *process, limit string, in invoice) (dropped int) {
	in.knows = reader.knows
	for _, g := range slices.Concat(in.previous.gaps, in.current.gaps) {
		if !slices.Contains([]usage.Reason{usage.Lost, usage.Silent, usage.EarlierPage}, g.Reason) {
			c.t.Errorf("the export of %s is incomplete in a healed cluster: %+v", limit, g)
		}
	}
	for _, a := range c.ledger.of(limit) {
		s := in.statement(a.key)
		delete(in.previous.rows, a.key)
		delete(in.current.rows, a.key)
		peek := a.check(0)
		peek.Recall = true // as key show does; other peeks of a banned key do not reach its bucket
		if got := reader.check(peek)[0]; got.Used != s.current.Used {
			c.t.Errorf("%s has used %d tokens by a peek, and %d by the export", a.key, got.Used, s.current.Used)
		}
		c.auditPeriods(a, s)
		dropped += c.auditStatement(a, s, in.summary)
		c.measureSlack(a, in.summary)
	}
	if len(in.previous.rows)+len(in.current.rows) > 0 {
		c.t.Errorf("the export of %s has keys of another limit: %v, %v", limit, in.previous.rows, in.current.rows)
	}
	return dropped
}

// measureSlack counts the allowed checks whose loss the audit would not notice, if no operator had to accept anything.
func (c *cluster) measureSlack(a *account, v summary) {
	if !v.complete || slices.ContainsFunc(v.gaps, func(g usage.Interval) bool { return g.Accepted.At != 0 }) {
		return
	}
	for _, e := range a.entries {
		isCovered := slices.ContainsFunc(v.gaps, func(g usage.Interval) bool { return c.covers(g, e) })
		c.sum.allowed.Add(count(e.allowed()))
		c.sum.excusable.Add(count(e.allowed() && isCovered && c.nearCrash(e)))
	}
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
func (c *cluster) auditStatement(a *account, s statement, v summary) (dropped int) {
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
	case len(faults) == 0 && unsettled: // a refund whose take was destroyed may have cancelled an operation that has arrived
		return 0
	case len(faults) == 0:
		for _, e := range a.entries {
			if e.allowed() && e.times(s.used()) == 0 {
				c.auditMissing(e, v)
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
		firstEnd, lastEnd := periodEnd.Add(-c.skew), periodEnd.Add(c.skew)
		misplaced := earlier > 0 && !e.at.Before(lastEnd) || later > 0 && e.known == confirmed && e.answered.Before(firstEnd)
		misplaced = misplaced || later > 0 && e.known == owed && e.answered.Equal(e.at) && e.answered.Add(time.Second).Before(firstEnd)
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
