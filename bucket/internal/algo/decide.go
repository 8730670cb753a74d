package algo

import "github.com/tokenring/tokenring/bucket/internal/calendar"

// Apply applies an operation: it adopts a newer limit, refills, decides and records. The operation must fit the limit of the
// request.
func (b *Cell) Apply(req *Request, now calendar.Moment) (o Response, c Change) {
	b.useStoredBillingDay(req)
	before, l := b.Rule, b.Rule.Value().Limit
	req.decidesByTime = req.Replace && l.canDecideByTime(req.Limit)
	var newPeriod bool
	switch {
	case req.decidesByTime || !b.adoptsLimit(req, l, now) && !b.acceptsOlderVersion(req, now) || b.defersPlan(req, now):
		if !req.Op.Fits(l) { // it has a newer limit of another kind
			o.Decision = Mismatch(l)
			return o, c
		}
		if req.Op == OpPeek && !req.decidesByTime && b.postponesEdit(req, now) {
			own := Request{Op: OpPeek, Limit: l, Version: before.Value().Version, Planned: true, DryCost: req.DryCost, MaxWait: req.MaxWait}
			own.Tier.Grant = req.Tier.Grant
			b.preview(&own, now, &o) // which never declines a planned limit
			return o, c
		}
		newPeriod = l.kind().refresh(b, now)
	case req.Op == OpPeek && b.preview(req, now, &o):
		return o, c
	default:
		newPeriod = b.switchLimit(req, now)
	}
	if req.Op != OpPeek {
		b.switchWriter(b.writerAlias(req.Writer), now)
	}
	used := b.Deficit()
	if b.rare().lock != nil || b.Rule.Value().Options().Lockout > 0 || req.Op == OpUnlock {
		o, c = b.applyLocking(*req, now)
	} else {
		o, c = b.kind().apply(b, *req, now)
	}
	if req.Op.Consumes() && b.Rule.Value().hasTiers() {
		b.recordTier(req, &o, used, now)
		b.coverOwed(req, used, now)
	}
	if newPeriod || b.Rule != before {
		c.Scope = AllChanged
	}
	return o, c
}

// DecideFull decides a request that finds no bucket, and leaves nothing to keep.
func (req *Request) DecideFull(now calendar.Moment) Response {
	return req.Limit.kind().decideFull(*req, now)
}

func (l Limit) canDecideByTime(other Limit) bool {
	k, ok := l.kind().kind.(planKind)
	return ok && k.canDecideByTime(l, other)
}

func (b *Cell) postponesEdit(req *Request, now calendar.Moment) bool {
	k, ok := b.kind().kind.(historyKind)
	return ok && k.postponesEdit(b, req.DryCost > 0, now)
}

// refill brings the level and the ledger of a bucket up to date, but not its leases.
func (b *Cell) refill(now calendar.Moment) {
	l, ended := b.Rule.Value().Limit, false
	if l.billed() {
		b.rollOverBilled(now)
	} else if b.Level, ended = l.kind().refill(l, b.Level, now); ended {
		b.clearLedger()
	}
}
