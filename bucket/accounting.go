package bucket

import (
	"time"
	"unique"
)

// This file keeps the ledger of a cell in step with its level.

// longestMemory is how long a rate remembers a refund or reset at most, also one that never refills.
const longestMemory = 31 * 24 * time.Hour

func (b *cell) hasLedger() bool { return b.more != nil && b.more.ledger != "" }

func (b *cell) head() (shares, reset, keep int64) {
	if !b.hasLedger() {
		return 0, 0, 0
	}
	return b.more.ledger.head()
}

// clearLedger begins a new ledger, as for a new period.
func (b *cell) clearLedger() {
	if b.more != nil {
		b.more.ledger, b.more.written = "", 0
		b.setLists(b.held(), nil)
	}
}

// ledger returns the ledger of a bucket that has just been refilled, without its leases.
func (b *cell) ledger(now moment) (g ledger) {
	if b.hasLedger() {
		g, _ = b.more.ledger.decode() // setLedger has written it
	}
	return b.kind().completeLedger(*b, g, now)
}

// setLedger stores a ledger without its leases, unless the bucket implies all of it.
func (b *cell) setLedger(g ledger) {
	r := b.rule.Value()
	g.held, g.released = nil, nil
	*b, g = r.kind().trimLedger(*b, g)
	g.bound()
	if !g.OnlyTakesOf(r.writer) {
		if r.n > 0 {
			g.Include(r.writer) // see sharesRefill
		}
		b.annex().ledger = g.encode()
	} else if b.more != nil {
		b.more.ledger = ""
	}
}

// sharesRefill reports whether the bucket is a rate that refills the shares of other writers. Its level alone cannot
// tell that from takes, so its ledger is rewritten with each change.
func (b *cell) sharesRefill() bool {
	if b.rule.Value().n == 0 {
		return false
	}
	shares, _, _ := b.head()
	return shares > 1
}

// sign makes w the writer of a bucket that has just been refilled.
func (b *cell) sign(w Writer, now moment) {
	if b.rule.Value().writer != w {
		g := b.ledger(now)
		b.setWriter(w)
		b.setLedger(g)
	}
}

// record runs a change of a bucket that has just been refilled, and enters it into the ledger.
func (b *cell) record(op Op, now moment, apply func()) {
	r, before := b.rule.Value(), b.deficit()
	if r.writer == 0 || !op.Restores() && !b.sharesRefill() {
		apply()
		return
	}
	g := b.ledger(now)
	apply()
	switch wall := now.clock.now(); {
	case op == OpReset:
		g.clear(wall)
		g.keep = max(g.keep, wall+int64(r.kind().tombstoneLife(r.Limit, now)))
	case op == OpRefund && b.deficit() < before:
		if r.n > 0 {
			g.revoke(r.writer, before-b.deficit(), wall)
		} else {
			g.write(r.writer, b.deficit()-before, wall)
		}
		g.keep = max(g.keep, wall+int64(r.kind().tombstoneLife(r.Limit, now)))
	default:
		g.reach(b.deficit(), r.writer, 0)
	}
	b.setLedger(g)
}

// guards reports whether the bucket keeps an older copy from undoing a refund, a reset or a release.
func (b *cell) guards(now moment) bool {
	released := b.released()
	if !b.hasLedger() && released == nil {
		return false
	}
	if k, ok := b.kind().kind.(periodicKind); ok {
		return !k.ended(b.rule.Value().Limit, b.level, now)
	}
	_, _, keep := b.head()
	if len(released) > 0 {
		keep = max(keep, released[len(released)-1].until)
	}
	return now.clock.steady() < keep
}

func (b *cell) setWriter(w Writer) {
	r := b.rule.Value()
	r.writer = w
	b.rule = unique.Make(r)
}

// exportLedger returns the ledger of the bucket with its leases.
func (b *cell) exportLedger() Ledger {
	held := b.held()
	if b.more == nil || b.rule.Value().writer == 0 {
		return ""
	}
	if len(held) == 0 && b.released() == nil {
		return b.more.ledger
	}
	g, _ := b.more.ledger.decode() // setLedger has written it
	g.held, g.released = held, b.released()
	return g.encode()
}

// convertLedger expresses a ledger in the units of another limit.
func convertLedger(g *ledger, from, to Limit) {
	if !from.sameUnits(to) {
		*g = ledger{}
	} else if from.d != to.d {
		g.Scale(func(units int64) int64 { return to.scale(units, from) })
	}
}
