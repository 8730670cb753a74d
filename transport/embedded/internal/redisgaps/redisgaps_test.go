package redisgaps

import (
	"bytes"
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/node/usage"
	"github.com/tokenring/tokenring/transport/internal/survey"
)

type fakeRedis struct {
	down bool

	mu     sync.Mutex // guards record
	record []byte
}

func (r *fakeRedis) SwapGaps(_ context.Context, old, next []byte) ([]byte, time.Time, error) {
	if r.down {
		return nil, time.Time{}, errors.New("down")
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(next) > 0 && bytes.Equal(old, r.record) {
		r.record = next
	}
	return r.record, time.Now(), nil
}

func newTracker(t *testing.T, id string, incarnation uint64, r Redis, owed ...bucket.Omission) *Tracker {
	set, err := limits.Parse([]byte("limits: [{name: billed, quota: 5/day, keep_usage: 7d}, {name: free, rate: 1/s}]"), limits.Allow)
	if err != nil {
		t.Fatal(err)
	}
	tracker := New(Config{
		ID: id, Incarnation: incarnation, Redis: r, Joined: func() bool { return true },
		Limits: func() *limits.Set { return set }, Unbilled: func() []bucket.Omission { return owed },
	})
	tracker.Serve(survey.New(id, incarnation, nil))
	return tracker
}

func TestUsageOwedAtStopIsAGapForOtherNodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, scope := &fakeRedis{}, usage.Scope{Limit: "billed", Await: true}
		a := newTracker(t, "a", 1, r, bucket.Omission{Name: "billed", From: time.Now().UnixNano()})
		a.Start()
		time.Sleep(3 * syncInterval)
		a.Stop(t.Context())

		gaps := newTracker(t, "b", 2, r).Gaps(t.Context(), scope)
		if len(gaps) != 1 || gaps[0].Reason != usage.Lost || gaps[0].Node != "a" {
			t.Fatalf("got %+v, want the lost usage of a", gaps)
		}
		if _, err := newTracker(t, "c", 3, r).Accept(t.Context(), gaps[0].ID, usage.Acceptance{By: "operator", Reason: "known"}); err != nil {
			t.Fatal(err)
		}
		gaps = newTracker(t, "d", 4, r).Gaps(t.Context(), scope)
		if len(gaps) != 1 || gaps[0].Accepted.By != "operator" {
			t.Errorf("got %+v, want an accepted gap", gaps)
		}
	})
}

func TestUnreachableRedisIsAGapOnlyForBilledQuotas(t *testing.T) {
	tracker := newTracker(t, "a", 1, &fakeRedis{down: true})
	if gaps := tracker.Gaps(t.Context(), usage.Scope{Limit: "billed", Await: true}); len(gaps) != 1 || gaps[0].Reason != usage.Unreachable {
		t.Errorf("the billed quota has the gaps %+v", gaps)
	}
	if gaps := tracker.Gaps(t.Context(), usage.Scope{Limit: "free", Await: true}); len(gaps) != 0 {
		t.Errorf("the rate has the gaps %+v", gaps)
	}
}
