package bucket

import (
	"slices"
	"time"
)

// longestMemory is how long a rate remembers a refund or reset at most, also one that never refills.
const longestMemory = 31 * 24 * time.Hour

// An annex has what does not fit into an entry. A rate with a short key and one writer needs none.
type annex struct {
	key string // if it is longer than shortKey; it never changes, so journals read it without the lock
	// The ledger is rewritten only when it has to be. What the level lacks beyond it was taken by the writer in the
	// bucket's rule, so a take changes neither it nor the copy of it at a replica. It has no leases here.
	ledger  Ledger
	written int64 // Unix nanoseconds of the last take of a quota, or the writer's last stamp of a lease
	rare    *rare
}

// rare has the fields that few annexes need.
type rare struct {
	released leases // of a concurrency limit or a window; they run on Unix time
	history  History
	lock     *Lock // it is replaced, never changed; a pointer keeps the struct within 48 bytes
}

func (b *entry) rare() rare {
	if b.more == nil || b.more.rare == nil {
		return rare{}
	}
	return *b.more.rare
}

func (b *entry) setRare(r rare) {
	switch {
	case r.released == nil && r.history == "" && r.lock == nil:
		if b.more != nil {
			b.more.rare = nil
		}
	case b.annex().rare == nil:
		b.more.rare = new(r)
	default:
		*b.more.rare = r
	}
}

func (b *entry) annex() *annex {
	if b.more == nil {
		b.more = new(annex)
	}
	return b.more
}

func (b *entry) hasLedger() bool { return b.more != nil && b.more.ledger != "" }

func (b *entry) written() int64 {
	if b.more == nil {
		return 0
	}
	return b.more.written
}

func (b *entry) head() (shares, reset, keep int64) {
	if !b.hasLedger() {
		return 0, 0, 0
	}
	return b.more.ledger.head()
}

// deficit returns the units that the bucket lacked at its last refill.
func (b *entry) deficit() int64 { return b.rule.Value().capacity() - b.level.units }

// detached returns a copy of the bucket that shares no mutable memory with it.
func (b entry) detached() entry {
	if b.more != nil {
		r := b.rare()
		b.more, r.released = new(*b.more), slices.Clone(r.released)
		b.more.rare = nil
		b.setRare(r)
	}
	return b
}

// clearLedger begins a new ledger, as for a new period.
func (b *entry) clearLedger() {
	if b.more == nil {
		return
	}
	r := b.rare()
	b.more.ledger, b.more.written, r.released = "", 0, nil
	b.setRare(r)
}

// ledger returns the ledger of a bucket that has just been refilled, without its leases.
func (b *entry) ledger(now moment) (g ledger) {
	if b.hasLedger() {
		g, _ = b.more.ledger.decode() // setLedger has written it
	}
	return b.kind().completeLedger(*b, g, now)
}

// setLedger stores a ledger without its leases, unless the bucket implies all of it.
func (b *entry) setLedger(g ledger) {
	r := b.rule.Value()
	g.held, g.released = nil, nil
	*b, g = r.kind().trimLedger(*b, g)
	g.bound()
	if g.reset != 0 || slices.ContainsFunc(g.shares, func(s share) bool { return s.writer != r.writer || s.refunded() }) {
		if r.n > 0 && len(g.shares) < maxShares {
			g.of(r.writer) // see sharesRefill
		}
		b.annex().ledger = g.encode()
	} else if b.more != nil {
		b.more.ledger = ""
	}
}

// sharesRefill reports whether the bucket is a rate that refills the shares of other writers. Its level alone cannot
// tell that from takes, so its ledger is rewritten with each change.
func (b *entry) sharesRefill() bool {
	if b.rule.Value().n == 0 {
		return false
	}
	shares, _, _ := b.head()
	return shares > 1
}

// sign makes w the writer of a bucket that has just been refilled.
func (b *entry) sign(w Writer, now moment) {
	if b.rule.Value().writer != w {
		g := b.ledger(now)
		b.setWriter(w)
		b.setLedger(g)
	}
}

// record runs a change of a bucket that has just been refilled, and enters it into the ledger.
func (b *entry) record(op Op, now moment, change func()) {
	r, before := b.rule.Value(), b.deficit()
	if r.writer == 0 || !op.Restores() && !b.sharesRefill() {
		change()
		return
	}
	g := b.ledger(now)
	change()
	switch wall := now.clock.now(); {
	case op == OpReset:
		g.clear(wall)
		g.keep = max(g.keep, wall+int64(r.kind().memory(r.Limit)))
	case op == OpRefund && b.deficit() < before:
		if r.n > 0 {
			g.revoke(r.writer, before-b.deficit(), wall)
		} else {
			g.write(r.writer, b.deficit()-before, wall)
		}
		g.keep = max(g.keep, wall+int64(r.kind().memory(r.Limit)))
	default:
		g.reach(b.deficit(), r.writer, 0)
	}
	b.setLedger(g)
}

// remembers reports whether the bucket is needed even if it is full: for its History or its Lock, or as a tombstone.
func (b *entry) remembers(now moment) bool {
	needed, _ := b.retains(now)
	return needed || b.guards(now) || b.lock().current(now) != Lock{}
}

// guards reports whether the bucket keeps an older copy from undoing a refund, a reset or a release.
func (b *entry) guards(now moment) bool {
	return (b.hasLedger() || b.released() != nil) && b.kind().remembers(*b, now)
}
