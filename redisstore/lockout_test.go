package redisstore

import (
	"context"
	"strconv"
	"testing"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/test/support/decisions"
	"github.com/tokenring/tokenring/test/support/redistest"
	"github.com/tokenring/tokenring/test/support/wait"
)

// lockingKinds are the kinds that can have a lockout. With fivePerHour, their tokens are back an hour after decisions.Start.
var lockingKinds = []string{"", "quota 1h0m0s", "window 1h0m0s"}

func fivePerHour(t *testing.T, kind string, o bucket.Options, cost int64) bucket.Take {
	t.Helper()
	take, err := decisions.Step{Kind: kind, Rule: decisions.Rule{Tokens: 5, Per: time.Hour, Burst: 5}, Options: o, Cost: cost}.Take("api", "key")
	if err != nil {
		t.Fatal(err)
	}
	return take
}

func TestKeysExpireWithTheirLock(t *testing.T) {
	s, clock := newStoreWithClock(t, redistest.Start(t))
	for _, kind := range lockingKinds {
		take := fivePerHour(t, kind, bucket.Options{Lockout: day}, 5)
		clock.set(decisions.Start)
		mustTake(t, s, take)
		mustTake(t, s, take)
		for _, c := range []struct {
			after time.Duration
			keys  int64
		}{{day - time.Millisecond, 1}, {day, 0}} {
			clock.set(decisions.Start.Add(c.after))
			if got := clock.client.Exists(t.Context(), storeKey(&take)).Val(); got != c.keys {
				t.Errorf("%q: %d keys after %v", kind, got, c.after)
			}
		}
	}
}

func TestUsageOfALockedKeyEndsWithItsPeriod(t *testing.T) {
	s, clock := newStoreWithClock(t, redistest.Start(t))
	take, keep := monthly(t, bucket.Billing{Keep: day}, 1, 60), day
	take.Limit, _ = take.Limit.WithOptions(bucket.Options{Lockout: 45 * day})
	current, previous := bucket.UsageQuery{Name: "api"}, bucket.UsageQuery{Name: "api", Previous: true, Keep: keep}
	clock.set(date(1, 1))
	mustTake(t, s, take)
	mustTake(t, s, take)
	expectRow(t, s, current, 60, date(1, 1), date(2, 1))
	for _, c := range []struct {
		at   time.Time
		used int64
	}{{date(2, 1), 60}, {date(2, 2), 0}} {
		clock.set(c.at)
		if d := mustTake(t, s, take); d.LockedFor != date(2, 15).Sub(c.at) {
			t.Errorf("%v: got %+v", c.at, d)
		}
		expectRow(t, s, current, 0, date(2, 1), date(3, 1))
		expectRow(t, s, previous, c.used, date(1, 1), date(2, 1))
	}
}

// The version stays 0, as when nodes are restarted with another limits file. A busy key must not keep its old options.
func TestBucketsFollowTheOptionsOfAnotherFile(t *testing.T) {
	s, clock := newStoreWithClock(t, redistest.Start(t))
	clock.set(decisions.Start)
	for _, kind := range lockingKinds {
		mustTake(t, s, fivePerHour(t, kind, bucket.Options{}, 5))
		for _, lockout := range []time.Duration{day, 0} {
			if d := mustTake(t, s, fivePerHour(t, kind, bucket.Options{Lockout: lockout}, 1)); d.LockedFor != lockout {
				t.Errorf("%q with a lockout of %v: got %+v", kind, lockout, d)
			}
		}
	}
}

// A released node knows no options. It has to read the usage of a key that has some.
func TestReleasedScriptReadsKeysWithOptions(t *testing.T) {
	s, clock := newStoreWithClock(t, redistest.Start(t))
	for _, c := range []struct {
		kind    string
		maxWait time.Duration
		left    int64 // after 3 hours
	}{{"", 3 * time.Hour, 0}, {"", 0, 5}, {"quota 1h0m0s", 0, 5}} {
		take, peek := fivePerHour(t, c.kind, bucket.Options{MaxWait: c.maxWait, Lockout: day}, 5), fivePerHour(t, c.kind, bucket.Options{}, 0)
		take.MaxWait = c.maxWait
		clock.client.Del(t.Context(), storeKey(&take))
		clock.set(decisions.Start)
		for range 5 {
			mustTake(t, s, take)
		}
		if left := takeAsReleased(t, clock, peek); left != 0 {
			t.Errorf("%+v: %d tokens remain", c, left)
		}
		if d := mustTake(t, s, take); d.LockedFor != day {
			t.Errorf("%+v: after the released script: %+v", c, d)
		}
		clock.set(decisions.Start.Add(3 * time.Hour))
		if left := takeAsReleased(t, clock, peek); left != c.left {
			t.Errorf("%+v: %d tokens remain after 3 hours", c, left)
		}
	}
}

