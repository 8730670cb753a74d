package billing

import (
	"cmp"
	"maps"
	"slices"
	"time"
)

// maxResets is for how many quota periods the resets of keys are remembered. If keys have their own billing days, one
// report can reach back that far.
const maxResets = 5

// add merges an era into the history of a limit. The caller holds the lock.
func (b *Book) add(name string, in *era, now int64) {
	h := b.history(name)
	if h.Sources == nil && in.isBilled(now) { // an older release records no sources
		b.addSource(name, sourceOf(in))
	}
	e := h.find(in.billing)
	if e == nil {
		h.Eras = append(h.Eras, in)
	} else {
		before := *e
		e.merge(in)
		if step := h.precision(e, now); before.rounded(step) == e.rounded(step) {
			return
		}
	}
	b.markChanged(name)
	b.updatePin(name, now)
}

func (b *Book) history(name string) *History {
	if b.histories[name] == nil {
		b.histories[name] = new(History)
	}
	return b.histories[name]
}

// precision returns by how much the timestamps of e must advance before the history is sent to other nodes again. They
// need to be exact only if reports show them as the bounds of a gap.
func (h *History) precision(e *era, now int64) time.Duration {
	isHarmed := func(other *era) bool { return other.isBilled(now) && other.billing.Conflict(e.billing) != "" }
	if e.isAccepted() || h.has(isHarmed) {
		return time.Second
	}
	return time.Minute
}

// rounded returns a copy of e with its advancing timestamps divided by step, so that a comparison ignores small changes.
func (e era) rounded(step time.Duration) era {
	e.Last /= int64(step)
	e.Unprotected /= int64(step)
	e.Uncounted /= int64(step)
	return e
}

// Created records when a limit became a quota, unless an earlier time is known.
func (b *Book) Created(name string, date int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.create(name, date)
}

func (b *Book) create(name string, date int64) {
	if h := b.history(name); date != 0 && (h.Created == 0 || date < h.Created) {
		h.Created = date
		b.mayBeBilled[name] = true
		b.markChanged(name)
	}
}

// addReset merges a reset into the history of a limit. The caller holds the lock.
func (b *Book) addReset(name string, in reset) {
	h := b.history(name)
	all := append(slices.Clone(h.Resets), in)
	slices.SortStableFunc(all, func(x, y reset) int { return cmp.Or(cmp.Compare(x.Period, y.Period), cmp.Compare(y.At, x.At)) })
	all = slices.CompactFunc(all, func(x, y reset) bool { return x.Period == y.Period })
	all = all[max(0, len(all)-maxResets):]
	if !slices.Equal(all, h.Resets) {
		h.Resets = all
		b.markChanged(name)
	}
}

// isShared reports whether other nodes need a history, which may be nil. They need none of a limit that never was a quota.
func (h *History) isShared() bool { return h != nil && (h.firstQuotaCheck() != 0 || len(h.Resets) > 0) }

func (b *Book) exports(name string) bool { return b.mayBeBilled[name] || b.histories[name].isShared() }

func (b *Book) markChanged(name string) {
	if b.exports(name) {
		b.changed[name] = true
		b.hasChanges.Store(true)
	}
}

// Changes returns the limits whose histories have changed since the last call.
func (b *Book) Changes() []string {
	if !b.hasChanges.Load() {
		return nil
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	names := slices.Collect(maps.Keys(b.changed))
	clear(b.changed)
	b.hasChanges.Store(false)
	return names
}

// Histories maps the names of limits to their histories.
type Histories map[string]History

// Export returns copies of the histories that includes selects, or of all if that is nil.
func (b *Book) Export(includes func(name string) bool) Histories {
	b.mu.Lock()
	defer b.mu.Unlock()
	all := Histories{}
	for name, h := range b.histories {
		if !b.exports(name) || (includes != nil && !includes(name)) {
			continue
		}
		copied := History{Resets: h.Resets, Created: h.Created, Erasures: h.Erasures}
		for _, e := range h.Eras {
			copied.Eras = append(copied.Eras, new(*e))
		}
		for _, e := range h.Sources {
			copied.Sources = append(copied.Sources, new(*e))
		}
		all[name] = copied
	}
	return all
}

// Merge adds what another book has exported.
func (b *Book) Merge(all Histories) {
	if len(all) == 0 {
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	now := b.now().UnixNano()
	for name, h := range all {
		h.Eras = slices.DeleteFunc(slices.Clone(h.Eras), func(e *era) bool { return e == nil })
		current := b.current.Load()
		isDeleted := current.set != nil && current.watches[name] == nil
		// Skip the expired history of a deleted limit, or nodes would keep restoring it to each other.
		if isDeleted && b.histories[name] == nil && h.isObsolete(now) {
			continue
		}
		b.mayBeBilled[name] = true
		b.create(name, h.Created)
		for _, in := range h.Sources {
			if in != nil {
				b.addSource(name, new(*in))
			}
		}
		for _, in := range h.Eras {
			e := *in
			e.billing = e.Terms.Billing()
			// This node cannot parse the quota, for example because this host lacks its time zone.
			isUnknown := e.Terms.Quota != "" && !e.billing.Quota.IsQuota()
			if !isUnknown {
				b.add(name, &e, now)
			}
		}
		for kind, x := range h.Erasures {
			b.addErasure(name, kind, x)
		}
		for _, r := range h.Resets {
			b.addReset(name, r)
		}
	}
}
