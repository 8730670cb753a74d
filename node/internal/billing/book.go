// Package billing records the definitions (terms) under which each quota has counted usage, so that an edit of a limit
// cannot lose billed usage unnoticed (I18).
//
// A bucket adopts the definition of whichever check reaches it, so the current limits do not show what earlier ones have done to
// it. The [Book] therefore records an era, a span of time, for each definition under which a limit was checked. Comparing the
// eras with the current definition gives the gaps, the times for which a usage report may lack checks:
//
//   - Terms that conflict with a billed era put its usage at risk. That is an open gap until they are undone, and
//     --protect-usage refuses them.
//   - An era that conflicts with the terms in force has damaged their usage. That gap stays. An edit that is undone
//     before any check has no era, and so leaves none.
//   - Accepting an era's gap ends its protection. --discard-usage does the same, and erases the usage (erasure.go).
//
// The book is a state-based CRDT. It travels and is saved with the register of gaps, so a node has it before it gets any
// bucket, and Redis has it even if no node has a disk. It is not part of the limits, since their rollback is what it
// guards against. Dates are Unix nanoseconds.
//
// era.go has the data, verdict.go the rules, book.go records checks, sync.go merges, gaps.go lists and accepts, and protect.go
// serves the registry of limits.
package billing

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/tokenring/tokenring/node/limits"
)

// A Book is the billing history of a cluster: under which definitions each quota was checked, and when. It is safe for
// concurrent use, and calls nothing that locks while it holds its own lock.
type Book struct {
	limits func() *limits.Set
	now    func() time.Time
	hooks  Hooks
	wake   chan struct{} // signals Run that it has work

	current    atomic.Pointer[inForce]
	hasChanges atomic.Bool // whether the map changed has entries; readable without the lock
	erased     sync.Map    // the names of the limits that have erasures, so that the buckets of others need no lock
	// pins has the definitions that --protect-usage keeps in force, by limit. The map is replaced on each change.
	// applied is the last such map that the registry of limits has acted on.
	pins, applied atomic.Pointer[map[string]limits.Terms]

	mu           sync.Mutex // guards the fields below, and those of all watches that are not atomic
	histories    map[string]*History
	changed      map[string]bool  // the names that the next call of Changes returns
	restored     map[string]bool  // the quotas that have buckets on disk
	mayBeBilled  map[string]bool  // the limits whose histories are saved and sent even if they have no quota
	oldestKept   map[string]int64 // for the next Poll: when the oldest period of each quota in use began
	joined       bool             // this node has received the cluster's edits of limits
	assumesUsage bool             // Resume treats each billed quota as used: see AssumeUsage
	isAlone      bool             // at the last check, this node had reached no node that it should join
	isUrgent     bool             // a change should not wait for the next periodic write
}

// inForce is an immutable snapshot of the current limits, with a tracker of the checks (a watch) for each.
type inForce struct {
	set     *limits.Set
	watches map[string]*watch
}

// A watch tracks the checks under one definition of a limit, for as long as that is in force on this node.
type watch struct {
	name    string
	terms   limits.Terms
	billing limits.Billing
	since   int64
	// counted is set if a check that a bucket counts was recorded since the last Poll, and uncounted if one was allowed
	// without being counted. Further checks of the same sort then skip the lock.
	counted, uncounted atomic.Bool

	wasChecked  bool
	wasLookedUp bool  // findUsage has searched the buckets for usage under this definition
	reopensAt   int64 // if the loss of this definition's usage was accepted: from when a check revokes that; else 0
}

// reopenAfter is how long a node may keep checking under a definition whose usage an operator has discarded, before
// that counts as new usage. The edit that replaces the definition may not have arrived yet.
const reopenAfter = int64(time.Minute)

// New returns an empty book. Both functions must not block. current returns the limits in force, and may be nil.
func New(current func() *limits.Set, now func() time.Time) *Book {
	b := &Book{
		limits: current, now: now, wake: make(chan struct{}, 1),
		histories: map[string]*History{}, changed: map[string]bool{}, restored: map[string]bool{}, mayBeBilled: map[string]bool{},
		oldestKept: map[string]int64{},
	}
	b.current.Store(new(inForce))
	b.pins.Store(&map[string]limits.Terms{})
	b.applied.Store(b.pins.Load())
	return b
}

// Checked records that the named limit is about to decide a check. counted is false if the check is allowed without
// being counted in any bucket.
func (b *Book) Checked(set *limits.Set, name string, counted bool) {
	if current := b.current.Load(); current.set == set {
		if w := current.watches[name]; w == nil || w.flag(counted).Load() {
			return
		}
	}
	isAlone := b.hooks.Alone != nil && b.hooks.Alone()
	b.mu.Lock()
	defer b.mu.Unlock()
	b.isAlone = isAlone
	now := b.follow()
	e := set.Find(limits.ID{Limit: name})
	if e == nil {
		return
	}
	w := b.current.Load().watches[name]
	if w == nil || w.terms != e.Terms { // the limit was edited after the check had read it
		w = &watch{name: e.Limit, terms: e.Terms, billing: e.Billing()}
	}
	b.record(w, counted, now)
	w.flag(counted).Store(true)
}

func (w *watch) flag(counted bool) *atomic.Bool {
	if counted {
		return &w.counted
	}
	return &w.uncounted
}

