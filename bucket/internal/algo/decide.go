package algo

import "github.com/tokenring/tokenring/bucket/internal/calendar"

// Apply applies an operation to the bucket: it adopts a newer limit, refills, decides, and records what reports need.
// The operation must fit the limit of the request.
func (b *Cell) Apply(req *Request, now calendar.Moment) (o Response, c Change) {
	b.useStoredBillingDay(req)
	before := b.Rule
	l := before.Value().Limit
	req.decidesByTime = req.Replace && l.canDecideByTime(req.Limit)

	// Bring the bucket up to date, under its own limit or that of the request. A peek must not change usage, so it works
	// on a copy if the update would have a lasting effect (invariant I10 in docs/internals/architecture.md).
	var newPeriod bool
	if b.keepsLimit(req, l, now) {
		if !req.Op.Fits(l) { // the bucket has a newer limit, of another kind
			o.Decision = Mismatch(l)
			return o, c
		}
		if req.Op == OpPeek && b.peekNeedsClone(req, now) {
			b.previewOwnLimit(req, now, &o)
			return o, c
		}
		newPeriod = l.kind().refresh(b, now)
	} else {
		previewed := req.Op == OpPeek && b.preview(req, now, &o)
		if previewed {
			return o, c
		}
		newPeriod = b.switchLimit(req, now)
	}
	if req.Op != OpPeek {
		b.switchWriter(b.writerAlias(req.Writer), now)
	}

	// Decide.
	usedBefore := b.Deficit()
	if b.involvesLockout(req.Op) {
		o, c = b.applyLocking(*req, now)
	} else {
		o, c = b.kind().apply(b, *req, now)
	}

	// Record the plan and the quota for usage reports, and what a replica needs.
	if req.Op.Consumes() && b.Rule.Value().hasTiers() {
		b.recordTier(req, &o, usedBefore, now)
		b.coverOwed(req, usedBefore, now)
	}
	if newPeriod || b.Rule != before {
		c.Scope = AllChanged
	}
	return o, c
}

// keepsLimit reports whether the bucket keeps its own limit l, rather than switch to the limit of the request.
func (b *Cell) keepsLimit(req *Request, l Limit, now calendar.Moment) bool {
	if req.decidesByTime {
		return true
	}
	switches := b.adoptsLimit(req, l, now) || b.acceptsOlderVersion(req, now)
	return !switches || b.defersPlan(req, now)
}

// peekNeedsClone reports whether a peek must work on a copy of the bucket. The limit may have been edited without the
// bucket knowing yet, and a refill under the old limit would then change how much usage the edit carries over.
func (b *Cell) peekNeedsClone(req *Request, now calendar.Moment) bool {
	if req.decidesByTime {
		return false
	}
	k, ok := b.kind().kind.(historyKind)
	return ok && k.postponesEdit(b, req.DryCost > 0, now)
}

// previewOwnLimit decides a peek by the bucket's own limit, without changing the bucket.
func (b *Cell) previewOwnLimit(req *Request, now calendar.Moment, o *Response) {
	own := Request{
		Op: OpPeek, Limit: b.Rule.Value().Limit, Version: b.Rule.Value().Version, DryCost: req.DryCost, MaxWait: req.MaxWait,
		Start:   req.Start,
		Planned: true, // without this, a rate's preview gives no decision, since Since is not set
	}
	own.Tier.Grant = req.Tier.Grant
	b.preview(&own, now, o)
}

// involvesLockout reports whether the bucket has a lock or can get one, or the operation sets or lifts one.
func (b *Cell) involvesLockout(op Op) bool {
	return b.rare().lock != nil || b.Rule.Value().Options().Lockout > 0 || op == OpUnlock || op == OpPause
}

// DecideFull decides a request for a key without a bucket, as a full bucket would. It is for requests that leave
// nothing to store.
func (req *Request) DecideFull(now calendar.Moment) Response {
	return req.Limit.kind().decideFull(*req, now)
}

func (l Limit) canDecideByTime(other Limit) bool {
	k, ok := l.kind().kind.(planKind)
	return ok && k.canDecideByTime(l, other)
}

// refill updates the token count, and begins a new quota period if one is due. Unlike kind.refresh, it does not expire leases.
func (b *Cell) refill(now calendar.Moment) {
	l := b.Rule.Value().Limit
	if l.billed() {
		b.rollOverBilled(now)
		return
	}
	level, ended := l.kind().refill(l, b.Level, now)
	b.Level = level
	if ended {
		b.clearLedger()
	}
}
