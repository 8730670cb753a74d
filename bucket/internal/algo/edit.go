package algo

import (
	"slices"
	"time"
	"unique"

	"github.com/tokenring/tokenring/bucket/internal/calendar"
	"github.com/tokenring/tokenring/bucket/internal/ledger"
)

// adoptsLimit reports whether the bucket should replace its own limit l with the limit of the request.
func (b *Cell) adoptsLimit(req *Request, l Limit, now calendar.Moment) bool {
	version := b.Rule.Value().Version
	if req.Version > version {
		return true
	}
	if req.Limit == l {
		return false
	}
	sameVersion := req.Version == version
	ownerPrevails := req.Own && sameVersion // if two nodes' limits files differ, the owner's file wins
	planChanged := req.Planned && (sameVersion || req.Limit.sameParams(l))
	return ownerPrevails || req.Replace || planChanged || b.isTombstone(now)
}

// isTombstone reports whether the bucket is full and is kept only for merges. Checks should then treat it like a new
// bucket.
func (b *Cell) isTombstone(now calendar.Moment) bool {
	if b.Deficit() != 0 {
		return false
	}
	hasMergeRecords := b.hasLedger() || b.released() != nil || b.lock() != Lock{}
	if !hasMergeRecords {
		return false
	}
	needed, _ := b.retains(now)
	return !needed && !b.Locked(now)
}

// switchLimit gives the bucket the limit of a request, and refreshes it. The leases stay if the new limit counts the
// same units. It reports whether the bucket is now in another period.
func (b *Cell) switchLimit(req *Request, now calendar.Moment) (newPeriod bool) {
	if b.held() != nil {
		b.setLists(b.leasesUnder(req, now), b.released())
	}
	end, former := b.periodEnd(), b.Rule.Value()
	b.adopt(req, now)
	newPeriod = req.Limit.kind().refresh(b, now) || b.periodEnd() != end
	b.coverFormer(former, req, now)
	return newPeriod
}

// adopt converts the level, the ledger and the history of the bucket to the limit of a request. It leaves the leases to
// switchLimit.
func (b *Cell) adopt(req *Request, now calendar.Moment) {
	if b.acceptsOlderVersion(req, now) {
		b.refill(now) // closes an ended period, so that its usage is not carried over to the new limit
	}
	r, c := b.Rule.Value(), b.convert(req, now)
	if k, ok := r.kind().kind.(historyKind); ok && r.kind() == req.Limit.kind() {
		c = k.inherit(*b, c, *req, now)
	}
	b.Level = c.before
	if c.ended {
		b.clearLedger()
	}
	var g ledger.Ledger
	if b.hasLedger() {
		g = b.ledger(now)
		convertLedger(&g, r.Limit, c.limit)
	}
	b.Level = c.after
	if c.fresh {
		b.clearLedger()
	}
	r.Limit, r.Version = c.limit, req.Version
	if !r.hasTiers() {
		r.Tiers = ""
	}
	b.Rule = unique.Make(r)
	b.setHistory(c.history)
	if b.hasLedger() {
		b.setLedger(g)
	}
	b.refill(now)
}

// A conversion describes how a bucket changes when its limit is edited.
type conversion struct {
	before, after Level // the level at the time of the edit, under the old limit and under the new one
	ended         bool  // the period of the old limit had ended before the edit
	fresh         bool  // no usage is carried over
	limit         Limit // the limit that the bucket gets
	history       History
}

