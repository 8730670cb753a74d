package bucket

import (
	"slices"
	"time"
)

// tokenBased has the methods that kinds share whose level is all their state, as it is for rates and quotas. Their
// ledgers count units for each writer.
type tokenBased struct{ kindDefaults }

// memory allows for the deepest debt.
func (*tokenBased) memory(l Limit) time.Duration {
	if fill := l.FillTime(); fill != Never && fill <= longestMemory/2 {
		return 2*fill + l.Options().MaxWait
	}
	return longestMemory
}

func (*tokenBased) endsSoon(l Limit, v level, now moment) bool {
	return v.units < l.capacity() && (!l.Refills() || l.kind().fullAt(l, v, now) <= now.mono+int64(2*sweepRound))
}

func (*tokenBased) completeLedger(b entry, g ledger, _ moment) ledger {
	g.reach(b.deficit(), b.rule.Value().writer, b.written())
	return g
}

func (*tokenBased) trimLedger(b entry, g ledger) (entry, ledger) {
	own := b.rule.Value().writer
	g.shares = slices.DeleteFunc(g.shares, func(s share) bool { return s.spent.units == 0 && !s.refunded() && s.writer != own })
	return b, g
}

func (*tokenBased) merge(s *shard, i int, id bucketID, g ledger, _ int64, _ moment) {
	b := &s.entries[i]
	delete(s.held, id)
	b.level.units = b.rule.Value().unitsAt(max(g.sum(), 0))
}

func (*tokenBased) shareFork(st State, base *Base, now moment) State {
	st.Common = min(st.Deficit, base.deficit(bucketID{st.Name, st.Key}, st.Limit, now))
	return st
}

func (*tokenBased) mergeFork(s *shard, i int, st State, base *Base, age int, now moment) {
	b := &s.entries[i]
	l := b.rule.Value().Limit
	theirs, common := st.Deficit, st.Common
	if st.level(now).lacks(st.Limit, now) == 0 {
		theirs, common = 0, 0 // such as a quota whose period is over
	}
	a, c := l.capacity()-b.level.units, l.debt(theirs, st.Limit)
	b.level.units = l.unitsAt(max(a, c, a+c-base.join(b, l.debt(common, st.Limit), age, now)))
}

// noteTokens tells the replicas of an operation on the bucket at position i, which lacked used units before it. Put says
// that more than the level has changed.
func (s *shard) noteTokens(i int, t *Take, used int64, put bool, now moment) {
	if s.tracked == 0 {
		return
	}
	if put = put || t.Op().Restores(); put || t.Charge || s.entries[i].deficit() != used {
		s.note(i, now.mono, put)
	}
}

// overtaken reports whether an operation was owed before the last reset of the bucket, so that it changes nothing.
func (b *entry) overtaken(t *Take, now moment) bool {
	if t.Age <= 0 {
		return false
	}
	_, reset, _ := b.head()
	return reset != 0 && t.owedSince(now) < reset
}

// owedSince returns the Unix time of Age in nanoseconds. Time on the network makes it later, never earlier.
func (t *Take) owedSince(now moment) int64 { return now.clock.now() - int64(t.Age) }

// Asks reports whether the take can be denied for lack of tokens or slots: it consumes them, or is a dry run of that.
func (t *Take) Asks() bool { return t.DryCost > 0 || t.Op().Consumes() }

// Wanted returns the cost of the take, or that of its dry run.
func (t *Take) Wanted() int64 { return t.Cost + t.DryCost }

// waitsFor returns how many tokens the bucket needs for the next check like this one. After a charge that is one.
func (t *Take) waitsFor() int64 {
	if t.Charge {
		return 1
	}
	return t.Wanted()
}
