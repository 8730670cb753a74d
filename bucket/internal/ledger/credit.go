package ledger

import (
	"slices"
	"time"
)

// A credit is the part of a quota refund that exceeded the bucket's known usage. The tokens may have been taken under
// another writer whose copy has not been merged yet, or their charge may still be on its way from another node. The
// credit cancels such usage when it arrives, and no other usage.
type credit struct {
	tally
	seen int64 // the other writers' usage that was already known, which the credit does not cancel
}

// others returns the usage of the other writers that already existed when the given share got its credit.
func (g *Ledger) others(of *share) (units int64) {
	for i := range g.shares {
		if s := &g.shares[i]; s != of && s.writer.began() < of.credit.refunded {
			units = Add(units, g.value(s))
		}
	}
	return units
}

// redeemed returns how much of the other writers' usage the credit of a share cancels.
func (g *Ledger) redeemed(s *share) int64 {
	if s.credit.refunded <= g.ResetAt {
		return 0
	}
	return max(min(Add(g.others(s), -s.credit.seen), s.credit.units), 0)
}

// AddCredit records, for the writer w, the part of a refund that exceeded the bucket's usage.
func (g *Ledger) AddCredit(w Writer, units, now int64) {
	g.Write(w, 0, now)
	s := g.shareOf(w)
	g.addCredit(s, units, s.last)
}

func (g *Ledger) addCredit(s *share, units, at int64) {
	if s.credit.refunded <= g.ResetAt {
		s.credit = credit{}
	}
	redeemed := g.redeemed(s)
	s.credit.tally = tally{max(at, s.credit.refunded+1), Add(s.credit.units, units)}
	s.credit.seen = Add(g.others(s), -redeemed)
}

// lastCredit returns the time of the latest credit, or 0.
func (g *Ledger) lastCredit() (at int64) {
	for i := range g.shares {
		at = max(at, g.shares[i].credit.refunded)
	}
	return at
}

// hasUnusedCredit reports whether a credit from before the given time could still cancel usage.
func (g *Ledger) hasUnusedCredit(before int64) bool {
	for i := range g.shares {
		s := &g.shares[i]
		isInRange := s.credit.refunded > g.ResetAt && s.credit.refunded < before
		if isInRange && g.redeemed(s) < s.credit.units {
			return true
		}
	}
	return false
}

// maxCreditShift is how much later an unused credit may be dated when it passes to another writer. Without a bound, an
// old refund of tokens that were never taken would pay for the owed usage of a later failure.
const maxCreditShift = int64(time.Minute)

// take records that w has taken units, which have brought the bucket's usage to deficit. Unused credits (refunds that
// await their usage) must not cancel this take, so the share of w is raised to offset them. Their usage may still
// arrive, so w gets the same amount as its own credit, which cancels only other writers' usage.
func (g *Ledger) take(w Writer, units, deficit, at int64) {
	credited := g.lastCredit()
	keepsCredit := credited > g.ResetAt && !g.hasUnusedCredit(credited-maxCreditShift)
	g.Write(w, units, at)
	s := g.shareOf(w)
	spent := s.spent.units
	g.raise(w, deficit)
	if surplus := Add(s.spent.units, -spent); surplus > 0 && keepsCredit {
		g.addCredit(s, surplus, credited)
	}
}

// raise increases the share of w until Sum reaches deficit. After a merge, an unused credit could otherwise cancel new
// takes. Credits make Sum non-linear, so raise finds the amount by binary search.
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

// Refund lowers the share of w by units, so that Sum equals deficit, the bucket's usage after the refund. If a credit
// already cancels those units, lowering them would only free that credit. The refund then goes to an alias of w that is
// too new for any credit.
func (g *Ledger) Refund(w Writer, units, deficit, now int64) {
	g.Write(w, -units, now)
	if g.Sum() <= deficit {
		return
	}
	g.Write(w, units, now)
	g.Write(w.Since(g.lastCredit()), -units, now)
}

// Redeem applies unused credits to a late charge that w has just written, because its refund has arrived first. It
// uses only credits recorded after the given time, and returns the units refunded, which do not exceed most.
func (g *Ledger) Redeem(w Writer, most, after, now int64) int64 {
	if most <= 0 { // for example, when a refund is retried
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
			// Only its own writer may change a credit, or both sides of a network partition could use it up. So move
			// the units to an alias of w that is old enough for the credit to cancel them.
			earlier := w.alias(s.writer)
			g.Write(w, -units, now)
			g.Write(earlier, units, now)
		}
	}
	return min(before-g.Sum(), most)
}
