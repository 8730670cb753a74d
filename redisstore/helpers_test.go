package redisstore

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/test/support/redistest"
)

// testTimeout is how long an expected event may take on a busy machine.
const testTimeout = 20 * time.Second

// newStore returns a store with a timeout that is long enough for a busy machine.
func newStore(tb testing.TB, url string) *Store {
	tb.Helper()
	return newStoreWith(tb, Config{URL: url, Timeout: testTimeout})
}

func newStoreWith(tb testing.TB, c Config) *Store {
	tb.Helper()
	s, err := New(c)
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() {
		if err := s.Close(context.Background()); err != nil {
			tb.Errorf("close store: %v", err)
		}
	})
	return s
}

// withoutProbes lets only checks use the connections of a store that has not started yet.
func withoutProbes(s *Store) *Store {
	s.shared.probeEvery = time.Hour
	return s
}

func limit(tb testing.TB, tokens int64, per time.Duration, burst int64) bucket.Limit {
	tb.Helper()
	l, err := bucket.NewLimit(tokens, per, burst)
	if err != nil {
		tb.Fatal(err)
	}
	return l
}

func takeOne(ctx context.Context, s *Store, t bucket.Take) bucket.Outcome {
	out := make([]bucket.Outcome, 1)
	s.Take(ctx, []bucket.Take{t}, out)
	return out[0]
}

// mustTake takes one check and ends the test if there is no decision.
func mustTake(tb testing.TB, s *Store, t bucket.Take) bucket.Decision {
	tb.Helper()
	o := takeOne(tb.Context(), s, t)
	if o.Err != nil {
		tb.Fatalf("take %q: %v", t.Key, o.Err)
	}
	return o.Decision
}

// wantDecided is mustTake for other goroutines than the one of the test.
func wantDecided(tb testing.TB, s *Store, t bucket.Take) {
	tb.Helper()
	if o := takeOne(tb.Context(), s, t); o.Err != nil {
		tb.Errorf("take %q: %v", t.Key, o.Err)
	}
}

// freeze stops the clock that the script reads. Only age then makes time pass. The clock is an hour ahead of
// Redis's own, so that keys do not expire meanwhile.
func freeze(tb testing.TB, s *Store) {
	tb.Helper()
	at := time.Now().Add(time.Hour).Truncate(time.Second).Add(123456 * time.Microsecond)
	const clock = "redis.call('TIME')"
	if strings.Count(source, clock) != 1 {
		tb.Fatalf("the script does not read %s once", clock)
	}
	still := fmt.Sprintf("{'%d', '%d'}", at.Unix(), at.Nanosecond()/1000)
	// The server is replaced, since it reads the script in the background.
	s.router.close()
	s.shared.running.Wait()
	s.router = newShards([]address{s.router.(*shards).servers[0].address}, s.shared)
	s.shared.script = redis.NewScript(strings.Replace(source, clock, still, 1))
}

var ageScript = redis.NewScript(`
if redis.call('EXISTS', KEYS[1]) == 1 then
  redis.call('HINCRBY', KEYS[1], 'at', 0 - ARGV[1])
  redis.call('PEXPIRE', KEYS[1], redis.call('PTTL', KEYS[1]) - math.floor(ARGV[1] / 1000))
end`)

// age lets time pass for one bucket by moving its stored state into the past. A bucket that is not stored is
// full anyway.
func age(tb testing.TB, c redis.Scripter, t bucket.Take, by time.Duration) {
	tb.Helper()
	err := ageScript.Run(tb.Context(), c, []string{storeKey(&t)}, by.Microseconds()).Err()
	if err != nil && err != redis.Nil {
		tb.Fatalf("age bucket: %v", err)
	}
}

// serverOf returns the server that has a bucket.
func serverOf(tb testing.TB, s *Store, t bucket.Take) *server {
	tb.Helper()
	sv, err := s.router.server(tb.Context(), storeKey(&t))
	if err != nil {
		tb.Fatal(err)
	}
	return sv
}

// on returns the check with a key whose bucket belongs to the given server.
func on(tb testing.TB, s *Store, server *redistest.Server, t bucket.Take) bucket.Take {
	tb.Helper()
	for i := range 10_000 {
		t.Key = fmt.Sprintf("key-%d", i)
		if serverOf(tb, s, t).address.addr == server.Addr() {
			return t
		}
	}
	tb.Fatalf("no key is on %s", server.Addr())
	return t
}
