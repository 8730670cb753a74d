package billing

import (
	"context"
	"maps"
	"time"

	"github.com/tokenring/tokenring/node/limits"
)

// Hooks connect a Book with the rest of its node. The functions are called without the book's lock, and may be nil.
type Hooks struct {
	Protect bool // the node runs with --protect-usage
	// OnBilled is called when the result of Billed has changed. With Protect, it must be set.
	OnBilled func()
	// Publish saves the book, and sends it to the other nodes.
	Publish func(context.Context) error
	// Await waits for the latest books of the other nodes.
	Await func(context.Context)
	// Alone reports whether the node has reached none of its seeds. It is called on the path of a check.
	Alone func() bool
	// HasUsage reports whether a report of a limit has any row.
	HasUsage func(ctx context.Context, name string) bool
}

// Connect sets the hooks. Call it before the node starts.
func (b *Book) Connect(h Hooks) { b.hooks = h }

// Protects reports whether the node runs with --protect-usage.
func (b *Book) Protects() bool { return b.hooks.Protect }

// Billed implements [limits.BilledUsage].
func (b *Book) Billed() map[string]limits.Terms { return *b.pins.Load() }

// IsBilled reports whether a limit has keep_usage, or still has usage from a time when it had.
func (b *Book) IsBilled(name string) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	now := b.follow()
	return b.watchOf(name).billing.Keep() > 0 || b.histories[name].has(func(e *era) bool { return e.isBilled(now) })
}

// updatePin brings the result of Billed up to date for one limit. The caller holds the lock.
func (b *Book) updatePin(name string, now int64) {
	var terms limits.Terms
	e := b.histories[name].protected(now)
	if e != nil {
		terms = e.Terms
	}
	if b.Billed()[name] == terms {
		return
	}
	pins := maps.Clone(b.Billed())
	pins[name] = terms
	if e == nil {
		delete(pins, name)
	}
	b.pins.Store(&pins)
	b.signal()
}

// Enforce makes the registry of limits apply --protect-usage to the latest billing history. Call it without any lock,
// after merging a peer's history and before using that peer's buckets.
func (b *Book) Enforce() {
	if pins := b.pins.Load(); pins != b.applied.Load() && b.hooks.Protect {
		b.hooks.OnBilled()
		b.applied.Store(pins)
	}
}

func (b *Book) signal() {
	select {
	case b.wake <- struct{}{}:
	default:
	}
}

// Run does the work that a check or a poll must not wait for, until ctx is done.
func (b *Book) Run(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-b.wake:
		}
		b.Enforce()
		b.mu.Lock()
		isUrgent := b.isUrgent
		b.isUrgent = false
		b.mu.Unlock()
		if isUrgent && b.hooks.Publish != nil {
			_ = b.hooks.Publish(ctx) // the periodic writes and heartbeats try again
		}
		b.findUsage(ctx, false)
	}
}

// lookupTimeout bounds the wait of a command for other nodes.
const lookupTimeout = 5 * time.Second

// Publish implements [limits.BilledUsage].
func (b *Book) Publish() error {
	if b.hooks.Publish == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), lookupTimeout)
	defer cancel()
	return b.hooks.Publish(ctx)
}

// Refresh implements [limits.BilledUsage].
func (b *Book) Refresh() {
	if b.hooks.Await == nil || len(b.unrecorded(true)) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), lookupTimeout)
	defer cancel()
	b.hooks.Await(ctx)
	b.findUsage(ctx, true)
}

// findUsage records usage that was counted by an earlier release, or before keep_usage was set or raised. Unless again is
// set, it looks at each definition once.
func (b *Book) findUsage(ctx context.Context, again bool) {
	for _, w := range b.unrecorded(again) {
		if b.hooks.HasUsage != nil && b.hooks.HasUsage(ctx, w.name) {
			b.mu.Lock()
			if now := b.follow(); b.watchOf(w.name).billing == w.billing {
				b.record(b.watchOf(w.name), true, now)
			}
			b.mu.Unlock()
		}
	}
}

// unrecorded returns the billed quotas that may have usage which the book lacks.
func (b *Book) unrecorded(again bool) (all []*watch) {
	b.mu.Lock()
	defer b.mu.Unlock()
	now := b.follow()
	for name, w := range b.current.Load().watches {
		h := b.histories[name]
		isDue := again || (b.joined && !w.wasLookedUp)
		if w.billing.Keep() == 0 || !isDue {
			continue
		}
		w.wasLookedUp = true
		e := h.protected(now)
		isRecorded := e != nil && e.billing == w.billing
		// Without --protect-usage, the definition may be a mistake that no bucket has adopted yet, so do not record it as used.
		isTrusted := b.hooks.Protect || !h.isShared()
		if !isRecorded && isTrusted {
			all = append(all, w)
		}
	}
	return all
}

// AssumeUsage makes Resume count each billed quota as used, for buckets in a Redis that has no book or cannot be read.
func (b *Book) AssumeUsage() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.assumesUsage = true
}

// Restored says that buckets of a quota are left from the last run. Call it before Resume.
func (b *Book) Restored(name string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.restored[name] = true
}

// Resume implements [limits.BilledUsage]. An older release saves no history, so this derives one from the limits of the last run.
func (b *Book) Resume(lastRun *limits.Set) {
	b.mu.Lock()
	defer b.mu.Unlock()
	now := b.now().UnixNano()
	for name := range lastRun.Names() {
		e := lastRun.Find(limits.ID{Limit: name})
		if e == nil || e.Quota == "" || b.histories[name].isShared() {
			continue
		}
		billing := e.Billing()
		mayHaveBuckets := b.restored[name] || (b.assumesUsage && billing.Keep() > 0)
		if !mayHaveBuckets {
			continue
		}
		first := now // the oldest era gets protected, and an assumed one must not win against a recorded one
		if b.restored[name] {
			first = 1 // the earliest date
		}
		b.add(name, &era{billing: billing, Terms: e.Terms, First: first, Last: now, Until: readableUntil(&e.Terms, billing, now)}, now)
	}
	clear(b.restored)
}

// Discard implements [limits.BilledUsage].
func (b *Book) Discard(next *limits.Entry, by string) (found bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	now := b.follow()
	h, w := b.history(next.Limit), b.watchOf(next.Limit)
	conflicts := func(e *era) bool { return !e.isAccepted() && e.billing.Conflict(next.Billing()) != "" }
	if !h.has(func(e *era) bool { return e.billing.Keep() > 0 && conflicts(e) }) {
		return false
	}
	for _, e := range h.Eras {
		// What was counted without keep_usage has become part of the billed usage, unless it has a gap of its own.
		_, damagedUntil := h.damage(e, w)
		isPart := e.billing.Keep() > 0 || (e.billing.Quota.IsQuota() && damagedUntil == 0)
		if isPart && conflicts(e) {
			b.accept(next.Limit, e, by, "--discard-usage", now)
		}
	}
	return true
}
