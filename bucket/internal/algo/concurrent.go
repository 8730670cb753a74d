package algo

import (
	"fmt"
	"time"
	"unique"

	"github.com/tokenring/tokenring/bucket/internal/calendar"
	"github.com/tokenring/tokenring/bucket/internal/ledger"
)

// concurrentKind limits the checks that are in progress. A bucket has a lease for each slot that is taken.
// Its level has the number of free slots, and the monotonic time at which the last lease expires.
type concurrentKind struct{ kindDefaults }

var concurrentInfo = kindInfo{kind: &concurrentKind{}, name: "hold", counts: slotUnit, hasLeases: true}

// NewConcurrent returns a concurrency limit. A slot stays taken until it is released, or until the time hold has
// passed.
func NewConcurrent(slots int64, hold time.Duration) (Limit, error) {
	switch {
	case slots < 1 || slots > ledger.MaxLeases:
		return Limit{}, fmt.Errorf("%w: from 1 to %d slots can be taken at once", calendar.ErrLimit, ledger.MaxLeases)
	case hold < calendar.MinPeriod || hold > calendar.MaxPeriod:
		return Limit{}, fmt.Errorf("%w: a slot is held from %v to 100 years", calendar.ErrLimit, calendar.MinPeriod)
	}
	return Limit{burst: slots, d: 1, params: unique.Make(params{kind: &concurrentInfo, duration: hold})}, nil
}

// Concurrent reports whether the limit is a concurrency limit.
func (l Limit) Concurrent() bool { return l.kind() == &concurrentInfo }

// hold returns how long a check holds its slot at most, or how long a hit counts in a window.
func (l Limit) hold() time.Duration { return l.params.Value().duration }

func (*concurrentKind) parse(text string, _ int64, _ time.Duration, burst int64) (Limit, error) {
	hold, err := time.ParseDuration(text)
	if err != nil {
		return Limit{}, fmt.Errorf("%w: %w", calendar.ErrLimit, err)
	}
	return NewConcurrent(burst, hold)
}

func (*concurrentKind) format(l Limit) string                                  { return concurrentInfo.name + " " + l.hold().String() }
func (*concurrentKind) fillTime(l Limit, _ *calendar.Clock) time.Duration      { return l.hold() }
func (*concurrentKind) tombstoneLife(l Limit, _ calendar.Moment) time.Duration { return l.hold() }

// refill changes nothing: slots become free when their leases end, not at a rate.
func (*concurrentKind) refill(_ Limit, v Level, _ calendar.Moment) (_ Level, ended bool) {
	return v, false
}

func (*concurrentKind) refresh(b *Cell, now calendar.Moment) (newPeriod bool) {
	b.setHeld(b.held().Unexpired(now.Mono))
	return false
}

func (*concurrentKind) fullAt(_ Limit, v Level, _ calendar.Moment) int64 { return v.at }

// gauge treats a bucket with any active lease as exhausted, which protects it from eviction.
func (*concurrentKind) gauge(l Limit, now calendar.Moment) Gauge {
	return Gauge{limit: l, expired: now.Mono, exhaustedBelow: l.capacity()}
}

// apply denies a renewal or a release if there is no such lease.
func (*concurrentKind) apply(b *Cell, req Request, now calendar.Moment) (o Response, c Change) {
	l, held := b.Rule.Value().Limit, b.held()
	at := held.Find(req.Lease)
	allowed := true
	changed := false
	next := ledger.Lease{ID: req.Lease}
	switch op := req.Op; op {
	case OpPeek:
		allowed = admits(l, held, req.DryCost)
	case OpReset:
		b.record(op, now, func() { b.setHeld(nil) })
		c.Scope = AllChanged
	case OpRelease:
		allowed = at >= 0
		changed = allowed || b.admitUnknownRelease(&req, now)
	default:
		// A release can overtake an acquire that has timed out, so a released lease is not acquired again.
		acquires := op == OpAcquire && int64(len(held)) < l.burst && !b.wasReleased(req.Lease)
		allowed = req.Cost <= 1 && (at >= 0 || acquires)
		if at >= 0 {
			next = held[at]
		}
		changed = allowed
		if changed && req.Writer != 0 {
			next.Stamp = b.stamp(next.Stamp, now)
		}
		next.Until = now.Mono + int64(l.hold())
	}
	if changed {
		b.setLease(next, now)
		c.Scope, c.lease = LeasesChanged, next
	}
	decideSlots(l, b.held(), req.wanted(), allowed, now.Mono, &o.Decision)
	return o, c
}

