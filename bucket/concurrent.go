package bucket

import (
	"fmt"
	"time"
	"unique"
)

// concurrentKind limits the checks that are in progress. A bucket has a lease in shard.held for each slot that is taken.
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

func (*concurrentKind) format(l Limit) string          { return concurrentInfo.name + " " + l.hold().String() }
func (*concurrentKind) fillTime(l Limit) time.Duration { return l.hold() }
func (*concurrentKind) memory(l Limit) time.Duration   { return l.hold() }

// refill changes nothing, since the level follows from the leases.
func (*concurrentKind) refill(_ Limit, v level, _ moment) (_ level, ended bool) { return v, false }

func (*concurrentKind) refresh(s *shard, i int, now moment) (turned bool) {
	id := s.entries[i].id()
	s.hold(i, id, s.held[id].after(now.mono))
	return false
}

func (*concurrentKind) fullAt(_ Limit, v level, _ moment) int64 { return v.at }
func (*concurrentKind) over(_ Limit, v level, now moment) bool  { return v.at <= now.mono }

// terms ranks a bucket with any lease as exhausted.
func (*concurrentKind) terms(l Limit, now moment) terms {
	return terms{Limit: l, expired: now.mono, spentBelow: l.capacity()}
}

// apply denies a renewal or a release if there is no such lease.
func (*concurrentKind) apply(s *shard, i int, t Take, p prepared, now moment) (o Outcome) {
	b, put := &s.entries[i], p.put
	id, l := b.id(), b.rule.Value().Limit
	held := s.held[id]
	at := held.find(t.Lease)
	allowed, changed, next := true, false, lease{id: t.Lease}
	switch op := t.Op(); op {
	case OpPeek:
		allowed = held.admits(l, t.DryCost)
	case OpReset:
		b.record(op, now, func() { s.hold(i, id, nil) })
		put = true
	case OpRelease:
		allowed = at >= 0
		changed = allowed || s.writer != 0 && b.released().find(t.Lease) < 0 && s.account.store.strays.admit(1, now)
	default:
		// A release can overtake an acquire that has timed out.
		allowed = t.Cost <= 1 && (at >= 0 || op == OpAcquire && int64(len(held)) < l.burst && b.released().find(t.Lease) < 0)
		if at >= 0 {
			next = held[at]
		}
		if changed = allowed; changed && s.writer != 0 {
			next.stamp = b.stamp(next.stamp, now)
		}
		next.until = now.mono + int64(l.hold())
	}
	if changed {
		s.setLease(i, id, next, now)
		s.noteLeases(i, put, now, next)
	} else {
		s.noteLeases(i, put, now)
	}
	s.held[id].answer(l, t.Wanted(), allowed, now.mono, &o.Decision)
	return o
}

// admits reports whether a peek with a dry cost is allowed.
func (all leases) admits(l Limit, dryCost int64) bool {
	return dryCost == 0 || dryCost == 1 && int64(len(all)) < l.burst
}

// noteLeases tells the replicas of the bucket at position i which leases have changed. Put says that they need all of it.
func (s *shard) noteLeases(i int, put bool, now moment, changed ...lease) {
	switch {
	case s.tracked == 0 || len(changed) == 0 && !put:
	case put || s.tracked&inOrder == 0 || i >= s.told:
		s.note(i, now.mono, true)
	default:
		for _, l := range changed {
			if s.journal != nil { // a step can find the journal full
				s.add(i, Leased, max(l.until-now.mono, 0), l, now.mono)
			}
		}
		s.noteNamed(i, now.mono)
	}
}

func (*concurrentKind) answerFull(t Take, now moment) (o Outcome) {
	leases(nil).answer(t.Limit, t.Wanted(), t.Lease == LeaseID{} && t.DryCost <= 1, now.mono, &o.Decision)
	return o
}

