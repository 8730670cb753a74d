// Package ledger records who has used a bucket, so that its copies can be merged without counting anything twice.
//
// Several copies of a bucket can meet: from the sides of a network partition, from replicas and from disks. So a bucket is a
// state-based CRDT. Its [Ledger] has a counter for each [Writer], and [Ledger.Join] takes the later value of each counter.
// Usage is their sum. [Leases] merge as an observed-remove set. Most buckets have one writer, and store no ledger.
//
// Counters in each bucket were chosen over a record of sequence numbers in each partition. Such a record only says
// whether two copies have diverged; to add them up takes their common ancestor too, which would have to be replicated and
// stored. It also holds only for a whole partition, whereas transfers are cut short and buckets are evicted.
// docs/internals/merging.md has the rules.
package ledger

import (
	"cmp"
	"slices"
)

// MaxDeficit bounds the deficit of any bucket: its capacity minus its current level, in units.
const MaxDeficit = 1 << 62

// MaxShares bounds the number of per-writer counters (shares) in a ledger. A bucket gains one with each failover or
// full cluster restart after which it is used.
const MaxShares = 32

// A Ledger says how much of a bucket was used under each Writer (owner id). All of its times are Unix nanoseconds.
type Ledger struct {
	shares    []share // sorted by writer; only the first can be an aggregate of several writers
	ResetAt   int64   // time of the last reset, or 0
	KeepUntil int64   // keep the bucket until then, or an older copy could undo a refund or reset; quotas use their period

	Held, Released Leases // the current leases and the tombstones of a concurrency limit or a window
}

// A share is the usage counter of one writer.
type share struct {
	writer  Writer
	spent   tally // net usage; only the writer changes it, except for the refill and refunds of a rate
	cleared tally // the value of spent at the last reset, which no longer counts
	credit  credit
	last    int64 // time of the last write; for a rate, of the first one since the last reset
}

func (s *share) refunded() bool { return s.spent.refunded != 0 || s.credit.refunded != 0 }

// A tally is a net amount. It only grows between two refunds, so comparing the refund time and then the units shows
// which of two tallies of one writer is later.
type tally struct {
	refunded int64 // time of the last refund, or 0
	units    int64 // negative if the writer has refunded what others took
}

func (t tally) later(u tally) tally {
	if cmp.Or(cmp.Compare(t.refunded, u.refunded), cmp.Compare(t.units, u.units)) < 0 {
		return u
	}
	return t
}

// Add returns a+b, clamped to ±MaxDeficit. Both arguments must be within that range.
func Add(a, b int64) int64 {
	if a > 0 && b > MaxDeficit-a {
		return MaxDeficit
	}
	return max(a+b, -MaxDeficit)
}

// value returns how many units of a counter count as usage. A counter that was last written before the last reset counts
// as zero, even if the reset happened on a copy of the bucket that lacked this counter.
func (g *Ledger) value(s *share) int64 {
	if s.last <= g.ResetAt {
		return 0
	}
	return Add(s.spent.units, -s.cleared.units)
}

// Sum returns the total usage. It is negative if both sides of a network partition have refunded the same tokens.
func (g *Ledger) Sum() (units int64) {
	for i := range g.shares {
		units = Add(Add(units, g.value(&g.shares[i])), -g.redeemed(&g.shares[i]))
	}
	return units
}

func (g *Ledger) find(w Writer) (int, bool) {
	return slices.BinarySearchFunc(g.shares, w, func(s share, w Writer) int { return cmp.Compare(s.writer, w) })
}

// aggregateWriter returns the id of the counter into which the oldest writers' usage was summed, or 0 if there is none.
func (g *Ledger) aggregateWriter() Writer {
	if len(g.shares) > 0 && g.shares[0].writer.isAggregate() {
		return g.shares[0].writer
	}
	return 0
}

// shareOf returns the usage counter of a writer, and adds it if it is missing. A writer whose usage was summed into the
// aggregate counter gets that counter.
func (g *Ledger) shareOf(w Writer) *share {
	i, found := g.find(max(w, g.aggregateWriter()))
	if !found {
		g.shares = slices.Insert(g.shares, i, share{writer: w})
	}
	return &g.shares[i]
}

