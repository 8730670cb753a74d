package bucket

// prepared says what judge has done before a kind applies an operation.
type prepared struct {
	put        bool // the bucket has another rule or period, so replicas need all of it
	translated bool // the bucket has kept its limit, and that of the take decides: see editedKind.translates
}

// judge is apply for any bucket and any operation.
func (s *shard) judge(i int, t *Take, now moment, o *Outcome) {
	b, op := &s.entries[i], t.Op()
	before, l := b.rule, b.rule.Value().Limit
	p := prepared{translated: t.Replace && l.kind().translates(l, t.Limit)}
	switch {
	case p.translated || !b.follows(t, l, now) && !b.yields(t, now) || b.defersPlan(t, now):
		if !op.Fits(l) { // it has a newer limit of another kind
			o.Decision = Mismatch(l)
			return
		}
		if op == OpPeek && !p.translated && b.postponesEdit(t, now) {
			own := Take{Limit: l, Version: before.Value().version, Planned: true, DryCost: t.DryCost, MaxWait: t.MaxWait}
			s.preview(i, &own, now, o) // which never declines a planned limit
			return
		}
		p.put = l.kind().refresh(s, i, now)
	case op == OpPeek && s.preview(i, t, now, o):
		return
	default:
		p.put = s.adopt(i, t, now)
	}
	if op != OpPeek {
		b.sign(s.writer, now)
	}
	p.put = p.put || b.rule != before
	if b.rare().lock != nil || b.rule.Value().Options().Lockout > 0 {
		*o = s.applyLocking(i, *t, p, now)
	} else {
		*o = b.kind().apply(s, i, *t, p, now)
	}
}

func (b *entry) kind() *kindInfo { return b.rule.Value().kind() }

// refill brings the level and the ledger of a bucket up to date, but not its leases.
func (b *entry) refill(now moment) {
	l, ended := b.rule.Value().Limit, false
	if l.billed() {
		b.turnBilled(now)
	} else if b.level, ended = l.kind().refill(l, b.level, now); ended {
		b.clearLedger()
	}
}

// over reports whether the bucket is full, so that nothing is lost if it is dropped.
func (b *entry) over(l Limit, now moment) bool { return l.kind().over(l, b.level, now) }
