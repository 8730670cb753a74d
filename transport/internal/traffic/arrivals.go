package traffic

import (
	"slices"
	"sort"
)

// This file reconstructs the order of one key's checks. A span (an aggregate of checks) has only the times of its first
// and last check, and the refund of a take is in another span, often from another node. So all spans are cut into the
// same short intervals (ticks), within which takes and refunds are assumed to alternate. Times are Unix milliseconds.

// An arrival is one step in the replay of a key's traffic: one check, or several within some milliseconds. If checks is
// 0, it only refunds tokens.
type arrival struct {
	at, over int64
	checks   float64
	cost     float64 // tokens per check
	refund   float64 // tokens refunded after each check
	charge   bool
}

// A piece is the part of an aggregate of checks (a span) that falls into one time step (a tick) of the replay.
type piece struct {
	at     int64 // time of the first check; for refunds, earlier by timeline.tolerance
	over   uint32
	checks uint32
	cost   float32 // tokens per check
	need   uint8
	does   operation
}

// A timeline orders the checks of one key. Its buffers are reused for the next key.
type timeline struct {
	slot, tick int64
	pieces     []piece // sorted by time
	some       []piece
	ordered    []arrival
}

// The replay divides each time slot into steps (ticks). A key with more than manySpans aggregates of checks gets fewer
// steps, which bounds memory and work.
const (
	mostTicks, leastTicks = 32, 8 // ticks per time slot
	manySpans             = 2048
)

// tolerance returns the maximum rounding error, in milliseconds, of the time between a check and its refund. Both times
// are stored in 255ths of a time slot.
func (l *timeline) tolerance() int64 { return 2*l.slot/255 + 1 }

// load fills the timeline with the aggregated checks (spans) of one key. slot is the length of their time slots, in milliseconds.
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

// cut splits an aggregate of checks into one piece per time step, assuming that they are evenly spaced. Stored times are
// rounded, and refunds get the earliest possible one.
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

// arrivals returns, in time order, those checks of the key that had a sampling probability of at least 2^-need, or nil if
// all are refunds. The next call overwrites the result.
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

// count returns how many of the checks consume tokens, and how many refund them.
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

// addTick appends the checks of one time step to l.ordered, and spreads the pending refunds evenly over them.
func (l *timeline) addTick(pieces []piece, b *backlog) {
	if b.refunds > 0 && pieces[0].at > b.since+l.slot {
		// No check has matched these refunds for a whole slot: theirs predate the sample.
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

// A backlog delays refunds that, with rounded times, seem to precede the checks (takes) that they refund. Replayed that
// early, they would be lost on a full bucket.
type backlog struct {
	perTake  float64 // how many refunds may be matched with one take
	expected float64 // how many more refunds may be matched with the takes so far
	refunds  float64 // number of refunds that are held back
	tokens   float64 // total tokens of those refunds
	since    int64   // time of the latest held refund
}

func (b *backlog) add(p piece) {
	b.refunds += float64(p.checks)
	b.tokens += float64(p.checks) * float64(p.cost)
	b.since = p.at
}

// settle releases the delayed refunds whose checks have now been replayed, but no more than most. It returns their tokens.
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