// Write adds units to a writer's usage counter; negative units are a refund. at is the time of the write, or 0 if unknown.
func (g *Ledger) Write(w Writer, units, at int64) {
	s := g.shareOf(w)
	if s.last <= g.ResetAt {
		s.cleared = s.spent
	}
	s.last = max(s.last, cmp.Or(at, w.began()), g.ResetAt+1)
	s.spent.units = Add(s.spent.units, units)
	if units < 0 {
		s.spent.refunded = max(at, s.spent.refunded+1)
	}
}

// Reach adjusts the usage counters so that they add up to deficit, the bucket's current usage. An increase is recorded
// for the writer w at the given time. A decrease is the refill of a rate, and comes off the oldest counter first. All
// copies of the bucket refill in that order, so a stale copy never has a larger counter that would win a merge.
func (g *Ledger) Reach(deficit int64, w Writer, at int64) {
	excess := Add(g.Sum(), -deficit)
	if excess < 0 && deficit > 0 {
		g.take(w, min(-excess, deficit), deficit, at)
	}
	for i := 0; i < len(g.shares) && excess > 0; i++ {
		refill := min(excess, max(g.value(&g.shares[i]), 0))
		g.shares[i].spent.units -= refill
		excess -= refill
	}
}

// Revoke records a refund to a rate that refills. It subtracts the units from the counter of w, and the rest from the
// other counters, newest first. It makes none negative: the bucket could then be full while other counters are above
// zero, and refill would stop lowering those.
func (g *Ledger) Revoke(w Writer, units, now int64) {
	from := func(s *share) {
		if part := min(units, g.value(s)); part > 0 {
			s.spent, units = tally{max(now, s.spent.refunded+1), s.spent.units - part}, units-part
		}
	}
	from(g.shareOf(w))
	for i := range slices.Backward(g.shares) {
		from(&g.shares[i])
	}
}

// Reset records that the bucket was reset, which cancels all usage so far.
func (g *Ledger) Reset(now int64) {
	g.ResetAt = max(now, g.ResetAt)
	for i := range g.shares {
		s := &g.shares[i]
		s.cleared, g.ResetAt = s.spent, max(g.ResetAt, s.last, s.credit.refunded)
	}
}

// Expire drops the record of a rate's refunds and resets.
func (g *Ledger) Expire() {
	for i := range g.shares {
		s := &g.shares[i]
		*s = share{writer: s.writer, spent: tally{units: max(g.value(s), 0)}, last: s.last}
	}
	g.ResetAt, g.KeepUntil = 0, 0
}

// fold sums the usage counters of all writers up to the id aggregate into one. It reports whether any of them was not
// already such a sum. If dated is true, the sum gets the time of their last refund, so that in a merge it wins against a
// larger value from before that refund.
func (g *Ledger) fold(aggregate Writer, dated bool) (hadSingleWriter bool) {
	n, folded := g.find(aggregate)
	if n == 0 || folded {
		return false
	}
	all := share{writer: aggregate}
	for i := range n {
		s := &g.shares[i]
		all.spent.units, all.last = Add(Add(all.spent.units, g.value(s)), -g.redeemed(s)), max(all.last, s.last)
		if dated {
			all.spent.refunded = max(all.spent.refunded, s.spent.refunded, s.credit.refunded)
		}
		hadSingleWriter = hadSingleWriter || !s.writer.isAggregate()
	}
	g.shares = slices.Replace(g.shares, 0, n, all)
	return hadSingleWriter
}

// Compact sums the usage counters of the writers that began before w into one. Spare is how many of the newest stay
// separate. The sum gets now as its refund time, since the later refund wins a merge against older copies of those
// counters. Compact reports whether it has shortened the ledger.
func (g *Ledger) Compact(w Writer, spare int, now int64) bool {
	n, _ := g.find(w &^ TagMask)
	n -= spare
	if n < 2 {
		return false
	}
	g.fold(g.shares[n-1].writer|TagMask, true)
	g.shares[0].spent.refunded = max(now, g.shares[0].spent.refunded+1)
	return true
}

// Extract moves the usage counters of the writers that began in the interval [from, to) into a new ledger.
func (g *Ledger) Extract(from, to int64) (part Ledger) {
	i, _ := g.find(Writer(from))
	j, _ := g.find(Writer(to))
	part = Ledger{shares: slices.Clone(g.shares[i:j]), ResetAt: g.ResetAt, KeepUntil: g.KeepUntil}
	g.shares = slices.Delete(g.shares, i, j)
	return part
}

