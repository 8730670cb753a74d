package bucket

import (
	"slices"
	"time"

	"github.com/tokenring/tokenring/bucket/internal/calendar"
	"github.com/tokenring/tokenring/bucket/internal/ledger"
)

// Linked takes are operations on several buckets that are applied all or not at all. They are decided in one step, under
// the lock of their partition and with one reading of the clock:
//
//	dry run of each ─> all allow ─> apply all, with the longest of their waits
//	                └> one denies ─> apply only the denied ones, which take nothing but may begin a lockout
//
// If one take has to wait for tokens, all must wait as long. The dry runs are then repeated with that wait, since a
// bucket may be unable to reserve tokens so far ahead.
//
// A new bucket needs room, and eviction cannot run under the lock. So if the takes are allowed and a bucket is missing,
// the store unlocks, reserves room, and starts again.

// LinkedPrefix returns how many leading takes are linked with each other: see Take.Linked. That is 1 if the first one is
// not linked. The slice must not be empty.
func LinkedPrefix(takes []Take) int {
	n := 1
	for n < len(takes) && takes[n-1].Linked && takes[n].Partition == takes[0].Partition {
		n++
	}
	return n
}

// A linkedTake is one take of a call of TakeAll, with what the store knows about its bucket.
type linkedTake struct {
	hash    uint32
	at      int  // position of the bucket in the shard, or -1; valid while the shard is locked
	hasRoom bool // room for a new bucket is reserved, and the bucket is not inserted yet
	room    room
	created bool  // the bucket is new
	grown   int64 // bytes that the take has added to the store
}

// TakeAll decides takes of different buckets in one partition together: outs[i] is the outcome of takes[i]. If a take or
// a dry run without Take.Shadow is denied, nothing is taken from any bucket: see Outcome.Withheld. If there is an error,
// all outcomes have it.
//
// If rate limits reserve future tokens, all their takes get the same Wait, and each bucket is charged as of the end of
// that wait. The wait is at most the shortest of their MaxWait.
func (s *Store) TakeAll(takes []Take, outs []Outcome) {
	var space [16]linkedTake // avoids an allocation: a node links at most 16 takes
	all := space[:0]
	for i := range takes {
		all = append(all, linkedTake{hash: s.hash(takes[i].Key)})
	}
	for !s.tryTakeAll(takes, outs, all) {
		if !s.reserveMissing(takes, all) {
			failAll(outs, ErrFull)
			break
		}
	}
	for i := range all {
		switch l := &all[i]; {
		case l.hasRoom:
			s.keys.Add(-1)
		case l.grown > 0:
			s.makeRoomAfter(&takes[i], &outs[i], !l.created, l.grown)
		}
	}
}

func failAll(outs []Outcome, err error) {
	for i := range outs {
		outs[i] = Outcome{Err: err}
	}
}

// lacksRoom reports whether the take t has to create its bucket, and has no room for it yet.
func (s *Store) lacksRoom(t *Take, l *linkedTake) bool {
	return l.at < 0 && !l.hasRoom && t.Op().Fits(t.Limit) && s.needsBucket(t)
}

// reserveMissing reserves room for the buckets that tryTakeAll has not found, and reports whether there is enough. Each
// take reserves at most once, so TakeAll ends even if the room for one bucket is made by evicting another.
func (s *Store) reserveMissing(takes []Take, all []linkedTake) bool {
	for i := range all {
		if l := &all[i]; s.lacksRoom(&takes[i], l) {
			holdsRoom := slices.ContainsFunc(all, func(other linkedTake) bool { return other.hasRoom })
			l.room, l.hasRoom = s.reserveRoom(&takes[i], l.hash, holdsRoom)
			if !l.hasRoom {
				return false
			}
		}
	}
	return true
}

// tryTakeAll is TakeAll for takes whose buckets exist or have room. Otherwise it takes nothing, and returns false.
func (s *Store) tryTakeAll(takes []Take, outs []Outcome, all []linkedTake) (done bool) {
	sh := &s.shards[takes[0].Partition]
	sh.mu.Lock()
	defer sh.mu.Unlock()
	now := s.now()
	if err := s.checkDeciding(sh, now); err != nil {
		failAll(outs, err)
		return true
	}
	for i := range takes {
		all[i].at = sh.find(all[i].hash, takes[i].Name, takes[i].Key)
	}
	start, allowed := sh.dryRunAll(takes, outs, all, 0, now)
	if allowed && start > 0 {
		_, allowed = sh.dryRunAll(takes, outs, all, start, now)
	} else {
		start = 0
	}
	if !allowed {
		sh.denyAll(takes, outs, all, start, now)
		return true
	}
	for i := range takes {
		if s.lacksRoom(&takes[i], &all[i]) {
			return false
		}
	}
	sh.applyAll(takes, outs, all, start, now)
	return true
}

