package simulation

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/tokenring/tokenring/node"
	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/node/usage"
)

// This file has the model of TestWrongLimits. It knows only what clients were told, and what the operator has done.

const salesPerKey = 14 // their sum stays within the quota

// soldKeys lie in the simulated partitions, also if their limit is secret or colocated. Only one key in 16 million does.
var soldKeys = []string{
	"k37081847", "k96290300", "k108937345", "k124450935", "k127669043", "k133639979", "k160650333",
	"k163277432", "k187883488", "k191587915", "k192478571", "k217889565", "k227156413", "k283578730",
	"k289864394", "k302837665", "k316632898", "k318876017", "k323236952", "k332605985",
}

func secretKey(key string) string { return (&limits.Rule{Secret: true}).Key(key) }

// A sale is a check of the billed quota.
type sale struct {
	key               string
	digit             int
	origin            *process
	at, answered      time.Time
	resent            time.Time // when a partition has healed that its connection may have survived
	allowed, degraded bool

	exposed    bool // a mistake or the end of a node may have cost it, but only within an open gap
	nearCrash  bool
	writtenOff bool // by a discard or an acceptance
	erased     bool // by a discard, so that no report may have it
}

// mayBeOwed reports whether the sale may have yet to reach the disk of an owner.
func (s *sale) mayBeOwed() bool { return s.degraded && time.Since(s.origin.owed) <= unsavedFor }

func (o *operator) allSales(yield func(*sale) bool) {
	for _, key := range soldKeys {
		for _, s := range o.sales[key] {
			if !yield(s) {
				return
			}
		}
	}
}

// trade lets clients call the nodes that are ready.
func (o *operator) trade(d time.Duration) {
	for end := time.Now().Add(d); time.Now().Before(end); o.step() {
		if p := o.anyNode(); !o.idle && o.oneIn(4) && p.keeper.NotReady() == "" {
			o.sell(p, pick(o.rand, soldKeys))
		}
	}
}

func (o *operator) sell(p *process, key string) {
	s := &sale{key: key, digit: len(o.sales[key]), origin: p, at: time.Now()}
	if s.digit == salesPerKey {
		return
	}
	var a node.Answer
	o.await(func() {
		a = p.check(node.Check{Limit: soldLimit, Key: key, Cost: 1 << (2 * s.digit)})[0]
		s.answered = time.Now()
	})
	o.logf("%s: %s #%d is allowed %t by %q, degraded %t, error %v", p.id, key, s.digit, a.Allowed, a.Node, a.Degraded, a.Err)
	s.allowed, s.degraded = a.Allowed && a.Err == nil, a.Degraded
	// Behind a partition, the connection to a node that has crashed takes checks until TCP gives up.
	s.nearCrash = s.degraded && slices.ContainsFunc(o.processes, func(q *process) bool { return !q.graceful && s.at.Sub(q.ended) <= ackTimeout })
	o.sales[key] = append(o.sales[key], s)
	switch {
	case o.mistaken && !o.protects:
		o.expose(slices.Collect(o.allSales)...) // once a definition is in use, idle buckets may adopt it too
	case p.machine == o.stranger:
		o.expose(s)
	case s.allowed != (o.intended.amount > 0):
		o.failf("a check of a quota of %d is allowed %t", o.intended.amount, s.allowed)
	}
}

func (o *operator) expose(sales ...*sale) {
	o.mayHaveDamage = true
	for _, s := range sales {
		s.exposed = true
	}
}

// recordMistake enters that a wrong definition is about to be rolled out. A check that is still owed may meet it.
func (o *operator) recordMistake() {
	o.mistaken = true
	for s := range o.allSales {
		if !o.protects && s.mayBeOwed() {
			o.expose(slices.Collect(o.allSales)...)
		}
	}
}

func (o *operator) recordEnds(ended []*process) {
	for _, p := range ended {
		o.mayHaveLoss = o.mayHaveLoss || p.indebted()
		for s := range o.allSales {
			s.nearCrash = s.nearCrash || !p.graceful && p.ended.Sub(s.answered) <= unsavedFor
			if s.mayBeOwed() { // by p, or to p
				s.exposed, o.mayHaveLoss = true, true
			}
		}
	}
}

// auditMistake checks I18 on the nodes that apply a wrong definition.
func (o *operator) auditMistake(wrong definition) {
	for _, p := range o.running() {
		switch {
		case p.machine == o.stranger || !o.applies(p, wrong):
		case o.protects:
			o.failf("%s applies a wrong definition in spite of protection", p.id)
		case p.keeper.NotReady() == "" && len(p.lister.OpenGaps(context.Background(), false)) == 0:
			o.failf("%s applies a wrong definition, and lists no gap", p.id)
		}
	}
}

// A salesReport is an export of the current or the previous period.
type salesReport struct {
	name      string
	used      map[string]int64
	gaps      []usage.Interval
	complete  bool
	periodsOn int // its period, counted from the one that ends at monthEnd

	hasShortPeriod bool // by mistake
}

func periodAt(t time.Time) int { return int(count(!t.Before(monthEnd))) }

