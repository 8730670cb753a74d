package bucket

import (
	"time"
	"unique"

	"github.com/tokenring/tokenring/bucket/internal/algo"
	"github.com/tokenring/tokenring/bucket/internal/calendar"
)

// The sweep drops expired buckets in the background. It visits some shards on each tick, one at a time, and covers all
// of them within sweepRound.
const (
	sweepTick  = 200 * time.Millisecond
	sweepRound = 20 * time.Second
)

// Sweep visits the given number of shards, continuing where the last call stopped, and returns how many buckets it
// dropped. It drops full buckets unless a merge or a report still needs them, and buckets that never refill and have
// had no check for IdleTTL.
func (s *Store) Sweep(shards int) int {
	s.clock.CatchUp()
	dropped := 0
	for range min(shards, len(s.shards)) {
		at := int((s.nextShard.Add(1) - 1) % uint64(len(s.shards)))
		dropped += s.sweepShard(at)
		if stash := s.budget.stash.Load(); stash != nil {
			stash.dropErased(at)
		}
	}
	return dropped
}

func (s *Store) sweepShard(partition int) int {
	sh := &s.shards[partition]
	sh.mu.Lock()
	defer sh.mu.Unlock()
	if sh.role != roleOwner {
		return 0 // a paused partition may be in a handover, and a replica drops only what its owner drops
	}
	now := s.now()
	dropped := 0
	current := s.currentLimit.Load()
	spare := int(s.keptWriters.Load())
	if now.Clock.UnixNano()-int64(sh.writer) < int64(compactionDelay) {
		spare = -1
	}
	long := false
	var unbilled unique.Handle[algo.Rule]
	// Iterate backwards: a removal moves the last bucket, which was already visited, into the gap.
	for i := len(sh.entries) - 1; i >= 0; i-- {
		b := &sh.entries[i]
		if s.isErased(b.key, &b.Cell) {
			sh.drop(i, now.Mono)
			s.keys.Add(-1)
			dropped++
			continue
		}
		if current != nil {
			sh.followEdit(i, *current, &unbilled, now)
		}
		if spare >= 0 && b.Rule.Value().IsQuota() {
			long = s.compact(sh, i, spare, now) || long
		}
		lossless := b.Full(now)
		if !lossless && b.Idle(now) < time.Duration(max(s.idleTTL, 1)) {
			continue
		}
		if b.Locked(now) {
			continue
		}
		if lossless && b.Needed(now) {
			sh.transform(i, now, (*entry).DropExpired)
			continue
		}
		s.countDropped(b, now)
		sh.drop(i, now.Mono)
		s.keys.Add(-1)
		dropped++
	}
	if long && spare == 0 {
		// Only usage counters older than the owner's id can be summed into one. With a new id, the next sweep can sum all of them.
		sh.writer = s.writers.next(partition, s.clock.UnixNano())
	}
	return dropped
}

// FollowEdits registers a function that fills in the current limit for the key of a Take. It is called while a
// partition is locked. A bucket normally adopts an edited limit only with its next check. Without this function, the
// sweep would expire an idle key's usage under the old limit, even if the new one has a longer period.
func (s *Store) FollowEdits(current func(*Take)) { s.currentLimit.Store(&current) }

// SpareUsage registers a function that reports whether the named limit was edited in a way that would lose billed usage. The sweep
// then keeps idle buckets on their old limit, so that the edit can be undone. isAtRisk is called while a partition is locked.
func (s *Store) SpareUsage(isAtRisk func(name string) bool) { s.isAtRisk.Store(&isAtRisk) }

// spares reports whether an idle bucket must keep its old quota, because switching to t.Limit would lose billed usage.
func (s *Store) spares(b *entry, t *Take) bool {
	own, isAtRisk := b.Rule.Value().Limit, s.isAtRisk.Load()
	// Any quota may have billed usage: an idle bucket may have missed the edit that turned on Billing.Keep.
	mayLoseUsage := own.IsQuota() && !t.Limit.Preserves(Limit(own))
	return mayLoseUsage && isAtRisk != nil && (*isAtRisk)(t.Name)
}

// followEdit switches the bucket at position i to the current version of its limit, if that saves its usage from expiry or
// eviction. unbilled caches the last quota found to be still without Billing.Keep, so most of its buckets skip the lookup.
func (s *shard) followEdit(i int, current func(*Take), unbilled *unique.Handle[algo.Rule], now calendar.Moment) {
	b := &s.entries[i]
	// A bucket that only stores its previous period would expire by its old Billing.Keep, which an edit may have raised.
	hasOnlyHistory := b.Rule.Value().KeepsUsage() && b.Deficit() <= 0
	expires := hasOnlyHistory || b.ExpiresBy(now.Mono+int64(2*sweepRound), now)
	mayBecomeBilled := b.Rule != *unbilled && b.Rule.Value().IsQuota() && !b.Rule.Value().KeepsUsage()
	if !expires && !mayBecomeBilled {
		return
	}
	t := b.asPeek()
	current(&t)
	if !expires && !algo.Limit(t.Limit).KeepsUsage() {
		*unbilled = b.Rule
		return
	}
	if s.account.store.spares(b, &t) {
		return
	}
	s.transform(i, now, func(b *entry, now calendar.Moment) algo.Change { return b.Prolong(t.request(), now) })
}

// asPeek returns a Take that peeks at this bucket, with its own limit and billing day.
func (b *entry) asPeek() Take {
	r := b.Rule.Value()
	return Take{Name: r.Name, Key: b.key(), Limit: Limit(r.Limit), Version: r.Version, AnchorDay: uint8(r.Billing().AnchorDay)}
}
