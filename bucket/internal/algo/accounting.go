package algo

import (
	"time"
	"unique"

	"github.com/tokenring/tokenring/bucket/internal/calendar"
	"github.com/tokenring/tokenring/bucket/internal/ledger"
)

// This file keeps a bucket's ledger consistent with its token count (its level). The ledger has a usage counter for each
// writer (a sequence of owners), so that two versions of a bucket can be merged: see docs/internals/merging.md.

// maxTombstoneLife is the longest time for which a rate remembers a refund or reset, even if it never refills.
const maxTombstoneLife = 31 * 24 * time.Hour

func (b *Cell) hasLedger() bool { return b.ext != nil && b.ext.ledger != "" }

// ledgerHead returns the number of usage counters in the ledger, the time of the last reset, and when its tombstones expire.
func (b *Cell) ledgerHead() (shares, reset, keep int64) {
	if !b.hasLedger() {
		return 0, 0, 0
	}
	return b.ext.ledger.Head()
}

// clearLedger discards the bucket's usage counters for merges, as when a new quota period begins.
func (b *Cell) clearLedger() {
	if b.ext != nil {
		b.ext.ledger, b.ext.written = "", 0
		b.setLists(b.held(), nil)
	}
}

// ledger returns the per-owner usage counters of a bucket that has just been refilled, without its leases. Ordinary
// takes update only the token count, so it adds their usage to the stored counters.
func (b *Cell) ledger(now calendar.Moment) (g ledger.Ledger) {
	if b.hasLedger() {
		g, _ = b.ext.ledger.Decode() // cannot fail: setLedger has encoded it
	}
	return b.kind().completeLedger(*b, g, now)
}

// setLedger stores the bucket's per-owner usage counters, without the leases in g. It stores nothing if g has only takes
// by the current owner, since the token count already records those.
func (b *Cell) setLedger(g ledger.Ledger) {
	r := b.Rule.Value()
	g.Held, g.Released = nil, nil
	*b, g = r.kind().trimLedger(*b, g)
	g.Bound()
	if !g.OnlyTakesOf(r.Writer) {
		if r.n > 0 {
			g.Include(r.Writer) // list the current owner even without usage, so that sharesRefill counts it
		}
		b.ensureExt().ledger = g.Encode()
	} else if b.ext != nil {
		b.ext.ledger = ""
	}
}

// sharesRefill reports whether the bucket is a rate limit with usage counters of several owners. Refill lowers the
// oldest counter while takes raise the current one, and the token count shows only the sum. So the counters must be
// stored again after each change.
func (b *Cell) sharesRefill() bool {
	if b.Rule.Value().n == 0 {
		return false
	}
	shares, _, _ := b.ledgerHead()
	return shares > 1
}

// switchWriter makes the bucket count further usage under the owner id w. The usage so far stays under the previous id.
// The bucket must have just been refilled.
func (b *Cell) switchWriter(w ledger.Writer, now calendar.Moment) {
	if b.Rule.Value().Writer != w {
		g := b.ledger(now)
		b.SetWriter(w)
		b.setLedger(g)
	}
}

// record calls apply to change a bucket that has just been refilled. It also updates the ledger (the per-owner usage
// counters for merges) if the token count cannot describe the change, as for a refund or a reset.
func (b *Cell) record(op Op, now calendar.Moment, apply func()) {
	r, before := b.Rule.Value(), b.Deficit()
	if r.Writer == 0 || !op.Restores() && !b.sharesRefill() {
		apply()
		return
	}
	g := b.ledger(now)
	apply()
	switch wall := now.Clock.UnixNano(); {
	case op == OpReset:
		g.Reset(wall)
		g.KeepUntil = max(g.KeepUntil, wall+int64(r.kind().tombstoneLife(r.Limit, now)))
	case op == OpRefund && b.Deficit() < before:
		if r.n > 0 {
			g.Revoke(r.Writer, before-b.Deficit(), wall)
		} else {
			g.Refund(r.Writer, before-b.Deficit(), b.Deficit(), wall)
		}
		g.KeepUntil = max(g.KeepUntil, wall+int64(r.kind().tombstoneLife(r.Limit, now)))
	default:
		g.Reach(b.Deficit(), r.Writer, 0)
	}
	b.setLedger(g)
}

// HasTombstone reports whether the bucket still records a refund, a reset or a release that a merge with an older
// version could otherwise undo.
func (b *Cell) HasTombstone(now calendar.Moment) bool {
	released := b.released()
	if !b.hasLedger() && released == nil {
		return false
	}
	if k, ok := b.kind().kind.(periodicKind); ok {
		return !k.ended(b.Rule.Value().Limit, b.Level, now)
	}
	_, _, keep := b.ledgerHead()
	if len(released) > 0 {
		keep = max(keep, released[len(released)-1].Until)
	}
	return now.Clock.Steady() < keep
}

// SetWriter sets the owner id under which the bucket counts usage. Usage that is in no stored counter yet then counts as w's.
func (b *Cell) SetWriter(w ledger.Writer) {
	r := b.Rule.Value()
	r.Writer = w
	b.Rule = unique.Make(r)
}

// exportLedger encodes the bucket's per-owner usage counters together with its leases, for another node to merge.
func (b *Cell) exportLedger() ledger.Text {
	held := b.held()
	if b.ext == nil || b.Rule.Value().Writer == 0 {
		return ""
	}
	if len(held) == 0 && b.released() == nil {
		return b.ext.ledger
	}
	g, _ := b.ext.ledger.Decode() // cannot fail: setLedger has encoded it
	g.Held, g.Released = held, b.released()
	return g.Encode()
}

// convertLedger converts the usage counters in g to another limit, which may divide a token into a different number of units.
func convertLedger(g *ledger.Ledger, from, to Limit) {
	if !from.sameUnits(to) {
		*g = ledger.Ledger{}
	} else if from.d != to.d {
		g.Scale(func(units int64) int64 { return to.scale(units, from) })
	}
}