// IsEmpty reports whether the ledger has no usage counter.
func (g *Ledger) IsEmpty() bool { return len(g.shares) == 0 }

// Bound keeps the number of usage counters within MaxShares, by summing the oldest into one.
func (g *Ledger) Bound() {
	if over := len(g.shares) - MaxShares; over > 0 {
		g.fold(g.shares[over].writer|TagMask, true)
	}
}

// datedAt reports whether the ledger has a sum of old counters under exactly this id, and that sum has a refund time.
func (g *Ledger) datedAt(aggregate Writer) bool {
	return aggregate != 0 && g.aggregateWriter() == aggregate && g.shares[0].refunded()
}

// Join merges another ledger of the same limit into g, and may modify the counters of other. exact is false if one side
// has summed up counters that the other still has separately, so that their overlap is unknown. The total with the later
// refund then counts, or else the larger one.
func (g *Ledger) Join(other Ledger) (exact bool) {
	g.ResetAt, g.KeepUntil = max(g.ResetAt, other.ResetAt), max(g.KeepUntil, other.KeepUntil)
	other.ResetAt = g.ResetAt
	g.joinLeases(&other)
	aggregate := max(g.aggregateWriter(), other.aggregateWriter())
	// dated says that refund times decide between the two sums. Usage from an older release has none, so the larger sum wins.
	dated := g.datedAt(aggregate) || other.datedAt(aggregate)
	mine, theirs := g.fold(aggregate, dated), other.fold(aggregate, dated)
	for _, o := range other.shares {
		s := g.shareOf(o.writer)
		if s.last == 0 {
			*s = o
		}
		if s.credit.later(o.credit.tally) != s.credit.tally {
			s.credit = o.credit
		}
		// An owner may have kept counting after another node summed up its counter. The sum that is both later and larger wins.
		laterIsLarger := cmp.Compare(o.last, s.last)*cmp.Compare(o.spent.units, s.spent.units) > 0
		if o.writer.isAggregate() && laterIsLarger {
			o.spent = tally{max(o.spent.refunded, s.spent.refunded), max(o.spent.units, s.spent.units)}
		}
		s.spent = s.spent.later(o.spent)
		s.cleared = s.cleared.later(o.cleared)
		s.last = max(s.last, o.last)
	}
	return !mine && !theirs
}

// Scale converts all amounts to other units, and drops excess refunds (credits). convert is never called with a negative amount.
func (g *Ledger) Scale(convert func(units int64) int64) {
	for i := range g.shares {
		g.shares[i].credit = credit{}
		for _, t := range [...]*tally{&g.shares[i].spent, &g.shares[i].cleared} {
			t.units = convert(max(t.units, 0)) - convert(max(-t.units, 0))
		}
	}
}

// OnlyTakesOf reports whether the ledger has no other writer than w, no refund and no reset.
func (g *Ledger) OnlyTakesOf(w Writer) bool {
	return g.ResetAt == 0 && !slices.ContainsFunc(g.shares, func(s share) bool { return s.writer != w || s.refunded() })
}

// Include adds an empty usage counter for w if it has none, unless the ledger already has MaxShares counters.
func (g *Ledger) Include(w Writer) {
	if len(g.shares) < MaxShares {
		g.shareOf(w)
	}
}

// DropUnused drops the usage counters that record nothing, but keeps that of the writer except.
func (g *Ledger) DropUnused(except Writer) {
	g.shares = slices.DeleteFunc(g.shares, func(s share) bool { return s.spent.units == 0 && !s.refunded() && s.writer != except })
}

// DropBefore drops the usage counters that were last written before the time t.
func (g *Ledger) DropBefore(t int64) {
	g.shares = slices.DeleteFunc(g.shares, func(s share) bool { return s.last < t })
}

// LastWrite returns the time of a writer's last write, or 0.
func (g *Ledger) LastWrite(w Writer) int64 {
	if i, found := g.find(w); found {
		return g.shares[i].last
	}
	return 0
}

// Latest returns the time of the last write of any writer, or 0.
func (g *Ledger) Latest() (t int64) {
	for i := range g.shares {
		t = max(t, g.shares[i].last)
	}
	return t
}

// SetLastWrite sets the time of a writer's last write, and adds its usage counter if that is missing.
func (g *Ledger) SetLastWrite(w Writer, t int64) { g.shareOf(w).last = t }