func (*concurrentKind) preview(s *shard, i int, t Take, now moment) (o Outcome, ok bool) {
	held := s.leasesUnder(i, &t, now)
	held.answer(t.Limit, t.DryCost, held.admits(t.Limit, t.DryCost), now.mono, &o.Decision)
	return o, true
}

// answer fills in the decision for a check that take has allowed or denied.
func (all leases) answer(l Limit, cost int64, allowed bool, now int64, d *Decision) {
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

// setLease adds or renews a lease of the bucket at position i, or releases it if it does not run beyond now. The
// owner and its replica both do so.
func (s *shard) setLease(i int, id bucketID, l lease, now moment) {
	b, held := &s.entries[i], s.held[id].after(now.mono)
	if l.writer = b.rule.Value().writer; l.until > now.mono {
		if l.stamp != 0 {
			b.annex().written = l.stamp
		}
		s.hold(i, id, held.with(l))
		return
	}
	if l.writer != 0 {
		b.bury(l.id, held, now)
	}
	s.hold(i, id, held.without(l.id))
}

// bury lists a lease as released, for as long as another copy may have it. Held are the leases before the release.
func (b *entry) bury(id LeaseID, held leases, now moment) {
	hold := b.rule.Value().hold()
	l, left := lease{id: id}, int64(min(hold, strayLife))
	if at := held.find(id); at >= 0 {
		l, left = held[at], max(int64(hold), held[at].until-now.mono)
	}
	l.until = now.clock.now() + left
	b.setReleased(b.released().with(l), now)
}

// endsSoon is false, since no edit turns leases into the usage of a longer period.
func (*concurrentKind) endsSoon(Limit, level, moment) bool { return false }

func (*concurrentKind) completeLedger(b entry, g ledger, _ moment) ledger {
	if at := b.written(); at != 0 {
		g.of(b.rule.Value().writer).last = at
	}
	return g
}

func (*concurrentKind) trimLedger(b entry, g ledger) (entry, ledger) {
	if i, found := g.find(b.rule.Value().writer); found {
		b.annex().written = g.shares[i].last
	} else {
		b.annex().written = 0
	}
	return b, g
}

func (*concurrentKind) export(_ Limit, _ level, held leases, now moment) (deficit int64, sent Leases) {
	sent = held.send(now.mono)
	return int64(sent.Len()), sent
}

func (*concurrentKind) install(b entry, sent Leases, now moment) (entry, leases) {
	g, held := b.ledger(now), sent.receive(now.mono)
	stamped := g.held.byID()
	for i, l := range held {
		held[i].writer, held[i].stamp = stamped[l.id].writer, stamped[l.id].stamp
	}
	b.level = held.level(b.rule.Value().Limit)
	b.setReleased(g.released, now)
	b.setLedger(g)
	return b, held
}

func (*concurrentKind) follow(s *shard, i int, step Step, l lease, now moment) bool {
	if b := &s.entries[i]; step.Kind() == Leased {
		s.setLease(i, b.id(), l, now)
	} else {
		b.level.units = b.rule.Value().unitsAt(step.Deficit)
	}
	return true
}

func (k *concurrentKind) age(st State, d time.Duration) State {
	if st = k.kindDefaults.age(st, d); d > 0 {
		st.Leases = st.Leases.receive(0).send(int64(d))
		st.Deficit = int64(st.Leases.Len())
	}
	return st
}

func (*concurrentKind) merge(s *shard, i int, id bucketID, g ledger, _ int64, now moment) {
	s.hold(i, id, g.held)
	s.entries[i].setReleased(g.released, now)
}

func (*concurrentKind) shareFork(st State, base *Base, now moment) State {
	st.Forked = base.leases(bucketID{st.Name, st.Key}).send(now.mono)
	return st
}

func (*concurrentKind) mergeFork(s *shard, i int, st State, base *Base, age int, now moment) {
	b := &s.entries[i]
	id := b.id()
	common := base.joinLeases(b, st.Forked.receive(now.mono), age)
	s.hold(i, id, s.held[id].merge(st.Leases.receive(now.mono), common))
}
