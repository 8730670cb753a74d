package denials

import (
	"hash/maphash"
	"strings"
	"sync/atomic"
	"time"

	"github.com/tokenring/tokenring/bucket"
)

// Floods denies takes from buckets of other nodes that are denied again and again, without a call to these nodes. So a
// client that ignores its denials costs the owner of its bucket ten messages per second and not thousands.
//
// Normal clients are never denied from the cache: a bucket must have denied FloodAfter checks within FloodTTL.
// Its denial then holds for FloodTTL, or until its next token refills. Nothing needs to be invalidated: tokens
// that are refunded through another node, or a new limit, count a moment later.
//
// In contrast, Recent also remembers single denials, without the details of the response, and is used only if the owner
// times out.
type Floods struct {
	seed  maphash.Seed
	start time.Time
	slots [1 << 10]atomic.Pointer[flood] // by the hash of the bucket; each has the flood that was seen last
}

// FloodAfter denials of one bucket within FloodTTL are a flood.
const (
	FloodAfter = 10
	FloodTTL   = 100 * time.Millisecond
)

// A flood is a series of denials of one bucket. It is immutable, so it can be read without a lock.
type flood struct {
	id      bucketID
	version uint64 // version of the rule that denied the checks
	limit   bucket.Limit
	cost    int64 // cost of the last denied check
	denied  int   // number of denials since begin
	// The first denial, the last denial, and the end of denying from the cache (0 if that has not begun), since Floods.start.
	begin, at, until time.Duration
	decision         bucket.Outcome // the last denial; its durations count from at
	node             string         // id of the owner
}

// NewFloods returns an empty cache.
func NewFloods() *Floods { return &Floods{seed: maphash.MakeSeed(), start: time.Now()} }

func (f *Floods) slot(t *bucket.Take) *atomic.Pointer[flood] {
	return &f.slots[hashOf(f.seed, t)%uint64(len(f.slots))]
}

// of returns the flood in a slot, or nil if that belongs to another bucket or rule than t.
func (f *Floods) of(slot *atomic.Pointer[flood], t *bucket.Take) *flood {
	now := slot.Load()
	if now != nil && now.version == t.Version && now.limit == t.Limit && now.id == (bucketID{t.Name, t.Key}) {
		return now
	}
	return nil
}

// Add records that another node has denied a take.
func (f *Floods) Add(t *bucket.Take, o *bucket.Outcome, node string) {
	slot, now := f.slot(t), time.Since(f.start)
	next := &flood{version: t.Version, limit: t.Limit, cost: t.Cost, denied: 1, begin: now, at: now, decision: *o, node: node}
	switch before := f.of(slot, t); {
	case before == nil:
		next.id = bucketID{strings.Clone(t.Name), strings.Clone(t.Key)} // a substring would keep its whole request in memory
	case now-before.begin < FloodTTL:
		next.id = before.id
		next.begin = before.begin
		next.denied = before.denied + 1
	case before.until > 0 && now-before.until < FloodTTL: // the flood continues after the cached denial has expired
		next.id, next.denied = before.id, FloodAfter
	default:
		next.id = before.id
	}
	if next.denied >= FloodAfter {
		next.until = now + FloodTTL
		if o.RetryAfter != bucket.Never {
			next.until = now + min(FloodTTL, o.RetryAfter)
		}
	}
	slot.Store(next)
}

// Lookup returns the denial of a take by the owner of its bucket, if that is known to hold still.
func (f *Floods) Lookup(t *bucket.Take) (d bucket.Outcome, node string, ok bool) {
	known := f.of(f.slot(t), t)
	if known == nil || known.until == 0 || t.Cost != known.cost {
		return d, "", false
	}
	now := time.Since(f.start)
	if retry := known.decision.RetryAfter; now >= known.until || retry != bucket.Never && retry-(now-known.at) <= t.MaxWait {
		return d, "", false
	}
	d = known.decision
	for _, left := range []*time.Duration{&d.RetryAfter, &d.ResetAfter, &d.LockedFor} {
		if *left != bucket.Never {
			*left = max(0, *left-(now-known.at))
		}
	}
	d.Paused = d.Paused && d.LockedFor > 0
	return d, known.node, true
}

// Forget drops what is known of a bucket that gets tokens back.
func (f *Floods) Forget(t *bucket.Take) {
	slot := f.slot(t)
	if now := slot.Load(); now != nil && now.id == (bucketID{t.Name, t.Key}) {
		slot.Store(nil)
	}
}