// wasReleased reports whether the bucket has a tombstone for the lease.
func (b *Cell) wasReleased(id ledger.LeaseID) bool { return b.released().Find(id) >= 0 }

// HasLease reports whether a lease is active in the bucket, and whether it has a tombstone. An acquire is allowed in the
// first case and denied in the second, however many slots are free.
func (b *Cell) HasLease(id ledger.LeaseID, now calendar.Moment) (active, released bool) {
	at := b.held().Find(id)
	return at >= 0 && b.held()[at].Until > now.Mono, b.wasReleased(id)
}

// admitUnknownRelease reports whether to record the release of a lease that the bucket does not have, in case the lease
// arrives later. Clients can make such releases up, so req.Strays limits their number.
func (b *Cell) admitUnknownRelease(req *Request, now calendar.Moment) bool {
	if req.Writer == 0 || b.wasReleased(req.Lease) {
		return false
	}
	return req.Strays.AdmitStray(now)
}

// admits reports whether a concurrency limit allows a peek. A dry run needs a cost of 1 and a free slot.
func admits(l Limit, all ledger.Leases, dryCost int64) bool {
	return dryCost == 0 || dryCost == 1 && int64(len(all)) < l.burst
}

func (*concurrentKind) decideFull(req Request, now calendar.Moment) (o Response) {
	decideSlots(req.Limit, nil, req.wanted(), req.Lease == ledger.LeaseID{} && req.DryCost <= 1, now.Mono, &o.Decision)
	return o
}

func (*concurrentKind) preview(b *Cell, req Request, now calendar.Moment) (o Response, ok bool) {
	held := b.leasesUnder(&req, now)
	decideSlots(req.Limit, held, req.DryCost, admits(req.Limit, held, req.DryCost), now.Mono, &o.Decision)
	return o, true
}

// decideSlots fills in the decision for a bucket with these leases.
func decideSlots(l Limit, all ledger.Leases, cost int64, allowed bool, now int64, d *Decision) {
	*d = Decision{Allowed: allowed, Burst: l.burst, Remaining: max(l.burst-int64(len(all)), 0)}
	if len(all) > 0 {
		d.ResetAfter = time.Duration(all[len(all)-1].Until - now)
	}
	switch over := len(all) - int(l.burst); {
	case allowed:
	case cost > 1:
		d.RetryAfter = Never
	case over >= 0: // over is positive if the limit was lowered below the slots in use
		d.RetryAfter = time.Duration(all[over].Until - now)
	}
}

// expiresBy is false, since no edit of the limit can extend a lease.
func (*concurrentKind) expiresBy(Limit, Level, int64, calendar.Moment) bool { return false }

func (*concurrentKind) completeLedger(b Cell, g ledger.Ledger, _ calendar.Moment) ledger.Ledger {
	if at := b.written(); at != 0 {
		g.SetLastWrite(b.Rule.Value().Writer, at)
	}
	return g
}

func (*concurrentKind) trimLedger(b Cell, g ledger.Ledger) (Cell, ledger.Ledger) {
	b.ensureExt().written = g.LastWrite(b.Rule.Value().Writer)
	return b, g
}

func (*concurrentKind) export(_ Limit, _ Level, held ledger.Leases, now calendar.Moment) (deficit int64, sent ledger.LeaseText) {
	sent = held.Encode(now.Mono)
	return int64(sent.Len()), sent
}

func (*concurrentKind) install(b Cell, sent ledger.LeaseText, now calendar.Moment) Cell {
	g, held := b.ledger(now), sent.Decode(now.Mono)
	stamped := g.Held.ByID()
	for i, l := range held {
		held[i].Writer, held[i].Stamp = stamped[l.ID].Writer, stamped[l.ID].Stamp
	}
	b.setHeld(held)
	b.setReleased(g.Released, now)
	b.setLedger(g)
	return b
}

func (*concurrentKind) followLevel(b *Cell, deficit int64, _ calendar.Moment) {
	b.Level.units = b.Rule.Value().unitsAt(deficit)
}

func (*concurrentKind) merge(b *Cell, g ledger.Ledger, _ int64, now calendar.Moment) {
	b.setHeld(g.Held)
	b.setReleased(g.Released, now)
}
