package ledger

import "slices"

// A credit is what a writer could not refund of a quota, because the bucket had less usage. The tokens may have been
// taken under another writer whose copy has yet to arrive, or a node may still owe them. So the credit offsets such usage,
// and nothing else.
type credit struct {
	tally
	seen int64 // usage of the other writers that it does not offset
}

// others returns the usage of the other writers that had begun when a share got its credit.
func (g *Ledger) others(of *share) (units int64) {
	for i := range g.shares {
		if s := &g.shares[i]; s != of && s.writer.began() < of.credit.refunded {
			units = Add(units, g.value(s))
		}
	}
	return units
}

// redeemed returns how much usage the credit of a share offsets.
func (g *Ledger) redeemed(s *share) int64 {
	if s.credit.refunded <= g.ResetAt {
		return 0
	}
	return max(min(Add(g.others(s), -s.credit.seen), s.credit.units), 0)
}

// AddCredit records the part of a refund that has found no usage.
func (g *Ledger) AddCredit(w Writer, units, now int64) {
	g.Write(w, 0, now)
	s := g.shareOf(w)
	if s.credit.refunded <= g.ResetAt {
		s.credit = credit{}
	}
	redeemed := g.redeemed(s)
	s.credit.tally = tally{max(s.last, s.credit.refunded+1), Add(s.credit.units, units)}
	s.credit.seen = Add(g.others(s), -redeemed)
}

// raise raises the share of w until the shares add up to a deficit. What is left of a credit after a merge would
// otherwise offset the takes that follow.
func (g *Ledger) raise(w Writer, deficit int64) {
	if g.Sum() >= deficit {
		return
	}
	spent := &g.shareOf(w).spent.units
	low, high := *spent, Add(*spent, MaxDeficit)
	for high-low > 1 {
		*spent = low + (high-low)/2
		if g.Sum() < deficit {
			low = *spent
		} else {
			high = *spent
		}
	}
	*spent = high
}

// Refund lowers the share of w by so many units, and by what raise has added to them, so that the shares add up to a deficit.
func (g *Ledger) Refund(w Writer, units, deficit, now int64) {
	g.Write(w, -units, now)
	if g.Sum() <= deficit {
		return
	}
	spent := &g.shareOf(w).spent.units
	*spent = Add(*spent, -MaxDeficit/2)
	g.raise(w, deficit)
}

// Redeem refunds up to so many units that w has just written, from the credits that date from after a time. It returns how many.
func (g *Ledger) Redeem(w Writer, most, after, now int64) int64 {
	if most <= 0 { // as for the repeat of a refund
		return 0
	}
	own, before := g.shareOf(w).writer, g.Sum()
	for _, was := range slices.Backward(slices.Clone(g.shares)) {
		s := g.shareOf(was.writer)
		units := min(most-(before-g.Sum()), s.credit.units-g.redeemed(s))
		switch {
		case units <= 0 || s.credit.refunded <= max(after, g.ResetAt):
		case s.writer == own:
			s.credit.tally = tally{s.credit.refunded + 1, s.credit.units - units}
			g.Write(w, -units, now)
		case w.began() >= s.credit.refunded:
			// Only its writer may change a credit, or two sides of a network partition could both use it up. So the units move to
			// a writer that is old enough to be offset by it.
			earlier := w.alias(s.writer)
			g.Write(w, -units, now)
			g.Write(earlier, units, now)
		}
	}
	return min(before-g.Sum(), most)
}