// follow updates b.current if the limits have changed, and returns the time in Unix nanoseconds. The caller holds the lock.
func (b *Book) follow() (now int64) {
	now = b.now().UnixNano()
	if b.limits == nil {
		return now
	}
	before, set := b.current.Load(), b.limits()
	if set == before.set {
		return now
	}
	next := &inForce{set, make(map[string]*watch, len(before.watches))}
	for name := range set.Names() {
		w := before.watches[name]
		if e := set.Find(limits.ID{Limit: name}); e != nil && (w == nil || w.terms != e.Terms) {
			w = b.newWatch(e, w, now)
		}
		if w != nil {
			next.watches[name] = w
		}
	}
	for name, w := range before.watches {
		if next.watches[name] != w {
			b.advanceKept(before.set, w, now)
			b.markChanged(name) // so that other nodes learn exactly when the old definition ended
		}
	}
	b.current.Store(next)
	return now
}

// newWatch starts to track the checks under the definition e. previous tracks the definition that e replaces, and may be nil.
func (b *Book) newWatch(e *limits.Entry, previous *watch, now int64) *watch {
	w := &watch{name: e.Limit, terms: e.Terms, billing: e.Billing(), since: now}
	if previous != nil && previous.billing == w.billing {
		w.wasChecked, w.wasLookedUp, w.reopensAt = previous.wasChecked, previous.wasLookedUp, previous.reopensAt
	} else if known := b.histories[w.name].find(w.billing); known != nil && known.isAccepted() {
		w.reopensAt = now
	}
	if w.billing.Keep() > 0 {
		b.create(w.name, now)
		b.signal()
	}
	return w
}

// record adds a check to the history of its limit, under the definition of w. The caller holds the lock.
func (b *Book) record(w *watch, counted bool, now int64) {
	e := b.eraOf(w, now)
	e.Adopted = w.since
	e.Until = readableUntil(&w.terms, w.billing, now)
	if !counted {
		e.Uncounted = now
	}
	if known := b.histories[w.name].find(w.billing); known != nil && known.isAccepted() {
		if w.reopensAt == 0 {
			w.reopensAt = now + reopenAfter
		}
		if b.joined && now >= w.reopensAt {
			e.Round, w.reopensAt = known.Round+1, 0
		}
	} else {
		w.reopensAt = 0
	}
	isFirst := !w.wasChecked
	w.wasChecked = true
	b.add(w.name, e, now)
	if w.billing.Keep() > 0 {
		b.addSource(w.name, sourceOf(e))
	}
	// An isolated node cannot know which limits the cluster bills. So it saves the history of each, and can report these
	// checks even after a restart.
	if b.isAlone {
		b.mayBeBilled[w.name] = true
		b.markChanged(w.name)
	}
	if isFirst && (b.isAlone || b.histories[w.name].wasBilled()) {
		b.isUrgent = true
		b.signal()
	}
}

// eraOf returns a record that the definition of w is in force now, to be merged into its limit's history.
func (b *Book) eraOf(w *watch, now int64) *era {
	e := &era{billing: w.billing, First: now, Last: now}
	if w.billing.Quota.IsQuota() {
		e.Terms = w.terms
	}
	if b.joined {
		e.Defined = w.since
	}
	if !b.hooks.Protect {
		e.Unprotected = now
	}
	return e
}

// advance records the checks that have only seen w's flags set, and notes in the history that w's definition is still in
// force. It reports whether any bucket may use that definition. The caller holds the lock.
func (b *Book) advance(w *watch, now int64) (hasBuckets bool) {
	for _, counted := range []bool{true, false} {
		if w.flag(counted).Swap(false) {
			b.record(w, counted, now)
		}
	}
	h := b.histories[w.name]
	e := h.find(w.billing)
	if e == nil || !b.joined {
		return false
	}
	hasBuckets = w.wasChecked || h.isLatest(e) || h.protected(now) == e
	if hasBuckets && !e.isAccepted() {
		b.add(w.name, b.eraOf(w, now), now)
	}
	return hasBuckets
}

// advanceKept is advance, and notes for the next Poll which periods w's definition has deleted. An edit may replace that definition
// between the end of a period and that Poll.
func (b *Book) advanceKept(set *limits.Set, w *watch, now int64) {
	if b.advance(w, now) && w.billing.Quota.IsQuota() {
		begin, _ := set.Resolve(w.name, "").Limit.Period(time.Unix(0, now).Add(-w.billing.Keep()))
		b.oldestKept[w.name] = max(b.oldestKept[w.name], begin.UnixNano())
	}
}

// Poll brings the history up to date. Call it at least once per second. joined says that this node has received the
// cluster's edits of limits. For each quota in use, onQuota gets the time of its first check, and the time up to which
// its periods were deleted because keep_usage had passed. onQuota must not call the book.
func (b *Book) Poll(joined bool, onQuota func(name string, first, discarded int64)) {
	b.mu.Lock()
	defer b.mu.Unlock()
	now := b.follow()
	if joined && !b.joined {
		b.joined = true
		b.signal()
	}
	watches := b.current.Load().watches
	for name, h := range b.histories {
		w := watches[name]
		if w != nil {
			b.advanceKept(b.current.Load().set, w, now)
		}
		if date, isInUse := b.oldestKept[name]; isInUse {
			onQuota(name, h.firstQuotaCheck(), date)
			delete(b.oldestKept, name)
		}
		if w == nil && h.isObsolete(now) {
			delete(b.histories, name)
			delete(b.mayBeBilled, name)
		}
		b.updatePin(name, now)
	}
}

// InUse reports whether any quota has counted billed usage, or this node is isolated and so cannot rule that out.
func (b *Book) InUse() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, h := range b.histories {
		if h.wasBilled() {
			return true
		}
	}
	return b.isAlone
}
