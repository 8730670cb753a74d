// Package denials caches denials: [Recent] for the failure policies, and [Floods] to spare the owner.
package denials

import (
	"hash/maphash"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/internal/kinds"
)

// Recent remembers what owners, their replicas or Redis have denied. Without it a client could send more checks than the
// owner can decide in time, and the failure policy would allow them.
//
// It is a set-associative cache. The hash has a random seed, so clients cannot choose keys that evict each other.
type Recent struct {
	seed  maphash.Seed
	start time.Time
	// When the last cached denial and the last token count expire. After both, an allowed operation has nothing to
	// update, and skips the lookup.
	denialsEnd, metersEnd deadline
	sets                  [1 << 12]denialSet
}

// A deadline is a time since Recent.start that only moves forward.
type deadline struct{ at atomic.Int64 }

func (d *deadline) isSet() bool { return d.at.Load() != 0 }

func (d *deadline) hasPassed(now time.Duration) bool { return int64(now) >= d.at.Load() }

// postpone moves the deadline to this time or later.
func (d *deadline) postpone(to time.Duration) {
	for at := d.at.Load(); at < int64(to); at = d.at.Load() {
		d.at.CompareAndSwap(at, int64(to+TTL)) // with a margin, so that it is rarely written
	}
}

type bucketID struct{ name, key string }

// hashOf returns the hash of the bucket of a take. The factor keeps the name and the key from being interchangeable.
func hashOf(seed maphash.Seed, t *bucket.Take) uint64 {
	return maphash.String(seed, t.Key) + 3*maphash.String(seed, t.Name)
}

type denialSet struct {
	mu      sync.Mutex // guards entries
	entries [8]denial
}

// A denial is the cache entry for the latest denied check of one bucket. Its times count from Recent.start.
type denial struct {
	hash    uint64
	burst   int64         // the denial holds up to this burst; Envoy and CL.THROTTLE change rules without a version
	cost    int64         // the smallest cost that is known to be denied; 0 if the bucket is overdrawn
	expires time.Duration // when the entry is forgotten; never after retry
	retry   time.Duration // when the bucket may allow this cost again
	// confirmed is when the bucket's replica last denied too, or 0.
	confirmed time.Duration
	meter     // counts what failure policies allow for the key, even after the denial has expired
}

// anyBurst is the value of denial.burst for a locked key, which is denied whatever its plan, cost or wait.
const anyBurst = math.MaxInt64

// TTL is how long a denial is remembered after the client was last denied.
const TTL = time.Second

// NewRecent returns an empty cache.
func NewRecent() *Recent {
	// start lies in the past, so that the zero times of unused entries count as expired.
	return &Recent{seed: maphash.MakeSeed(), start: time.Now().Add(-watchedFor)}
}

// set returns the set and the hash of a bucket. The rule's version is part of the hash, so an edit invalidates denials.
func (d *Recent) set(t *bucket.Take) (*denialSet, uint64) {
	h := hashOf(d.seed, t) + t.Version
	return &d.sets[h%uint64(len(d.sets))], h
}

// find returns the entry with a hash, which may have expired, or nil. The caller holds the lock.
func (s *denialSet) find(hash uint64) *denial {
	for i := range s.entries {
		if s.entries[i].hash == hash {
			return &s.entries[i]
		}
	}
	return nil
}

// oldest returns the entry that has been unused for longest. The caller holds the lock.
func (s *denialSet) oldest() *denial {
	e := &s.entries[0]
	for i := range s.entries {
		if s.entries[i].activeAt < e.activeAt {
			e = &s.entries[i]
		}
	}
	return e
}

// covers reports whether the denial still holds for this cost under the limit l.
func (e *denial) covers(l bucket.Limit, cost int64, now time.Duration) bool {
	return e != nil && now < e.expires && cost >= e.cost && l.Burst() <= e.burst
}

// denies reports whether the denial holds for a take, even after the longest wait that it accepts.
func (e *denial) denies(t *bucket.Take, now time.Duration) bool {
	return t.Asks() && e.covers(t.Limit, t.Wanted(), now) && (e.burst == anyBurst || e.retry-now > t.MaxWait)
}

// isDisprovedBy reports whether an allowed operation shows that the denial no longer holds.
func (e *denial) isDisprovedBy(t *bucket.Take, o *bucket.Outcome) bool {
	// A take that was withheld, because another limit denied its check, reports no wait and so proves nothing.
	gotAsMuch := t.Asks() && t.Wanted() >= e.cost && o.Wait == 0 && !o.Withheld
	return o.LockedFor == 0 && (t.Op().Restores() || gotAsMuch)
}

// end forgets the denial, but keeps the count of tokens that failure policies have allowed for the key.
func (e *denial) end() { *e = denial{hash: e.hash, meter: e.meter} }

// extend keeps an entry for another TTL. The caller holds the lock of its set.
func (d *Recent) extend(e *denial, now time.Duration) {
	e.expires = min(now+TTL, e.retry)
	d.denialsEnd.postpone(e.expires)
	d.watch(e, now)
}

// watch records a denial, so that what failure policies allow for the key stays capped. The caller holds the lock of e's set.
func (d *Recent) watch(e *denial, now time.Duration) {
	e.recordDenial(now)
	if e.used > 0 {
		d.metersEnd.postpone(now + watchedFor)
	}
}