// dryRunAll does a dry run of each take whose denial would stop the others, and stores the results in outs. start is the
// minimum wait of each. It returns the longest wait, and whether all are allowed. The caller holds the lock.
func (s *shard) dryRunAll(
	takes []Take, outs []Outcome, all []linkedTake, start time.Duration, now calendar.Moment,
) (wait time.Duration, allowed bool) {
	maxWait := sharedMaxWait(takes)
	allowed = true
	for i := range takes {
		t, l, o := &takes[i], &all[i], &outs[i]
		if !t.canVeto() {
			continue
		}
		l.grown += s.decideLinked(l.at, t.asDryRun(maxWait), start, now, o)
		// The dry run ignores the lease id. A retried acquire is allowed if its lease is active, and denied if it was released.
		if t.Op() == OpAcquire && t.Op().Fits(t.Limit) && l.at >= 0 {
			switch active, released := s.entries[l.at].HasLease(ledger.LeaseID(t.Lease), now); {
			case active:
				o.Allowed, o.RetryAfter = true, 0
			case released:
				o.Allowed = false
			}
		}
		allowed = allowed && o.Allowed
		wait = max(wait, o.Wait)
	}
	return wait, allowed
}

// canVeto reports whether a denial of the take stops the takes that it is linked with. A charge stops none, since its
// tokens are counted even if it is denied.
func (t *Take) canVeto() bool { return t.Asks() && t.Op() != OpCharge && !t.Shadow }

// sharedMaxWait returns the lowest MaxWait of the takes and their limits. It skips takes whose denial would not stop the others.
func sharedMaxWait(takes []Take) time.Duration {
	longest := LongestWait
	for i := range takes {
		if t := &takes[i]; t.canVeto() {
			longest = min(longest, t.MaxWait, t.Limit.Options().MaxWait)
		}
	}
	return longest
}

// asDryRun returns an operation that changes nothing. It is a dry run with this MaxWait if t can be denied, and
// otherwise a peek. An operation that its limit does not support stays as it is, to be denied.
func (t Take) asDryRun(maxWait time.Duration) Take {
	if !t.Op().Fits(t.Limit) {
		return t
	}
	if t.Op().Consumes() && !t.Charge {
		t.DryCost = t.Cost
	}
	t.Cost = 0
	t.Charge = false
	t.Locks = false
	t.Pause = 0
	t.Lease = LeaseID{}
	t.MaxWait = maxWait
	return t
}

// applyAll applies linked takes after their dry runs have allowed them. start is the common wait of those that could
// have stopped the others (see canVeto). The caller holds the lock.
func (s *shard) applyAll(takes []Take, outs []Outcome, all []linkedTake, start time.Duration, now calendar.Moment) {
	for i := range takes {
		t, l := &takes[i], &all[i]
		if l.at < 0 {
			l.at = s.find(l.hash, t.Name, t.Key) // takes that wrongly name one bucket twice must not insert it twice
		}
		if l.at < 0 && l.hasRoom {
			l.at = len(s.entries)
			l.grown += s.insertFull(t, l.hash, l.room.flags, now) - l.room.freed
			l.hasRoom, l.created = false, true
		}
		ownStart := start
		if !t.canVeto() {
			ownStart = 0
		}
		l.grown += s.decideLinked(l.at, *t, ownStart, now, &outs[i])
	}
}

// denyAll completes the outcomes of linked takes after the dry run of at least one was denied. It takes no tokens. start
// is the minimum wait that the dry runs used. The caller holds the lock.
func (s *shard) denyAll(takes []Take, outs []Outcome, all []linkedTake, start time.Duration, now calendar.Moment) {
	maxWait := sharedMaxWait(takes)
	for i := range takes {
		switch t, l, o := takes[i], &all[i], &outs[i]; {
		case !t.canVeto():
			l.grown += s.decideLinked(l.at, t.asDryRun(t.MaxWait), 0, now, o)
			o.Withheld, o.Wait = true, 0
		case o.Allowed:
			o.Withheld, o.Wait = true, 0
		case start > 0: // denied only because it cannot wait as long as the other takes, so it must not lock the key out
			o.RetryAfter = start
		default:
			t.MaxWait = maxWait
			l.grown += s.decideLinked(l.at, t, 0, now, o)
		}
	}
}

// decideLinked applies t to the bucket at position i, and returns by how many bytes that has grown. If i is -1, it decides
// as a full bucket would. start is how long a take has to wait at least. The caller holds the lock.
func (s *shard) decideLinked(i int, t Take, start time.Duration, now calendar.Moment, o *Outcome) (grown int64) {
	*o = Outcome{}
	switch {
	case !t.Op().Fits(t.Limit):
		o.Decision = Mismatch(t.Limit)
	case i < 0:
		req := t.request()
		req.Start = start
		o.set(&t, new(req.DecideFull(now)), "")
	case start > 0:
		return s.applyRequest(i, &t, start, now, o)
	default:
		return s.apply(i, &t, now, o)
	}
	return 0
}
