package rediskeys

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/limits"
)

const (
	pollInterval  = time.Second // how often an Extender looks for changed limits
	retryInterval = time.Minute // how long it pauses after an error from Redis
)

// Store rewrites the idle buckets of a limit in Redis. redisstore.Store implements it and documents the methods.
type Store interface {
	Prolong(ctx context.Context, name string, billing bucket.Billing, current func(*bucket.Take)) (int, error)
	ProlongWindow(ctx context.Context, name string, current func(*bucket.Take)) (int, error)
}

// An Extender extends the TTL of idle buckets in Redis when their limit changes. A bucket in use adopts a new limit
// with its next check, but an idle one would expire as its old limit says. The in-memory store needs no Extender,
// because its periodic sweep updates idle buckets.
type Extender struct {
	Store  Store
	Limits func() *limits.Set // returns the current limits
	// MustWait reports whether the buckets of a quota may lose billed usage under its current limit. It may be nil.
	MustWait func(name string) bool
	Logger   *slog.Logger
}

// Run follows the limits until ctx is done. It begins with a pass over all limits that may need one, because the limits
// file may have changed while the node was down.
func (e *Extender) Run(ctx context.Context) {
	var billing sync.WaitGroup
	billing.Go(func() { e.followBilling(ctx) })
	e.followWindows(ctx)
	billing.Wait()
}

// followBilling applies each quota's keep_usage (how long usage is retained for billing) and anchor_day (the day on
// which its periods begin) to its idle buckets in Redis, and does so again whenever these fields change.
func (e *Extender) followBilling(ctx context.Context) {
	applied := map[string]bucket.Billing{} // by limit name
	for {
		set := e.Limits()
		pause := pollInterval
		previous := applied
		applied = map[string]bucket.Billing{}
		for name := range set.Names() {
			rule := set.Resolve(name, "")
			if rule == nil || rule.Limit.Billing() == (bucket.Billing{}) {
				continue
			}
			billing := rule.Limit.Billing()
			if billing == previous[name] {
				applied[name] = billing
				continue
			}
			if e.MustWait != nil && e.MustWait(name) {
				continue
			}
			if err := e.applyBilling(ctx, set, name, billing); err != nil {
				pause = retryInterval
				continue
			}
			applied[name] = billing
		}
		select {
		case <-ctx.Done():
			return
		case <-time.After(pause):
		}
	}
}

// applyBilling rewrites the idle buckets of one quota, and logs the result. After an error, some buckets may still
// have their old TTL.
func (e *Extender) applyBilling(ctx context.Context, set *limits.Set, name string, billing bucket.Billing) error {
	keys, err := e.Store.Prolong(ctx, name, billing, limitSetter(set))
	if err != nil && ctx.Err() == nil {
		e.Logger.Warn("could not apply keep_usage and anchor_day to idle keys in Redis, so they may expire too early; retrying in a minute", "error", err)
	} else if keys > 0 {
		e.Logger.Info("applied keep_usage and anchor_day to idle keys in Redis", "limit", name, "keys", keys)
	}
	return err
}

// followWindows extends the TTL of each sliding window's idle buckets to the window's length, and does so again
// whenever a window has become longer.
func (e *Extender) followWindows(ctx context.Context) {
	lengths := windowLengths{}
	grown := map[string]bool{} // the names of the limits whose buckets in Redis still need a longer TTL
	var previous *limits.Set
	for {
		set := e.Limits()
		if set != previous {
			lengths.addNew(set)
			previous = set
		}
		lengths.update(set, grown)
		pause := pollInterval
		for name := range grown {
			_, err := e.Store.ProlongWindow(ctx, name, limitSetter(set))
			if err == nil {
				delete(grown, name)
				continue
			}
			pause = retryInterval
			if ctx.Err() == nil {
				e.Logger.Warn("could not apply the length of a window to idle keys in Redis, so they may expire too early; retrying in a minute", "error", err)
			}
		}
		select {
		case <-ctx.Done():
			return
		case <-time.After(pause):
		}
	}
}

// limitSetter returns a function that fills in the current limit for the name and key of a bucket.Take.
func limitSetter(set *limits.Set) func(*bucket.Take) {
	return func(t *bucket.Take) {
		if rule := set.Resolve(t.Name, t.Key); rule != nil {
			r, choice := rule.Choose("", 0)
			r.Apply(t, choice)
			// These parameters are only a placeholder, because the key's plan (such as "pro") is unknown here. The flag
			// keeps them from replacing the plan and the quota that the bucket has stored.
			t.Tier.StandIn = true
		}
	}
}

// windowLengths has the last seen length of each limit and override that is a sliding window.
type windowLengths map[limits.ID]time.Duration

// addNew begins to track the windows in set that are not tracked yet. A new override starts from the length of its
// limit, and a new limit from 0.
func (w windowLengths) addNew(set *limits.Set) {
	for e := range set.Entries() {
		id := limits.ID{Limit: e.Limit, Key: e.Key}
		if _, tracked := w[id]; !tracked && windowLength(set, id) > 0 {
			w[id] = w[limits.ID{Limit: e.Limit}]
		}
	}
}

// update records the current lengths, and adds the name of each limit in which a window has become longer to grown.
// It is needed even if the set has not changed, because an override can expire without an edit.
func (w windowLengths) update(set *limits.Set, grown map[string]bool) {
	for id, before := range w {
		w[id] = windowLength(set, id)
		if w[id] > before {
			grown[id.Limit] = true
		}
		if w[id] == 0 || set.Find(id) == nil {
			delete(w, id)
		}
	}
}

// windowLength returns the length of the sliding window that currently applies to a limit or key, or 0 if none does.
func windowLength(set *limits.Set, id limits.ID) time.Duration {
	if r := set.Resolve(id.Limit, id.Key); r != nil && r.Limit.IsWindow() {
		return r.Limit.FillTime()
	}
	return 0
}