// Add learns from a decision: it remembers a denial, and forgets one that an allowed operation disproves.
// took is the time from sending the operation to its response, and owner is the incarnation that has decided.
func (d *Recent) Add(t *bucket.Take, o *bucket.Outcome, sent time.Time, took time.Duration, owner uint64) {
	now := sent.Sub(d.start) + took
	if o.Allowed && d.denialsEnd.hasPassed(now) && d.metersEnd.hasPassed(now) {
		return
	}
	s, hash := d.set(t)
	s.mu.Lock()
	defer s.mu.Unlock()
	e := s.find(hash)
	r := reading{sentAt: now - took, receivedAt: now, owner: owner}
	r.setUsage(t, o)
	if o.Allowed && e.isMetered(t.Limit, now) {
		e.followOwner(t, &r)
	}
	if o.Allowed && e != nil && e.isDisprovedBy(t, o) {
		e.end()
	}
	if o.Allowed || !t.Asks() {
		return
	}
	burst, cost, retry := extentOf(t, o, now)
	if e == nil {
		e = s.oldest()
		*e = denial{hash: hash}
	}
	if !e.covers(t.Limit, cost-1, now) { // otherwise keep the cached denial of a smaller cost, which covers more checks
		e.burst, e.cost, e.retry = burst, cost, retry
		e.confirmed = 0
	}
	d.extend(e, now)
	// Ignore the usage that a replica reports. It can be too high, since a replica starts to refill only when a change arrives.
	if !t.Advisory {
		e.remember(t.Limit, &r)
	}
}

// extentOf returns which later checks a denial also applies to: those with at most this burst and at least this cost,
// until the time retry.
func extentOf(t *bucket.Take, o *bucket.Outcome, now time.Duration) (burst, cost int64, retry time.Duration) {
	cost, retry = t.Wanted(), math.MaxInt64
	if o.RetryAfter != bucket.Never {
		retry = now + min(o.RetryAfter, math.MaxInt64-now)
	}
	switch {
	case o.LockedFor > 0:
		return anyBurst, 0, now + o.LockedFor
	case t.Op() == bucket.OpCharge:
		cost = 0
	case kinds.RowOf(t.Limit).Leases: // expire soon, since a concurrency slot can be released at any time through any node
		retry = min(retry, now+TTL)
	}
	return t.Limit.Burst(), cost, retry
}

// confirmedFor is how long a replica's denial is reused without querying it again. Changes reach a replica about that often.
const confirmedFor = 20 * time.Millisecond

// AddFromReplica learns from the verdict of a replica. A replica lags, so it disproves only a denial that it has confirmed before.
func (d *Recent) AddFromReplica(t *bucket.Take, o *bucket.Outcome, at time.Time) {
	if !o.Allowed {
		d.Add(t, o, at, 0, 0)
	}
	s, hash := d.set(t)
	s.mu.Lock()
	defer s.mu.Unlock()
	switch e := s.find(hash); {
	case e == nil:
	case !o.Allowed:
		e.confirmed = at.Sub(d.start)
	default:
		if now := time.Since(d.start); e.isMetered(t.Limit, now) {
			r := reading{sentAt: at.Sub(d.start), receivedAt: now}
			r.setUsage(t, o)
			e.followReplica(t.Limit, &r)
		}
		if e.confirmed != 0 && e.isDisprovedBy(t, o) {
			e.end()
		}
	}
}

// JustConfirmed reports whether a cached denial applies to t, and the bucket's replica has denied too within confirmedFor.
func (d *Recent) JustConfirmed(t *bucket.Take) bool {
	s, hash := d.set(t)
	s.mu.Lock()
	defer s.mu.Unlock()
	e, now := s.find(hash), time.Since(d.start)
	return e.denies(t, now) && e.confirmed != 0 && now-e.confirmed < confirmedFor
}

// Has reports whether the bucket of a take has denied the same or a smaller cost within TTL, and would
// still deny it.
func (d *Recent) Has(t *bucket.Take) bool {
	s, hash := d.set(t)
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.find(hash).denies(t, time.Since(d.start))
}

// WillDeny reports whether this node denies a take if its owner is late. It does if a cached denial applies, or if
// failure policies have already allowed as much for the key as its limit could.
func (d *Recent) WillDeny(t *bucket.Take) bool {
	s, hash := d.set(t)
	s.mu.Lock()
	defer s.mu.Unlock()
	e, now := s.find(hash), time.Since(d.start)
	return e.denies(t, now) || e.isAboveCeiling(t, now)
}

// MinCost returns the smallest cost of a take that the bucket is known to deny, or 0.
func (d *Recent) MinCost(t *bucket.Take) int64 {
	s, hash := d.set(t)
	s.mu.Lock()
	defer s.mu.Unlock()
	if e := s.find(hash); e.covers(t.Limit, math.MaxInt64, time.Since(d.start)) {
		return max(e.cost, 1)
	}
	return 0
}

// Repeat records that this node has denied a take without the owner. So a client that keeps calling stays
// denied until its tokens return, however long the owner is slow.
func (d *Recent) Repeat(t *bucket.Take) {
	s, hash := d.set(t)
	s.mu.Lock()
	defer s.mu.Unlock()
	switch e, now := s.find(hash), time.Since(d.start); {
	case e.covers(t.Limit, t.Wanted(), now):
		d.extend(e, now)
	case e != nil:
		d.watch(e, now)
	}
}
