package redisgaps

import (
	"context"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/redisstore"
)

// Read fetches the record of possibly missing usage from Redis. If that fails, the sync loop tries again.
func (t *Tracker) Read(ctx context.Context) {
	if wasRead, _ := t.syncWithRedis(ctx); !wasRead {
		t.Book.AssumeUsage()
	}
}

// Poll updates the recorded parameters of billed quotas from the node's current limits.
func (t *Tracker) Poll() {
	joined := t.config.Joined()
	t.mu.Lock()
	defer t.mu.Unlock()
	t.register.Poll(joined)
}

// CountedSince returns since when Redis has been counting usage, in Unix nanoseconds.
func (t *Tracker) CountedSince() int64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.register.CountedSince()
}

// MayLoseUsage reports whether the current parameters of a limit would discard billed usage. It is also true until
// Redis has been read.
func (t *Tracker) MayLoseUsage(name string) bool { return !t.wasRead.Load() || t.Book.IsAtRisk(name) }

// AfterFirstRead wraps store so that it changes no bucket before the Tracker has read its record from Redis. If Redis
// was down when this node started, the node's limits have yet to be compared with the billed usage.
func (t *Tracker) AfterFirstRead(store *redisstore.Store) ProtectedStore {
	return ProtectedStore{store, t}
}

// A ProtectedStore is a Redis store that protects billed usage from conflicting limits: see AfterFirstRead.
type ProtectedStore struct {
	*redisstore.Store
	tracker *Tracker
}

// Take implements node.Store.
func (s ProtectedStore) Take(ctx context.Context, takes []bucket.Take, outs []bucket.Outcome) {
	t := s.tracker
	if !t.wasRead.Load() {
		if wasRead, err := t.syncWithRedis(ctx); !wasRead {
			for i := range outs {
				outs[i] = bucket.Outcome{Err: err}
			}
			return
		}
	}
	set := t.config.Limits()
	for i := range takes {
		set.Protect(&takes[i])
	}
	s.Store.Take(ctx, takes, outs)
}

// wasLost reports whether Redis has lost its data: the Tracker's record is empty (stored), although the read was sent
// after the record was known to exist. The caller holds t.mu.
func (t *Tracker) wasLost(stored []byte, sent time.Time) bool {
	switch wasFound := !t.foundAt.IsZero(); {
	case len(stored) > 0 && !wasFound:
		t.foundAt = time.Now()
	case len(stored) == 0 && wasFound && sent.After(t.foundAt):
		t.foundAt = time.Time{}
		return true
	}
	return false
}
