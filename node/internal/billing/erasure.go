package billing

import (
	"cmp"
	"fmt"
	"maps"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/node/usage"
)

const discardFlag = "--discard-usage"

// An erasure says that an operator has discarded all that a quota had counted in periods of one kind. Accepting the gap is not
// enough, since a bucket would carry its usage over to the next definition, where it would be billed again.
type erasure struct {
	At      int64  `json:"at"`
	Resumed int64  `json:"resumed,omitempty"` // since when usage in these periods counts again; 0 if no edit has said so
	By      string `json:"by,omitempty"`
}

// merge keeps the later erasure, and of that the earliest resumption: a later one would erase usage that counts.
func (x erasure) merge(in erasure) erasure {
	resumedEarlier := in.At == x.At && in.Resumed != 0 && (x.Resumed == 0 || in.Resumed < x.Resumed)
	if in.At > x.At || resumedEarlier {
		return in
	}
	return x
}

func (x erasure) until() int64 { return max(x.At, x.Resumed) }

// isRetired reports whether the limit has not returned to periods whose usage was erased. A node that returns to them by starting
// with another limits file records no resumption, but its checks show it.
func (h *History) isRetired(kind string) bool {
	x, isErased := h.Erasures[kind]
	hasReturned := func(e *era) bool { return e.Adopted > x.At && !e.isAccepted() && e.billing.Quota.Kind() == kind }
	return isErased && x.Resumed == 0 && !h.has(hasReturned)
}

// lostBy returns the kinds of periods whose usage is erased if an operator discards it in favor of the next definition. There are none
// if that continues some billed usage, if only for a shorter time.
func (h *History) lostBy(next limits.Billing, now int64) (kinds []string) {
	isBilled := func(e *era) bool { return e.isBilled(now) }
	if !h.has(isBilled) || h.has(func(e *era) bool { return isBilled(e) && e.sharesBuckets(next) }) {
		return nil
	}
	for _, e := range h.Eras {
		if e.billing.Quota.IsQuota() { // an idle bucket may still have the periods of any earlier definition
			kinds = append(kinds, e.billing.Quota.Kind())
		}
	}
	return kinds
}

// sharesBuckets reports whether another definition counts in the same buckets and periods.
func (e *era) sharesBuckets(other limits.Billing) bool {
	return e.billing.Quota.Kind() == other.Quota.Kind() && !conflictOf(e.billing, other).movesUsage()
}

// erasureGaps returns the gap of a limit that has returned to a definition whose usage was erased. No other era shows that loss.
func (h *History) erasureGaps(w *watch) []usage.Interval {
	x := h.Erasures[w.billing.Quota.Kind()]
	if !h.has(func(e *era) bool { return e.First < x.At && e.sharesBuckets(w.billing) }) {
		return nil
	}
	return []usage.Interval{{Reason: usage.NotKept, To: x.until(), Accepted: usage.Acceptance{At: x.At, By: x.By, Reason: discardFlag}}}
}

// addErasure merges an erasure into the history of a limit. The caller holds the lock.
func (b *Book) addErasure(name, kind string, in erasure) {
	h := b.history(name)
	merged := h.Erasures[kind].merge(in)
	if merged == h.Erasures[kind] {
		return
	}
	all := map[string]erasure{}
	maps.Copy(all, h.Erasures)
	all[kind] = merged
	h.Erasures = all
	b.erased.Store(name, true)
	b.markChanged(name)
}

// Erasure is the argument of [bucket.Store.FollowErasures].
func (b *Book) Erasure(name string, l bucket.Limit) (before int64, isRetired bool) {
	if _, ok := b.erased.Load(name); !ok {
		return 0, false
	}
	kind := l.Kind()
	b.mu.Lock()
	defer b.mu.Unlock()
	h := cmp.Or(b.histories[name], new(History))
	return h.Erasures[kind].until(), h.isRetired(kind)
}

// PrepareEdit returns what must be done before a limit gets the next definition, or nil. erases says that this erases usage.
//
// The step runs without the lock of the registry. It returns when the other nodes know of the erasure, since a check under the
// next definition could otherwise carry the usage over.
func (b *Book) PrepareEdit(next *limits.Entry, discards bool) (step func() error, erases bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	now := b.follow()
	name, h := next.Limit, b.histories[next.Limit]
	if h == nil {
		return nil, false
	}
	var lost []string
	if discards {
		lost = h.lostBy(next.Billing(), now)
	}
	kind := next.Billing().Quota.Kind()
	if lost == nil && !h.isRetired(kind) {
		return nil, false
	}
	startsAnew := lost != nil || b.watchOf(name).since == 0
	record := func() { b.recordErasure(name, next.By, lost, kind, startsAnew) }
	return func() error {
		record()
		err := b.Publish()
		if lost == nil || b.hooks.Delete == nil {
			return nil // the periodic writes and heartbeats try again
		}
		if err == nil {
			err = b.hooks.Delete(name)
		}
		record() // checks during the deletion may be erased too
		if err != nil {
			return fmt.Errorf("limit %q is unchanged, since its usage could not all be erased: repeat the command: %w", name, err)
		}
		return nil
	}, lost != nil
}

// recordErasure erases the usage of some kinds of periods, and lets that of the next kind count again.
func (b *Book) recordErasure(name, by string, lost []string, next string, startsAnew bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	now, h := b.follow(), b.history(name)
	for _, kind := range lost {
		b.addErasure(name, kind, erasure{At: max(now, h.Erasures[kind].At+1), By: by})
		for _, e := range h.Sources {
			b.addSource(name, e.accepted(by, discardFlag, now))
		}
	}
	if x := h.Erasures[next]; h.isRetired(next) {
		x.Resumed = x.At
		if startsAnew { // this includes the checks that came while the erasure was spreading
			x.Resumed = now
		}
		b.addErasure(name, next, x)
	}
}