// convert computes the level under the limit of a request, as if the bucket had adopted it at the time of the edit.
// Usage is carried over, unless it has expired since or the new limit counts other units. It does not change the
// bucket.
func (b *Cell) convert(req *Request, now calendar.Moment) (c conversion) {
	from := b.Rule.Value().Limit
	l := req.Limit
	written := b.written()
	edit := req.editedAt(now, written)
	c.limit = l
	if req.Planned && edit.Mono < b.Level.at {
		edit = now // the bucket was used after the edit, so this is a change of plan, which applies from now
	}
	k, periodic := l.kind().kind.(periodicKind)
	c.before = b.Level
	if !periodic || !k.continues(*req, from, b.Level, now) {
		c.before, c.ended = from.kind().refill(from, b.Level, edit)
		if c.ended {
			written = 0
		}
	}
	switch used := from.capacity() - c.before.units; {
	case l == from:
		c.after = c.before
	case !l.sameUnits(from), periodic && k.usageExpired(l, from, max(req.Since, written), now):
		c.after, c.fresh = full(l, now), true
	case l.sameParams(from):
		c.after = Level{l.capacity() - l.convert(used, from), c.before.at}
	default:
		c.after = l.kind().newLevel(l, l.convert(used, from), edit)
	}
	return c
}

// Prolong switches the bucket to the request's limit if usage expires later under it, as in a longer window. Otherwise an idle
// bucket would expire by its old limit.
func (b *Cell) Prolong(req *Request, now calendar.Moment) Change {
	from := b.Rule.Value().Limit
	k, ok := req.Limit.kind().kind.(prolongingKind)
	countsLonger := ok && k.prolongs(req.Limit, from)
	if !countsLonger || !b.adoptsLimit(req, from, now) {
		return Change{}
	}
	b.switchLimit(req, now)
	return Change{Scope: AllChanged}
}

// Under returns the bucket for reading. If the request's limit would change its kind or period, the result is a copy that has
// adopted that limit.
func (b *Cell) Under(req *Request, now calendar.Moment) Cell {
	if l := b.Rule.Value().Limit; !req.Limit.sameParams(l) && b.adoptsLimit(req, l, now) {
		return b.afterEdit(req, now)
	}
	return *b
}

// sinceRounding is how much later than Request.Since an edit may have happened.
const sinceRounding = int64(time.Second)

// hasEditTime reports whether the time of the limit's last edit is known. A time in the future comes from a wrong
// clock, and counts as unknown.
func (req *Request) hasEditTime(now calendar.Moment) bool {
	return req.Since != 0 && req.Since <= now.Clock.UnixNano()+sinceRounding
}

// editedAt returns the moment from which an edited limit applies to a bucket: that of the edit, or that of the bucket's
// last write if it is later. If the time of the edit is unknown, it returns now.
func (req *Request) editedAt(now calendar.Moment, written int64) calendar.Moment {
	if req.hasEditTime(now) {
		now.Mono -= max(0, now.Clock.UnixNano()-max(req.Since+sinceRounding, written))
	}
	return now
}

// preview decides a peek by the request's limit, without changing the bucket. It returns false, and no decision, if the
// algorithm requires the bucket to switch to that limit first: see rateKind.preview.
func (b *Cell) preview(req *Request, now calendar.Moment, o *Response) (ok bool) {
	req.recordPause(b.lock(), now)
	*o, ok = req.Limit.kind().preview(b, *req, now)
	if ok {
		b.lock().respond(req.Limit, req, now, &o.Decision)
	}
	return ok
}

// leasesUnder returns a copy of the leases that the bucket would have after adopting the limit of a request.
func (b *Cell) leasesUnder(req *Request, now calendar.Moment) ledger.Leases {
	l, from := req.Limit, b.Rule.Value().Limit
	if !l.sameUnits(from) {
		return nil
	}
	held := slices.Clone(b.held()).Unexpired(req.editedAt(now, b.written()).Mono)
	if k, ok := l.kind().kind.(retimingKind); ok {
		k.retime(held, from, l)
	}
	return held.Unexpired(now.Mono)
}

// afterEdit returns a copy of the bucket that has adopted the limit of a request.
func (b *Cell) afterEdit(req *Request, now calendar.Moment) Cell {
	edited := b.Clone()
	edited.adopt(req, now)
	return edited
}
