package algo

import (
	"time"

	"github.com/tokenring/tokenring/bucket/internal/calendar"
	"github.com/tokenring/tokenring/bucket/internal/ledger"
)

// A key has one bucket for all plans (named sets of parameters) of a limit, and the bucket switches to the plan of each take.
// Quotas and concurrency limits keep all their usage that way. A rate cannot: after a downgrade its bucket is merely empty, since
// a debt the size of the larger burst could take days to refill at the smaller rate. A caller could then refill the larger plan by
// switching back and forth. So the bucket keeps the token count of the larger plan as its History, until that would be full again.

// An excess is the usage of a rate under an earlier, larger plan, which did not fit into the burst of the current plan.
type excess struct {
	limit   Limit
	deficit int64 // in units of limit; 0 if there is no excess
}

func readExcess(h History) (x excess, at int64, ok bool) {
	r := ledger.Reader{Rest: ledger.Text(h)}
	n := r.Within(0, ledger.MaxDeficit)
	d := r.Within(1, maxCapacity)
	burst := r.Within(0, maxCapacity)
	x.deficit, at = r.Within(1, ledger.MaxDeficit), r.Time()
	var err error
	x.limit, err = NewLimit(n, time.Duration(d), burst)
	if r.Bad || err != nil {
		return excess{}, 0, false
	}
	return x, at, true
}

// excessAt decodes the usage under an earlier, larger plan from h, less what has refilled by now.
func excessAt(h History, now calendar.Moment) excess {
	x, at, ok := readExcess(h)
	elapsed := time.Duration(now.Clock.UnixNano() - at)
	if !ok || !x.limit.Refills() && elapsed > maxTombstoneLife {
		return excess{}
	}
	x.deficit = x.limit.DeficitAfter(x.deficit, elapsed)
	return x
}

func (x excess) history(now calendar.Moment) History {
	if x.deficit <= 0 {
		return ""
	}
	return History(ledger.AppendNumbers(nil, x.limit.n, x.limit.d, x.limit.burst, x.deficit, now.Clock.UnixNano()))
}

// inUnitsOf returns the deficit in units of another limit.
func (x excess) inUnitsOf(l Limit) int64 { return l.scale(x.deficit, x.limit) }

// applyTo lowers the token count v of the limit l until it shows at least the usage x of the earlier plan, but not below empty.
func (x excess) applyTo(l Limit, v Level) Level {
	v.units = min(v.units, max(l.capacity()-x.inUnitsOf(l), 0))
	return v
}

func (*rateKind) absorb(b Cell, other Limit, now calendar.Moment) Level {
	if l := b.Rule.Value().Limit; b.hasHistory() && l.burst > other.burst {
		return excessAt(b.history(), now).applyTo(l, b.Level)
	}
	return b.Level
}

// inherit converts reservations to the new rate. On a change of plan, a downgrade saves the usage that exceeds the new burst as
// the History, and an upgrade restores it.
func (*rateKind) inherit(b Cell, c conversion, req Request, now calendar.Moment) conversion {
	from := b.Rule.Value().Limit
	c.keepReservations(from)
	l := c.limit
	c.history = b.history()
	if !req.Planned || l == from {
		return c
	}
	x := excessAt(c.history, now)
	c.after.accrue(l, now.Mono)
	if l.burst > from.burst {
		c.after = x.applyTo(l, c.after)
	}
	clipped := l.scale(from.capacity()-c.before.units, from) > l.capacity()
	if own := (excess{from, b.Level.deficit(from, now)}); clipped && own.inUnitsOf(l) > x.inUnitsOf(l) {
		x = own
	}
	if x.inUnitsOf(l) <= l.capacity()-max(c.after.units, 0) {
		x = excess{}
	}
	c.history = x.history(now)
	return c
}

// outranks gives a merged bucket the plan with the larger burst, since that can hold the usage of both plans.
func (*rateKind) outranks(l, other Limit) bool { return l.burst > other.burst }

// updateExcess applies an operation to the stored usage of the larger plan too. Units is how much the operation has
// changed the bucket's deficit.
func (b *Cell) updateExcess(req *Request, units int64, now calendar.Moment) {
	l, x := b.Rule.Value().Limit, excessAt(b.history(), now)
	v := Level{units: x.limit.capacity() - x.deficit}
	switch {
	case x.deficit == 0:
	case req.Op.Restores():
		v.refund(x.limit, -req.Cost)
	default:
		v.units = min(v.units, max(v.units-x.limit.scale(units, l), 0))
	}
	x.deficit = x.limit.capacity() - v.units
	b.setHistory(x.history(now))
}

func (*rateKind) validHistory(h History) bool {
	_, _, ok := readExcess(h)
	return ok
}

func (*rateKind) joinHistory(a, b History, now calendar.Moment) History {
	x, y := excessAt(a, now), excessAt(b, now)
	if y.deficit > 0 && (x.deficit == 0 || y.inUnitsOf(x.limit) > x.deficit) {
		return b
	}
	return a
}

func (*rateKind) retains(b Cell, now calendar.Moment) (needed bool, reported int64) {
	return excessAt(b.history(), now).deficit > 0, 0
}

// postponesEdit makes a dry run work on a copy. An edited rate applies no earlier than the bucket's last refill, so a
// refill by the dry run would delay an edit that the bucket has not seen yet.
func (*rateKind) postponesEdit(b *Cell, dryRun bool, _ calendar.Moment) bool {
	return dryRun && b.Rule.Value().n > 0
}
