package algo

import (
	"encoding/binary"
	"fmt"
	"slices"
	"time"
	"unique"

	"github.com/tokenring/tokenring/bucket/internal/calendar"
	"github.com/tokenring/tokenring/bucket/internal/ledger"
)

// windowKind is the exact sliding window: a log of hits, each of which counts for the length of the window. It keeps a hit
// as a lease that nobody can renew or release, and so shares storage, replication and merging with concurrency limits.
// Callers see tokens, though: a cost is a number of hits, and a refund removes the latest ones.
type windowKind struct{ concurrentKind }

var windowInfo = kindInfo{kind: &windowKind{}, name: "window", counts: hitUnit, hasLeases: true}

// MaxHits is the largest number of hits that a window can allow.
const MaxHits = 1000

// maxSteps is the number of changed hits above which a replica gets the whole bucket, instead of one journal step for
// each.
const maxSteps = 8

// NewWindow returns a sliding window: a limit that allows this number of hits in any interval of the given length.
func NewWindow(hits int64, length time.Duration) (Limit, error) {
	switch {
	case hits < 1 || hits > MaxHits:
		return Limit{}, fmt.Errorf("%w: a window allows from 1 to %d hits", calendar.ErrLimit, MaxHits)
	case length < calendar.MinPeriod || length > calendar.MaxPeriod:
		return Limit{}, fmt.Errorf("%w: a window lasts from %v to 100 years", calendar.ErrLimit, calendar.MinPeriod)
	}
	return Limit{burst: hits, d: 1, params: unique.Make(params{kind: &windowInfo, duration: length})}, nil
}

// IsWindow reports whether the limit is a sliding window. Its FillTime is the length.
func (l Limit) IsWindow() bool { return l.kind() == &windowInfo }

func (*windowKind) parse(text string, _ int64, _ time.Duration, burst int64) (Limit, error) {
	length, err := time.ParseDuration(text)
	if err != nil {
		return Limit{}, fmt.Errorf("%w: %w", calendar.ErrLimit, err)
	}
	return NewWindow(burst, length)
}

func (*windowKind) format(l Limit) string { return windowInfo.name + " " + l.hold().String() }

// gauge treats a bucket as exhausted only if its window allows no more hits.
func (*windowKind) gauge(l Limit, now calendar.Moment) Gauge {
	return Gauge{limit: l, expired: now.Mono, exhaustedBelow: 1}
}

func (k *windowKind) apply(b *Cell, req Request, now calendar.Moment) (o Response, c Change) {
	l, whole := b.Rule.Value().Limit, false
	free := l.burst - int64(len(b.held()))
	needsNoHits := req.Cost <= 0 && req.DryCost == 0
	allowed := needsNoHits || req.retryCost() <= free
	switch op := req.Op; {
	case b.predatesReset(&req, now):
		allowed = true
	case op == OpReset:
		b.record(op, now, func() { b.setHeld(nil) })
		whole = true
	case op == OpRefund:
		c.hits = k.refund(b, &req, now)
	case op == OpCharge: // as for a rate, the debt is capped at one full window
		if req.Age >= l.hold() {
			req.Cost = 0
		}
		allowed = req.Cost <= free
		c.hits = k.add(b, min(req.Cost, free+l.burst), max(req.Age, 0), now)
		whole = free == l.burst // the bucket may be new, so replicate all of it, even if the charge adds no hit
	case allowed:
		c.hits = k.add(b, req.Cost, 0, now)
	}
	if whole || len(c.hits) > maxSteps {
		c.Scope = AllChanged
	} else if len(c.hits) > 0 {
		c.Scope = LeasesChanged
	}
	k.respond(l, b.held(), req.retryCost(), allowed, now, &o.Decision)
	return o, c
}

// add adds count hits that were made age ago, and returns them. Each id consists of the writer and a timestamp, so it
// is unique.
func (*windowKind) add(b *Cell, count int64, age time.Duration, now calendar.Moment) (added []ledger.Lease) {
	held := b.held()
	for r := b.Rule.Value(); count > 0; count-- {
		hit := ledger.Lease{Until: now.Mono + int64(r.hold()-age), Writer: r.Writer, Stamp: b.stamp(0, now)}
		binary.BigEndian.PutUint64(hit.ID[:], uint64(hit.Writer))
		binary.BigEndian.PutUint64(hit.ID[8:], uint64(hit.Stamp))
		held, added = held.Insert(hit), append(added, hit)
	}
	b.setHeld(held)
	return added
}

// refund removes the latest hits, and returns them as expired leases. A refund that is delivered late removes only hits
// that were made before it.
func (*windowKind) refund(b *Cell, req *Request, now calendar.Moment) (ended []ledger.Lease) {
	latest := now.Mono + int64(b.Rule.Value().hold()-req.Age+req.ageSlack())
	for _, hit := range slices.Backward(b.held()) {
		if (req.Age <= 0 || hit.Until <= latest) && int64(len(ended)) < -req.Cost {
			ended = append(ended, ledger.Lease{ID: hit.ID})
		}
	}
	for _, hit := range ended {
		b.setLease(hit, now)
	}
	return ended
}

// respond fills in the decision for a check of a bucket with these hits.
func (*windowKind) respond(l Limit, hits ledger.Leases, cost int64, allowed bool, now calendar.Moment, d *Decision) {
	decideSlots(l, hits, 0, true, now.Mono, d)
	d.Allowed = allowed
	switch {
	case allowed:
	case cost > l.burst:
		d.RetryAfter = Never
	default:
		d.RetryAfter = time.Duration(hits[int64(len(hits))+cost-l.burst-1].Until - now.Mono)
	}
}

func (k *windowKind) decideFull(req Request, now calendar.Moment) (o Response) {
	k.respond(req.Limit, nil, req.retryCost(), req.retryCost() <= req.Limit.burst, now, &o.Decision)
	return o
}

func (k *windowKind) preview(b *Cell, req Request, now calendar.Moment) (o Response, ok bool) {
	hits := b.leasesUnder(&req, now)
	k.respond(req.Limit, hits, req.DryCost, req.DryCost <= max(req.Limit.burst-int64(len(hits)), 0), now, &o.Decision)
	return o, true
}

// retime makes each hit count for the new length, from the time at which it was made.
func (*windowKind) retime(hits ledger.Leases, from, to Limit) {
	for i := range hits {
		hits[i].Until += int64(to.hold() - from.hold())
	}
}

func (*windowKind) expiresBy(_ Limit, v Level, mono int64, _ calendar.Moment) bool {
	return v.at <= mono
}

func (*windowKind) prolongs(l, from Limit) bool { return from.IsWindow() && l.hold() > from.hold() }
