package bucket

import (
	"time"

	"github.com/tokenring/tokenring/bucket/internal/algo"
	"github.com/tokenring/tokenring/bucket/internal/calendar"
)

// When the owner's response to a check is late, the node asks the replica whether the key is exhausted, with a
// read-only dry run (Take.Advisory). The late check may itself have used the last tokens, and must not be denied for
// that. So a replica records when its nearly exhausted buckets last changed: see Outcome.Unchanged.

// takeAdvisory decides a dry run that even a replica may answer (Take.Advisory). It works on a clone of the bucket,
// since a peek could otherwise switch it to a newer limit or begin a new quota period.
func (s *Store) takeAdvisory(t *Take) (o Outcome) {
	hash := s.hash(t.Key)
	sh := &s.shards[t.Partition]
	sh.mu.Lock()
	defer sh.mu.Unlock()
	i := sh.find(hash, t.Name, t.Key)
	if i < 0 {
		o.Decision = Decision{Allowed: true, Burst: t.Limit.Burst(), Remaining: t.Limit.Burst()}
		return o
	}
	cell := sh.entries[i].Clone()
	now := s.now()
	now.Clock = s.clock.Stopped()
	s.eraseBefore(&cell, t.Limit, t.Version, now)
	dryRun := Take{ // leaves out Cost, Charge and Lease, so that it can only be a peek
		Limit: t.Limit, Version: t.Version, Since: t.Since, Own: t.Own, Replace: t.Replace, Planned: t.Planned,
		AnchorDay: t.AnchorDay, Tier: t.Tier, DryCost: t.DryCost, MaxWait: t.MaxWait,
	}
	if cell.Locked(now) {
		// A replica cannot reserve tokens for after a pause, so it denies the check. Otherwise the failure policy, which
		// decides when the owner does not respond, would let the caller start during the pause.
		dryRun.MaxWait = 0
	}
	r, _ := cell.Apply(dryRun.request(), now)
	o.Decision = Decision(r.Decision)
	if o.Allowed || o.LockedFor > 0 {
		return o
	}
	if unchanged := sh.account.recent.since(hash, t.Name, now); unchanged > 0 && !inDebt(&cell, dryRun, now) {
		o.Unchanged = unchanged
	}
	return o
}

// inDebt reports whether the bucket is below zero tokens, and a real check with the parameters of dryRun cannot have
// caused that. It may change the bucket.
func inDebt(cell *algo.Cell, dryRun Take, now calendar.Moment) bool {
	if dryRun.MaxWait > 0 || dryRun.Limit.Concurrent() {
		return false // reserving future tokens can itself go below zero, and a concurrency limit never does
	}
	dryRun.DryCost, dryRun.Charge = 0, true // a charge of zero is denied exactly if the bucket is below zero
	r, _ := cell.Apply(dryRun.request(), now)
	return !r.Allowed
}

// recentChanges records, for one replica partition, the last few changes to buckets that are nearly exhausted.
type recentChanges [8]recentChange

type recentChange struct {
	name string // name of the limit; one key can have buckets of several limits here, all with the same hash
	hash uint32 // hash of the bucket's key
	used bool
	at   int64 // time of the change, on the monotonic clock
}

// recordReplicaChange records that the owner has changed the bucket at position i of a replica. The caller holds the lock.
func (s *shard) recordReplicaChange(i int, now calendar.Moment) {
	b := &s.entries[i]
	if b.HasPlenty() {
		return
	}
	if s.account.recent == nil {
		s.account.recent = new(recentChanges)
	}
	all, oldest := s.account.recent, 0
	name := b.Rule.Value().Name
	for j := range all {
		if all[j].hash == b.hash && all[j].name == name {
			oldest = j
			break
		}
		if !all[j].used || all[j].at < all[oldest].at {
			oldest = j
		}
	}
	all[oldest] = recentChange{name: name, hash: b.hash, used: true, at: now.Mono}
}

// since returns how long ago a bucket changed, or 0 if it is not in the list. The list may be nil.
func (c *recentChanges) since(hash uint32, name string, now calendar.Moment) time.Duration {
	if c == nil {
		return 0
	}
	for _, last := range c {
		if last.used && last.hash == hash && last.name == name {
			return time.Duration(max(now.Mono-last.at, 1))
		}
	}
	return 0
}