// locksOfCluster shows that all state of a key is in one slot.
func locksOfCluster(t *testing.T, c *redistest.Cluster) {
	s := newStore(t, c.URL())
	for i := range 12 {
		take := fivePerHour(t, []string{"", century(t).Kind(), "window 1h0m0s"}[i%3], bucket.Options{Lockout: day}, 5)
		take.Name, take.Key = "login", strconv.Itoa(i)
		first, second := mustTake(t, s, take), mustTake(t, s, take)
		take.Cost = 0
		if peek := mustTake(t, s, take); !first.Allowed || second.LockedFor != day || peek.LockedFor == 0 {
			t.Errorf("%q: got %+v, %+v and %+v", take.Limit.Kind(), first, second, peek)
		}
	}
}

// takeLate leaves checks in the socket of a stopped Redis, which reads them after their callers have given up.
func takeLate(t *testing.T, s *Store, server *redistest.Server, takes ...bucket.Take) {
	t.Helper()
	sv := serverOf(t, s, takes[0])
	server.Pause()
	ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
	outs := make([]bucket.Outcome, len(takes))
	s.Take(ctx, takes, outs)
	cancel()
	server.Resume()
	wait.For(t, testTimeout, "the replies", func() bool {
		sv.mu.Lock()
		defer sv.mu.Unlock()
		return len(sv.idle) == connections
	})
	for _, o := range outs {
		if o.Err == nil {
			t.Fatalf("a stopped Redis has decided %+v", outs)
		}
	}
}

// A node releases an acquire that has timed out, and Redis may read that release first, from another connection.
func TestALateAcquireHoldsNoSlot(t *testing.T) {
	server := redistest.Start(t)
	s := newStore(t, server.URL())
	take := fivePerHour(t, "hold 1h0m0s", bucket.Options{}, 0)
	acquire, release := take, take
	acquire.Cost, acquire.Lease = 1, bucket.LeaseID{1}
	release.Cost, release.Lease = -1, acquire.Lease
	mustTake(t, s, release)
	takeLate(t, s, server, acquire)
	if d := mustTake(t, s, take); d.Remaining != 5 {
		t.Errorf("%+v, expected 5 free slots", d)
	}
}

func TestATakeThatWasDeniedDoesNotCountLate(t *testing.T) {
	server := redistest.Start(t)
	s := newStore(t, server.URL())
	for _, kind := range []string{"", century(t).Kind(), "window 1h0m0s"} {
		take := fivePerHour(t, kind, bucket.Options{}, 1)
		take.DropIfLate = true
		left := mustTake(t, s, take).Remaining
		takeLate(t, s, server, take, take)
		if d := mustTake(t, s, take); !d.Allowed || d.Remaining != left-1 {
			t.Errorf("%q: %+v, want %d tokens", kind, d, left-1)
		}
	}
}

func TestAStallLocksNobody(t *testing.T) {
	server := redistest.Start(t)
	s := newStore(t, server.URL())
	for _, kind := range lockingKinds {
		take := fivePerHour(t, kind, bucket.Options{Lockout: day}, 1)
		if kind == lockingKinds[1] {
			take.Limit, _ = century(t).WithOptions(take.Limit.Options()) // an hour could end during the test
		}
		left := mustTake(t, s, take).Remaining
		take.Cost = left
		takeLate(t, s, server, take, take)
		take.Cost = 0
		if d := mustTake(t, s, take); d.LockedFor > 0 || d.Remaining != left {
			t.Errorf("%q: %+v, want %d tokens and no lock", kind, d, left)
		}
	}
}

// Whatever time it is in Redis, a check on time is applied once, and its deadline follows that clock.
func TestDeadlinesFollowTheClockOfRedis(t *testing.T) {
	server := redistest.Start(t)
	s, clock := newStoreWithClock(t, server)
	acquire := fivePerHour(t, "hold 1h0m0s", bucket.Options{}, 1)
	acquire.Lease = bucket.LeaseID{1}
	takes := []bucket.Take{acquire}
	for _, kind := range lockingKinds {
		takes = append(takes, fivePerHour(t, kind, bucket.Options{Lockout: day}, 2))
	}
	for _, take := range takes {
		kind := take.Limit.Kind()
		for _, skew := range []time.Duration{day, -day} {
			take.Key = skew.String()
			peek := take
			peek.Cost, peek.Lease = 0, bucket.LeaseID{}
			clock.set(time.Now().Add(skew))
			outs := make([]bucket.Outcome, 2)
			if s.Take(t.Context(), []bucket.Take{take, peek}, outs); !outs[0].Allowed || outs[1].Remaining != 5-take.Cost {
				t.Errorf("%q, skew %v: %+v, want the take before the peek", kind, skew, outs)
			}
			if off := serverOf(t, s, take).clock.at(time.Now()).Sub(clock.now).Abs(); off > time.Hour {
				t.Errorf("%q, skew %v: the clock of Redis is misjudged by %v", kind, skew, off)
			}
		}
	}
}
