package algo

import (
	"time"

	"github.com/tokenring/tokenring/bucket/internal/calendar"
	"github.com/tokenring/tokenring/bucket/internal/ledger"
)

// tokenBased has the methods that rates and quotas share. Both keep usage as a token count rather than as leases, and
// merge it through one counter for each owner.
type tokenBased struct{ kindDefaults }

// tombstoneLife keeps the record of a refund or reset for as long as a stale copy may take to refill from the deepest debt.
func (*tokenBased) tombstoneLife(l Limit, now calendar.Moment) time.Duration {
	if fill := l.FillTime(now.Clock); fill != Never && fill <= maxTombstoneLife/2 {
		return 2*fill + l.Options().MaxWait
	}
	return maxTombstoneLife
}

func (*tokenBased) expiresBy(l Limit, v Level, mono int64, now calendar.Moment) bool {
	return v.units < l.capacity() && (!l.Refills() || l.kind().fullAt(l, v, now) <= mono)
}

func (*tokenBased) completeLedger(b Cell, g ledger.Ledger, _ calendar.Moment) ledger.Ledger {
	g.Reach(b.Deficit(), b.Rule.Value().Writer, b.written())
	return g
}

func (*tokenBased) trimLedger(b Cell, g ledger.Ledger) (Cell, ledger.Ledger) {
	g.DropUnused(b.Rule.Value().Writer)
	return b, g
}

func (*tokenBased) merge(b *Cell, g ledger.Ledger, _ int64, _ calendar.Moment) {
	b.setLists(nil, nil)
	b.Level.units = b.Rule.Value().unitsAt(max(g.Sum(), 0))
}

// tokenScope returns which part of a rate or quota an operation has changed. Used is the deficit before the operation.
func (b *Cell) tokenScope(req *Request, used int64) Scope {
	switch {
	case req.Op.Restores(): // refunds and resets also change the ledger
		return AllChanged
	case req.Charge || b.Deficit() != used:
		return LevelChanged
	}
	return Unchanged
}

// predatesReset reports whether an operation that is delivered late was made before the bucket's last reset. It must
// then change nothing.
func (b *Cell) predatesReset(req *Request, now calendar.Moment) bool {
	if req.Age <= 0 {
		return false
	}
	_, reset, _ := b.ledgerHead()
	return reset != 0 && req.issuedAt(now) < reset
}
