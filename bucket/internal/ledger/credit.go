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

// others returns the usage that the credit (excess refund) of a counter could cancel: that of the other writers that
// began before the refund.
func (g *Ledger) others(of *share) (units int64) {
	for i := range g.shares {
		if s := &g.shares[i]; s != of && s.writer.began() < of.credit.refunded {
			units = Add(units, g.value(s))
		}
	}
	return units
}

// redeemed returns how much of the other writers' usage is cancelled by the credit (excess refund) of the counter s.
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

// lastCredit returns the time of the latest refund that exceeded the bucket's usage, or 0.
func (g *Ledger) lastCredit() (at int64) {
	for i := range g.shares {
		at = max(at, g.shares[i].credit.refunded)
	}
	return at
}

// hasUnusedCredit reports whether an excess refund from before the given time could still cancel usage that arrives later.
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

// An unused credit (excess refund) that passes to another writer gets the timestamp of the latest credit. maxCreditShift bounds
// how far that may move it. Otherwise an old refund of tokens that were never taken would cancel usage from a later outage.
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

// raise increases the counter of w until Sum reaches deficit. After a merge, an unused credit (excess refund) could
// otherwise cancel new takes. Credits make Sum non-linear, so raise finds the amount by binary search.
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

// Refund lowers the counter of w by units, so that Sum equals deficit, the bucket's usage after the refund. If an
// earlier excess refund (a credit) already cancels those units, lowering them would not lower Sum. The refund is then
// recorded under a second id of w that starts after all credits, so that none applies to it.
func (g *Ledger) Refund(w Writer, units, deficit, now int64) {
	g.Write(w, -units, now)
	if g.Sum() <= deficit {
		return
	}
	g.Write(w, units, now)
	g.Write(w.Since(g.lastCredit()), -units, now)
}

// Redeem cancels a late charge that w has just recorded, using credits: refunds that arrived before their charges. It
// uses only credits recorded after the given time, and returns the units cancelled, which do not exceed most.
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
			// This credit is another writer's. Changing it here would let both sides of a network partition use it up. A credit
			// cancels usage of writers that began before it, so move the charge to a second id of w that is that old.
			earlier := w.alias(s.writer)
			g.Write(w, -units, now)
			g.Write(earlier, units, now)
		}
	}
	return min(before-g.Sum(), most)
}
