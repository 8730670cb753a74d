package traffic

import (
	"slices"
	"sort"
)

// This file puts the checks of one key in order. A span has only the times of its first and last check, and the refund of a take is in
// another span, often of another node. So all spans are cut at the same ticks, and the takes and refunds of a tick are taken to
// alternate. Times are Unix milliseconds.

// An arrival is one check, or several that are spread over some milliseconds. Without checks, it is only a refund.
type arrival struct {
	at, over int64
	checks   float64
	cost     float64 // of each
	refund   float64 // tokens that come back after each
	charge   bool
}

// A piece has the checks of one span in one tick.
type piece struct {
	at     int64 // of the first, less the tolerance for a refund
	over   uint32
	checks uint32
	cost   float32 // of each
	need   uint8
	does   operation
}

// A timeline has the checks of one key. It reuses its memory for the next one.
type timeline struct {
	slot, tick int64
	pieces     []piece // in their order
	some       []piece
	ordered    []arrival
}

// A key with many spans gets longer ticks, which bounds memory and work.
const (
	mostTicks, leastTicks = 32, 8 // in a slot
	manySpans             = 2048
)

// tolerance returns by how much rounding can move a refund away from its take.
func (l *timeline) tolerance() int64 { return 2*l.slot/255 + 1 }

// load replaces the checks with those of spans from slots of this length.
func (l *timeline) load(spans []span, slot int64) {
	l.slot, l.tick = slot, slot/mostTicks
	if len(spans) > manySpans {
		l.tick = slot / leastTicks
	}
	l.pieces = l.pieces[:0]
	for i := range spans {
		l.cut(&spans[i])
	}
	sort.Slice(l.pieces, func(i, j int) bool { return l.pieces[i].at < l.pieces[j].at })
}

// cut spreads the checks of a span evenly between its first and its last one. Refunds get the earliest time that they may have had.
func (l *timeline) cut(s *span) {
	first, length, checks := s.first, int64(s.length), int64(s.checks)
	if s.does == refund {
		first -= l.tolerance()
	}
	gaps := max(checks-1, 1)
	for done := int64(0); done < checks; {
		at, upTo := first+length*done/gaps, checks
		if end := (at/l.tick + 1) * l.tick; end <= first+length {
			upTo = min(((end-first)*gaps+length-1)/length, checks)
		}
		p := piece{at: at, checks: uint32(upTo - done), cost: s.tokens / float32(checks), need: s.need, does: s.does}
		if p.checks > 1 {
			p.over = uint32(length * (upTo - done) / checks)
		}
		l.pieces = append(l.pieces, p)
		done = upTo
	}
}

// arrivals returns the checks with a need of at most so much, or nothing if all are refunds. The next call overwrites them.
func (l *timeline) arrivals(need uint8) []arrival {
	l.some, l.ordered = l.some[:0], l.ordered[:0]
	for _, p := range l.pieces {
		if p.need <= need {
			l.some = append(l.some, p)
		}
	}
	takes, refunds := count(l.some)
	if takes == 0 {
		return nil
	}
	b := backlog{perTake: max(refunds/takes, 1)}
	for rest := l.some; len(rest) > 0; {
		end, n := (rest[0].at/l.tick+1)*l.tick, 1
		for n < len(rest) && rest[n].at < end {
			n++
		}
		l.addTick(rest[:n], &b)
		rest = rest[n:]
	}
	return l.ordered
}

// count counts charges as takes.
func count(all []piece) (takes, refunds float64) {
	for _, p := range all {
		if p.does == refund {
			refunds += float64(p.checks)
		} else {
			takes += float64(p.checks)
		}
	}
	return takes, refunds
}

// addTick appends the arrivals of one tick.
func (l *timeline) addTick(pieces []piece, b *backlog) {
	if b.refunds > 0 && pieces[0].at > b.since+l.slot { // no take has come for them, so it was before the sample
		l.addRefund(pieces[0].at, b.remove(b.refunds))
	}
	for _, p := range pieces {
		if p.does == refund {
			b.add(p)
		}
	}
	firstTake := slices.IndexFunc(pieces, func(p piece) bool { return p.does != refund })
	if firstTake < 0 {
		l.addRefund(pieces[0].at, b.settle(b.refunds))
		return
	}
	if refundLeads := pieces[0].at+l.tolerance() < pieces[firstTake].at; refundLeads {
		l.addRefund(pieces[0].at, b.settle(1))
	}
	takes, _ := count(pieces)
	b.expected += takes * b.perTake
	each := b.settle(b.refunds) / takes
	for _, p := range pieces {
		if p.does != refund {
			l.ordered = append(l.ordered, arrival{p.at, int64(p.over), float64(p.checks), float64(p.cost), each, p.does == charge})
		}
	}
}

func (l *timeline) addRefund(at int64, tokens float64) {
	if tokens > 0 {
		l.ordered = append(l.ordered, arrival{at: at, refund: tokens})
	}
}

// A backlog holds refunds back that seem to precede their takes, since a full bucket would drop them.
type backlog struct {
	perTake  float64 // the most refunds that one take accounts for
	expected float64 // refunds that the takes so far still account for
	refunds  float64 // that wait
	tokens   float64 // of those
	since    int64   // when the latest of them came
}

func (b *backlog) add(p piece) {
	b.refunds += float64(p.checks)
	b.tokens += float64(p.checks) * float64(p.cost)
	b.since = p.at
}

// settle removes at most so many refunds whose takes have come, and returns their tokens.
func (b *backlog) settle(most float64) float64 {
	refunds := min(most, b.refunds, b.expected)
	b.expected -= refunds
	return b.remove(refunds)
}

func (b *backlog) remove(refunds float64) (tokens float64) {
	if refunds == 0 {
		return 0
	}
	tokens = b.tokens * refunds / b.refunds
	b.refunds -= refunds
	b.tokens -= tokens
	return tokens
}
