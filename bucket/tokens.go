package bucket

import "time"

// tokenBased has the methods that kinds share whose level is all their state, as it is for rates and quotas. Their
// ledgers count units for each writer.
type tokenBased struct{ kindDefaults }

// tombstoneLife allows for the deepest debt.
func (*tokenBased) tombstoneLife(l Limit, now moment) time.Duration {
	if fill := l.kind().fillTime(l, now.clock); fill != Never && fill <= longestMemory/2 {
		return 2*fill + l.Options().MaxWait
	}
	return longestMemory
}

func (*tokenBased) expiresBy(l Limit, v level, mono int64, now moment) bool {
	return v.units < l.capacity() && (!l.Refills() || l.kind().fullAt(l, v, now) <= mono)
}

func (*tokenBased) completeLedger(b cell, g ledger, _ moment) ledger {
	g.reach(b.deficit(), b.rule.Value().writer, b.written())
	return g
}

func (*tokenBased) trimLedger(b cell, g ledger) (cell, ledger) {
	g.DropUnused(b.rule.Value().writer)
	return b, g
}

func (*tokenBased) merge(b *cell, g ledger, _ int64, _ moment) {
	b.setLists(nil, nil)
	b.level.units = b.rule.Value().unitsAt(max(g.sum(), 0))
}

// tokenScope returns what an operation has changed in a bucket that lacked so many units before it.
func (b *cell) tokenScope(req *request, used int64) scope {
	switch {
	case req.Op.Restores(): // which the ledger records
		return allChanged
	case req.Charge || b.deficit() != used:
		return levelChanged
	}
	return unchanged
}

// overtaken reports whether an operation was owed before the last reset of the bucket, so that it changes nothing.
func (b *cell) overtaken(req *request, now moment) bool {
	if req.Age <= 0 {
		return false
	}
	_, reset, _ := b.head()
	return reset != 0 && req.owedSince(now) < reset
}