func readSales(p *process, previous bool) (r salesReport, err error) {
	r = salesReport{name: fmt.Sprintf("the report of %s (previous %t)", p.id, previous), used: map[string]int64{}}
	r.periodsOn = periodAt(time.Now()) - int(count(previous))
	if e := p.node.Limits().Find(limits.ID{Limit: soldLimit}); e != nil {
		r.hasShortPeriod = strings.HasSuffix(e.Quota, shortPeriod)
	}
	for q := (usage.Query{Limit: soldLimit, Previous: previous}); ; {
		page, err := p.lister.Page(context.Background(), q)
		for _, row := range page.Rows {
			r.used[row.Key] += row.Used
		}
		r.gaps = append(r.gaps, page.Intervals...)
		r.complete = len(page.Gaps) == 0
		q.Cursor = page.Next
		if q.Cursor == "" {
			return r, err
		}
	}
}

// auditReportsOf compares both reports of a node with the sales, and returns the gaps of those that are incomplete.
func (o *operator) auditReportsOf(p *process) (gaps []usage.Interval) {
	if p.machine == o.stranger || p.keeper.NotReady() != "" {
		return nil
	}
	for _, previous := range []bool{false, true} {
		var r salesReport
		var err error
		o.await(func() { r, err = readSales(p, previous) })
		o.logf("%s: complete %t, gaps %q, error %.50v", r.name, r.complete, o.describeGaps(r.gaps), err)
		if err != nil && (o.protects || !o.mistaken) {
			o.failf("%s fails: %v", r.name, err)
		}
		isOvertaken := slices.ContainsFunc(r.gaps, func(g usage.Interval) bool { return g.Reason == usage.PeriodEnded })
		if err != nil || isOvertaken {
			continue
		}
		for s := range o.allSales {
			o.auditSale(s, &r)
		}
		if !r.complete {
			gaps = append(gaps, r.gaps...)
		}
	}
	return gaps
}

func (o *operator) auditSale(s *sale, r *salesReport) {
	got := (r.used[s.key] + r.used[secretKey(s.key)]) >> (2 * s.digit) & 3
	latest := cmp.Or(s.resent, s.answered)
	if s.degraded { // an owner dates an owed check by its age, which lacks the time in transit
		latest = latest.Add(o.net.latency)
	}
	began, ended := periodAt(s.at) == r.periodsOn, periodAt(latest) == r.periodsOn
	isKnown := s.origin.machine != o.stranger
	least, most := count(s.allowed && began && ended && isKnown), count(s.allowed && (began || ended))
	if s.erased && got > 0 {
		o.failf("%s #%d was discarded, but counts in %s, which has %d", s.key, s.digit, r.name, r.used[s.key]+r.used[secretKey(s.key)])
	}
	if least <= got && got <= most {
		return
	}
	what := fmt.Sprintf("%s #%d counts %d times in %s", s.key, s.digit, got, r.name)
	isMissing := got < least
	isListed := slices.ContainsFunc(r.gaps, func(g usage.Interval) bool {
		isClipped := r.hasShortPeriod && !r.complete // a report lists no time before its own period
		return (isClipped || g.From <= s.answered.UnixNano()) && (g.To == 0 || s.at.UnixNano() <= g.To)
	})
	switch {
	case isMissing && !isListed:
		o.failf("outside all gaps, %s", what)
	case s.writtenOff, isMissing && s.nearCrash:
	case r.complete:
		o.failf("although it is complete, %s", what)
	case !o.mistaken && !s.exposed:
		o.failf("although no mistake may touch it, %s", what)
	}
}

// review audits a healed cluster with the intended limits, and accepts its gaps.
func (o *operator) review() {
	p := o.anyNode()
	o.sell(p, pick(o.rand, soldKeys)) // so that there is usage to protect after a discard
	o.trade(o.upTo(time.Second))
	spoiling := o.auditReportsOf(p)
	open := o.openGapsOf(p)
	if len(spoiling) > 0 && len(open) == 0 {
		o.failf("a report is incomplete, but no gap is open: %q", o.describeGaps(spoiling))
	}
	for _, g := range open {
		o.logf("%s: accept %s %q: %.90s", p.id, g.ID, o.describeGaps([]usage.Interval{g.Interval}), g.Message)
		hasCause := o.mayHaveLoss
		if g.Reason == usage.NotKept {
			hasCause = o.mayHaveDamage
		}
		if !hasCause {
			o.failf("a gap %s has no cause", g.Reason)
		}
		o.await(func() {
			_, err := p.lister.Accept(context.Background(), g.ID, "", "a mistake")
			o.must(err)
		})
	}
	for s := range o.allSales {
		s.writtenOff = s.writtenOff || s.exposed && len(open) > 0
		s.exposed = false
	}
	o.mayHaveDamage, o.mayHaveLoss = false, false
	p = o.anyNode()
	if len(o.auditReportsOf(p)) > 0 || len(o.openGapsOf(p)) > 0 {
		o.failf("%s has a gap after all were accepted", p.id)
	}
}

func (o *operator) openGapsOf(p *process) (open []usage.OpenGap) {
	o.await(func() { open = p.lister.OpenGaps(context.Background(), true) })
	return open
}
