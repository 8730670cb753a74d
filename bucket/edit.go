package bucket

import (
	"slices"
	"time"
	"unique"
)

// follows reports whether the bucket takes over the limit of a check in place of its own, which is l.
func (b *cell) follows(req *request, l Limit, now moment) bool {
	v := b.rule.Value().version
	planned := req.Planned && (req.Version == v || req.Limit.sameParams(l))
	return req.Version > v || req.Limit != l && (req.Own && req.Version == v || req.Replace || planned || b.isTombstone(now))
}

// isTombstone reports whether the bucket is kept only for merges, so that checks should find it like a new one.
func (b *cell) isTombstone(now moment) bool {
	if b.deficit() != 0 || !b.hasLedger() && b.released() == nil && b.lock() == (Lock{}) {
		return false
	}
	needed, _ := b.retains(now)
	return !needed && !b.locked(now)
}

// switchLimit gives the bucket the limit of a request, and refreshes it. It keeps its leases if the new limit counts the
// same. Turned says that it has another period.
func (b *cell) switchLimit(req *request, now moment) (turned bool) {
	if b.held() != nil {
		b.setLists(b.leasesUnder(req, now), b.released())
	}
	end := b.periodEnd()
	b.adopt(req, now)
	return req.Limit.kind().refresh(b, now) || b.periodEnd() != end
}

// adopt is switchLimit without the leases.
func (b *cell) adopt(req *request, now moment) {
	if b.yields(req, now) {
		b.refill(now) // like a bucket that the sweep has dropped, it has no usage to carry over
	}
	r, c := b.rule.Value(), b.convert(req, now)
	if k, ok := r.kind().kind.(historyKind); ok && r.kind() == req.Limit.kind() {
		c = k.inherit(*b, c, *req, now)
	}
	if b.level = c.before; c.ended {
		b.clearLedger()
	}
	var g ledger
	if b.hasLedger() {
		g = b.ledger(now)
		convertLedger(&g, r.Limit, c.limit)
	}
	if b.level = c.after; c.fresh {
		b.clearLedger()
	}
	r.Limit, r.version = c.limit, req.Version
	b.rule = unique.Make(r)
	if b.setHistory(c.history); b.hasLedger() {
		b.setLedger(g)
	}
	b.refill(now)
}

// A conversion is what an edit does to a bucket.
type conversion struct {
	before, after level // at the time of the edit, under the old limit and under the new one
	ended         bool  // a period of the old limit had ended by then
	fresh         bool  // no usage is carried over
	limit         Limit // that the bucket gets
	history       History
}

// convert works out the level under the limit of a take, as if the bucket had got it at the time of the edit. What was
// used stays used, unless it is outlived or the new limit counts something else. It changes nothing in the bucket.
func (b *cell) convert(req *request, now moment) (c conversion) {
	from, l, written := b.rule.Value().Limit, req.Limit, b.written()
	edit := req.editedAt(now, written)
	c.limit = l
	if req.Planned && edit.mono < b.level.at {
		edit = now // the bucket has seen that edit, so this is a change of plan
	}
	k, periodic := l.kind().kind.(periodicKind)
	c.before = b.level
	if !periodic || !k.continues(*req, from, b.level, now) {
		if c.before, c.ended = from.kind().refill(from, b.level, edit); c.ended {
			written = 0
		}
	}
	switch used := from.capacity() - c.before.units; {
	case l == from:
		c.after = c.before
	case !l.sameUnits(from) || periodic && k.outlived(l, from, max(req.Since, written), now):
		c.after, c.fresh = full(l, now), true
	case l.sameParams(from):
		c.after = level{l.capacity() - l.convert(used, from), c.before.at}
	default:
		c.after = l.kind().newLevel(l, l.convert(used, from), edit)
	}
	return c
}

// Prolong gives the bucket the limit of a request, if its usage may count for longer under that.
func (b *cell) Prolong(req *request, now moment) change {
	from := b.rule.Value().Limit
	if k, ok := req.Limit.kind().kind.(prolongingKind); !ok || !k.prolongs(req.Limit, from) || !b.follows(req, from, now) {
		return change{}
	}
	b.switchLimit(req, now)
	return change{Scope: allChanged}
}

// Under returns a read-only view of the bucket with the periods that it would have after a request.
func (b *cell) Under(req *request, now moment) cell {
	if l := b.rule.Value().Limit; !req.Limit.sameParams(l) && b.follows(req, l, now) {
		return b.afterEdit(req, now)
	}
	return *b
}

// sinceRounding is how much later than Take.Since an edit may have happened.
const sinceRounding = int64(time.Second)

// dated reports whether the time of the edit is known, and does not come from a clock that is ahead.
func (req *request) dated(now moment) bool {
	return req.Since != 0 && req.Since <= now.clock.now()+sinceRounding
}

// editedAt returns the moment of the edit, or that of a bucket's last write if it is later, or now if it is not known.
func (req *request) editedAt(now moment, written int64) moment {
	if req.dated(now) {
		now.mono -= max(0, now.clock.now()-max(req.Since+sinceRounding, written))
	}
	return now
}

// preview answers a peek with a newer limit and leaves the bucket as it is, unless the kind declines.
func (b *cell) preview(req *request, now moment, o *response) (ok bool) {
	if *o, ok = req.Limit.kind().preview(b, *req, now); ok {
		b.lock().answer(req.Limit, req, now, &o.Decision)
	}
	return ok
}

// leasesUnder returns a copy of the leases that the bucket would have after adopting the limit of a take.
func (b *cell) leasesUnder(req *request, now moment) leases {
	l, from := req.Limit, b.rule.Value().Limit
	if !l.sameUnits(from) {
		return nil
	}
	held := slices.Clone(b.held()).after(req.editedAt(now, b.written()).mono)
	if k, ok := l.kind().kind.(retimingKind); ok {
		k.retime(held, from, l)
	}
	return held.after(now.mono)
}

// afterEdit returns a copy of the bucket that has adopted the limit of a take.
func (b *cell) afterEdit(req *request, now moment) cell {
	edited := b.Clone()
	edited.adopt(req, now)
	return edited
}
