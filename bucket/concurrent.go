package bucket

import (
	"fmt"
	"time"
	"unique"
)

// concurrentKind limits the checks that are in progress. A bucket has a lease for each slot that is taken.
// Its level has the number of free slots, and the time on the store's clock at which the last lease expires.
type concurrentKind struct{ kindDefaults }

var concurrentInfo = kindInfo{kind: &concurrentKind{}, name: "hold", counts: slotUnit, lists: true}

// MaxPlaces is the most that a concurrent limit can allow at the same time.
const MaxPlaces = 10_000

// NewConcurrent returns a limit of so many checks at the same time. A check ends when its place is given back, or
// after hold.
func NewConcurrent(places int64, hold time.Duration) (Limit, error) {
	switch {
	case places < 1 || places > MaxPlaces:
		return Limit{}, fmt.Errorf("%w: from 1 to %d places can be taken at the same time", ErrLimit, MaxPlaces)
	case hold < minPeriod || hold > maxPeriod:
		return Limit{}, fmt.Errorf("%w: a place is held from %v to 100 years", ErrLimit, minPeriod)
	}
	return Limit{burst: places, d: 1, params: unique.Make(params{kind: &concurrentInfo, duration: hold})}, nil
}

// Concurrent reports whether the limit counts checks that go on at the same time.
func (l Limit) Concurrent() bool { return l.kind() == &concurrentInfo }

// hold returns how long a check holds its slot at most, or how long a hit counts in a window.
func (l Limit) hold() time.Duration { return l.params.Value().duration }

func (*concurrentKind) parse(text string, _ int64, _ time.Duration, burst int64) (Limit, error) {
	hold, err := time.ParseDuration(text)
	if err != nil {
		return Limit{}, fmt.Errorf("%w: %w", ErrLimit, err)
	}
	return NewConcurrent(burst, hold)
}

func (*concurrentKind) format(l Limit) string                         { return concurrentInfo.name + " " + l.hold().String() }
func (*concurrentKind) fillTime(l Limit, _ *Clock) time.Duration      { return l.hold() }
func (*concurrentKind) tombstoneLife(l Limit, _ moment) time.Duration { return l.hold() }

// refill changes nothing, since the level follows from the leases.
func (*concurrentKind) refill(_ Limit, v level, _ moment) (_ level, ended bool) { return v, false }

func (*concurrentKind) refresh(b *cell, now moment) (turned bool) {
	b.hold(b.held().after(now.mono))
	return false
}

func (*concurrentKind) fullAt(_ Limit, v level, _ moment) int64 { return v.at }

// gauge ranks a bucket with any lease as exhausted.
func (*concurrentKind) gauge(l Limit, now moment) gauge {
	return gauge{limit: l, expired: now.mono, spentBelow: l.capacity()}
}

// apply denies a renewal or a release if there is no such lease.
func (*concurrentKind) apply(b *cell, req request, now moment) (o response, c change) {
	l, held := b.rule.Value().Limit, b.held()
	at := held.find(req.Lease)
	allowed, changed, next := true, false, lease{id: req.Lease}
	switch op := req.Op; op {
	case OpPeek:
		allowed = admits(l, held, req.DryCost)
	case OpReset:
		b.record(op, now, func() { b.hold(nil) })
		c.Scope = allChanged
	case OpRelease:
		allowed = at >= 0
		changed = allowed || req.Writer != 0 && b.released().find(req.Lease) < 0 && req.Strays.AdmitStray(now)
	default:
		// A release can overtake an acquire that has timed out.
		allowed = req.Cost <= 1 && (at >= 0 || op == OpAcquire && int64(len(held)) < l.burst && b.released().find(req.Lease) < 0)
		if at >= 0 {
			next = held[at]
		}
		if changed = allowed; changed && req.Writer != 0 {
			next.stamp = b.stamp(next.stamp, now)
		}
		next.until = now.mono + int64(l.hold())
	}
	if changed {
		b.setLease(next, now)
		c.Scope, c.lease = leasesChanged, next
	}
	decideSlots(l, b.held(), req.wanted(), allowed, now.mono, &o.Decision)
	return o, c
}

// admits reports whether a peek with a dry cost is allowed.
func admits(l Limit, all leases, dryCost int64) bool {
	return dryCost == 0 || dryCost == 1 && int64(len(all)) < l.burst
}

func (*concurrentKind) answerFull(req request, now moment) (o response) {
	decideSlots(req.Limit, nil, req.wanted(), req.Lease == LeaseID{} && req.DryCost <= 1, now.mono, &o.Decision)
	return o
}

func (*concurrentKind) preview(b *cell, req request, now moment) (o response, ok bool) {
	held := b.leasesUnder(&req, now)
	decideSlots(req.Limit, held, req.DryCost, admits(req.Limit, held, req.DryCost), now.mono, &o.Decision)
	return o, true
}

// decideSlots fills in the decision for a bucket with these leases.
func decideSlots(l Limit, all leases, cost int64, allowed bool, now int64, d *Decision) {
	*d = Decision{Allowed: allowed, Burst: l.burst, Remaining: max(l.burst-int64(len(all)), 0)}
	if len(all) > 0 {
		d.ResetAfter = time.Duration(all[len(all)-1].until - now)
	}
	switch over := len(all) - int(l.burst); {
	case allowed:
	case cost > 1:
		d.RetryAfter = Never
	case over >= 0: // more than are allowed by now, if the limit was lowered
		d.RetryAfter = time.Duration(all[over].until - now)
	}
}

// expiresBy is false, since no edit turns leases into the usage of a longer period.
func (*concurrentKind) expiresBy(Limit, level, int64, moment) bool { return false }

func (*concurrentKind) completeLedger(b cell, g ledger, _ moment) ledger {
	if at := b.written(); at != 0 {
		g.SetLastWrite(b.rule.Value().writer, at)
	}
	return g
}

func (*concurrentKind) trimLedger(b cell, g ledger) (cell, ledger) {
	b.annex().written = g.LastWrite(b.rule.Value().writer)
	return b, g
}

func (*concurrentKind) export(_ Limit, _ level, held leases, now moment) (deficit int64, sent Leases) {
	sent = held.send(now.mono)
	return int64(sent.Len()), sent
}

func (*concurrentKind) install(b cell, sent Leases, now moment) cell {
	g, held := b.ledger(now), sent.receive(now.mono)
	stamped := g.held.byID()
	for i, l := range held {
		held[i].writer, held[i].stamp = stamped[l.id].writer, stamped[l.id].stamp
	}
	b.hold(held)
	b.setReleased(g.released, now)
	b.setLedger(g)
	return b
}

func (*concurrentKind) followLevel(b *cell, deficit int64, _ moment) {
	b.level.units = b.rule.Value().unitsAt(deficit)
}

func (*concurrentKind) merge(b *cell, g ledger, _ int64, now moment) {
	b.hold(g.held)
	b.setReleased(g.released, now)
}
