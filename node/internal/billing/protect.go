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
	// Publish saves the billing history, and sends it to the other nodes.
	Publish func(context.Context) error
	// Await waits for the latest billing histories of the other nodes.
	Await func(context.Context)
	// Alone reports whether the node has reached none of the nodes that it should join. It is called while a check is decided.
	Alone func() bool
	// Delete deletes all buckets of a quota. It is nil if the store follows Erasure instead.
	Delete func(name string) error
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

// updatePin recomputes which definition of a limit --protect-usage keeps in force, as Billed returns it. The caller holds the lock.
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

// Run enforces and publishes changes of the history, and looks for unrecorded usage, until ctx is done. That work is too
// slow for a check or for Poll.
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

// lookupTimeout is how long an operator's command waits to exchange the billing history with other nodes.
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

// findUsage searches the buckets for usage that the history lacks, and records it. Such usage was counted by an older
// release, or before keep_usage was set or raised. Unless again is set, each definition is searched only once.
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
		isRecorded := e != nil && e.billing.Keep() >= w.billing.Keep() && conflictOf(e.billing, w.billing) == noConflict
		// Without --protect-usage, the definition may be a mistake that no bucket has adopted yet, so do not record it as used.
		isTrusted := b.hooks.Protect || !h.isShared()
		if !isRecorded && isTrusted {
			all = append(all, w)
		}
	}
	return all
}

// AssumeUsage makes Resume treat each billed quota as used. Call it if Redis has no billing history or cannot be read,
// since it may still have buckets.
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
		first := now // --protect-usage keeps the oldest definition, so usage that is only assumed must not look older than real usage
		if b.restored[name] {
			first = 1 // buckets on disk prove the usage, so this definition counts as the oldest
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
		// Usage that was counted without keep_usage has carried over into the billed usage, so its loss is accepted too.
		// The exception is a definition that reports already list as a separate gap.
		isPart := e.billing.Keep() > 0 || (e.billing.Quota.IsQuota() && !h.judge(e, w, now).hasDamaged)
		if isPart && conflicts(e) {
			b.add(next.Limit, e.accepted(by, discardFlag, now), now)
		}
	}
	return true
}
