package bucket

import (
	"fmt"
	"math/bits"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
	"unsafe"

	"github.com/tokenring/tokenring/bucket/internal/algo"
	"github.com/tokenring/tokenring/test/support/testseed"
)

// mustLimit returns a limit, or ends the test if it cannot be represented.
func mustLimit(tb testing.TB, tokens int64, per time.Duration, burst int64) Limit {
	tb.Helper()
	l, err := NewLimit(tokens, per, burst)
	if err != nil {
		tb.Fatal(err)
	}
	return l
}

// partition spreads keys over the shards of a store.
func partition(s *Store, key string) int {
	sum := 0
	for i := range len(key) {
		sum = sum*31 + int(key[i])
	}
	return (sum%len(s.shards) + len(s.shards)) % len(s.shards)
}

func take(s *Store, l Limit, key string, cost int64) Decision {
	return s.Take(&Take{Partition: partition(s, key), Name: "api", Key: key, Limit: l, Cost: cost}).Decision
}

// check fails the test if the index, the buckets and the counts of the store do not match.
func (s *Store) check(tb testing.TB) {
	tb.Helper()
	total := 0
	s.checkBytes(tb)
	for i := range s.shards {
		sh := &s.shards[i]
		sh.mu.Lock()
		total += len(sh.entries)
		used := 0
		for _, slot := range sh.index {
			if slot.pos != 0 {
				used++
			}
		}
		if used != len(sh.entries) || 4*used > 3*len(sh.index) {
			tb.Errorf("shard %d: %d buckets, %d of %d slots used", i, len(sh.entries), used, len(sh.index))
		}
		for at := range sh.entries {
			id := sh.entries[at].id()
			if found := sh.find(sh.entries[at].hash, id.name, id.key); found != at {
				tb.Errorf("shard %d: %q is at %d and found at %d", i, id, at, found)
			}
		}
		sh.mu.Unlock()
	}
	if got := s.Stats().Keys; got != total {
		tb.Errorf("the store counts %d buckets and holds %d", got, total)
	}
}

// checkBytes fails the test if the accounts of the store differ from the sizes of its buckets.
func (s *Store) checkBytes(tb testing.TB) {
	tb.Helper()
	sums := map[*atomic.Int64]int64{}
	for i := range s.shards {
		sh, bytes := &s.shards[i], int64(0)
		sh.mu.Lock()
		for at := range sh.entries {
			bytes += sh.size(at)
		}
		sums[s.byteCount(sh.role)] += bytes
		if bytes != sh.account.bytes {
			tb.Errorf("shard %d counts %d bytes and has %d", i, sh.account.bytes, bytes)
		}
		sh.mu.Unlock()
	}
	for counter, bytes := range sums {
		if counter.Load() != bytes {
			tb.Errorf("the store counts %d bytes and has %d", counter.Load(), bytes)
		}
	}
}

// Whatever is inserted and removed, the store decides as a plain map of buckets does.
func TestStoreIsAMapOfBuckets(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		rng := testseed.Rand(t)
		s := New(Config{Shards: 3})
		l := mustLimit(t, 1, time.Second, 3)
		type plain struct {
			tokens float64
			at     time.Time
		}
		buckets := map[string]*plain{}
		for step := range 30_000 {
			key := fmt.Sprintf("key-%d", rng.IntN(500))
			b := buckets[key]
			if b == nil {
				b = &plain{tokens: 3, at: time.Now()}
				buckets[key] = b
			}
			b.tokens, b.at = min(3, b.tokens+time.Since(b.at).Seconds()), time.Now()
			want := b.tokens >= 1
			if want {
				b.tokens--
			}
			if got := take(s, l, key, 1).Allowed; got != want {
				t.Fatalf("step %d: %s allowed = %v, want %v", step, key, got, want)
			}
			if rng.IntN(10) == 0 {
				time.Sleep(time.Duration(rng.IntN(4)) * 250 * time.Millisecond) // floating-point sums of these are exact
				s.Sweep(1)
			}
		}
		s.check(t)
	})
}

func TestFullBucketsAreNotHeld(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := New(Config{Shards: 7})
		l := mustLimit(t, 1, time.Second, 2)
		for i := range 1000 {
			key := fmt.Sprint(i)
			take(s, l, key, 0)  // only looks
			take(s, l, key, -5) // gives back to a full bucket
			take(s, l, key, 3)  // can never be allowed
		}
		if got := s.Stats(); got != (Stats{}) {
			t.Errorf("checks that leave buckets full: %+v, want nothing held", got)
		}
		for i := range 1000 {
			take(s, l, fmt.Sprint(i), 1)
		}
		time.Sleep(time.Second - 1)
		if n := s.Sweep(7); n != 0 {
			t.Errorf("%d buckets dropped a nanosecond before they were full", n)
		}
		time.Sleep(time.Nanosecond)
		if n := s.Sweep(7); n != 1000 {
			t.Errorf("%d buckets dropped when they were full, want 1000", n)
		}
		if got, want := s.Stats(), (Stats{Full: 1000}); got != want {
			t.Errorf("counted %+v, want %+v", got, want)
		}
		s.check(t)
	})
}

func TestSweepGoesRoundAll(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := New(Config{Shards: 4093})
		l := mustLimit(t, 1, time.Second, 2)
		for i := range 10_000 {
			take(s, l, fmt.Sprint(i), 1)
		}
		s.Start()
		time.Sleep(time.Second + sweepRound + 2*sweepTick)
		if got := s.Stats().Keys; got != 0 {
			t.Errorf("%d full buckets are still held after a round", got)
		}
		for range 2 {
			if err := s.Close(t.Context()); err != nil {
				t.Error(err)
			}
		}
	})
}

func TestIdleBucketsThatNeverRefill(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := New(Config{IdleTTL: time.Hour})
		never := mustLimit(t, 0, 0, 2)
		take(s, never, "idle", 1)
		take(s, never, "asked", 2)
		for range 4 {
			time.Sleep(30 * time.Minute)
			if take(s, never, "asked", 1).Allowed { // denied, but it counts as a check
				t.Fatal("a bucket that never refills gave a token")
			}
			s.Sweep(1)
		}
		if got, want := s.Stats(), (Stats{Keys: 1, Lossy: 1}); got != want {
			t.Errorf("counted %+v, want %+v", got, want)
		}
		if take(s, never, "asked", 1).Allowed {
			t.Error("the bucket that was asked all the time is full again")
		}
		if d := take(s, never, "idle", 2); !d.Allowed {
			t.Error("the idle bucket is still held after its time")
		}
	})
}

// A flood of new keys evicts mostly itself. The maximum of keys holds at every moment, no new client is
// refused for lack of room, and a client that has used up its tokens stays denied.
func TestFloodAgainstTheCap(t *testing.T) {
	for _, c := range []struct {
		name   string
		tokens int64
		per    time.Duration
	}{{"refilling", 1, time.Minute}, {"never refilling", 0, 0}} {
		t.Run(c.name, func(t *testing.T) {
			const most, each = 4000, 4000
			s := New(Config{Shards: 4093, MaxKeys: most})
			l := mustLimit(t, c.tokens, c.per, 20)
			if !take(s, l, "busy", 20).Allowed {
				t.Fatal("a full bucket was denied")
			}
			var wg sync.WaitGroup
			var refused, over atomic.Int64
			for w := range 4 {
				wg.Go(func() {
					for i := range each {
						if !take(s, l, fmt.Sprintf("flood-%d-%d", w, i), 1).Allowed {
							refused.Add(1)
						}
						if s.Stats().Keys > most {
							over.Add(1)
						}
						if i%100 == 0 && take(s, l, "busy", 1).Allowed {
							t.Error("the busy client's empty bucket was evicted")
							return
						}
					}
				})
			}
			wg.Wait()
			if refused.Load() > 0 || over.Load() > 0 {
				t.Errorf("%d new clients refused, %d times over the cap", refused.Load(), over.Load())
			}
			if got := s.Stats(); got.Keys != most || got.Full+got.Lossy != 4*each+1-most {
				t.Errorf("%+v held and dropped, want %d and %d", got, most, 4*each+1-most)
			}
			s.check(t)
		})
	}
}

func TestCapOfOne(t *testing.T) {
	s := New(Config{Shards: 16, MaxKeys: 1})
	l := mustLimit(t, 0, 0, 1)
	var wg sync.WaitGroup
	for w := range 8 {
		wg.Go(func() {
			for i := range 500 {
				take(s, l, fmt.Sprintf("%d-%d", w, i), 1)
			}
		})
	}
	wg.Wait()
	if got := s.Stats().Keys; got != 1 {
		t.Errorf("%d buckets held, want 1", got)
	}
	s.check(t)
}

// A hundred checks at once of a bucket with 20 tokens get exactly 20, even while the first ones race to make
// the bucket.
func TestExactlyTheBurst(t *testing.T) {
	s := New(Config{Shards: 11})
	l := mustLimit(t, 0, 0, 20)
	for round := range 300 {
		key := fmt.Sprint(round)
		var allowed atomic.Int64
		var wg sync.WaitGroup
		for range 100 {
			wg.Go(func() {
				if take(s, l, key, 1).Allowed {
					allowed.Add(1)
				}
			})
		}
		wg.Wait()
		if got := allowed.Load(); got != 20 {
			t.Fatalf("round %d: %d allowed, want exactly 20", round, got)
		}
	}
	s.check(t)
}

func TestBucketsAreTheirLimitsAndKeys(t *testing.T) {
	s := New(Config{})
	l := mustLimit(t, 0, 0, 1)
	ids := [][2]string{{"a", "bc"}, {"ab", "c"}, {"a", "b\x00c"}, {"a", ""}, {"b", "bc"}, {"a", "BC"}}
	for _, id := range ids {
		if d := s.Take(&Take{Name: id[0], Key: id[1], Limit: l, Cost: 1}); !d.Allowed {
			t.Errorf("%q shares its bucket with another", id)
		}
	}
	if got := s.Stats().Keys; got != len(ids) {
		t.Errorf("%d buckets held, want %d", got, len(ids))
	}
}

// After a removal from the index, a search must still find all other entries.
func TestIndexKeepsEntriesFindable(t *testing.T) {
	rng := testseed.Rand(t)
	var s shard
	ids := map[string]uint32{}
	name := algo.Rule{Name: "n"}
	for step := range 20_000 {
		if rng.IntN(2+step/5000) == 0 || len(ids) == 0 {
			id := strings.Repeat("k", rng.IntN(maxInlineKey)) + fmt.Sprint(step) // some keys are short, some are not
			// A few hashes near both ends of the index make long runs that wrap around.
			hash := uint32(rng.IntN(12)) - 6
			s.insert(newEntry(hash, name, id))
			ids[id] = hash
		} else {
			at := rng.IntN(len(s.entries))
			delete(ids, s.entries[at].key())
			s.remove(at)
		}
		if step%97 != 0 {
			continue
		}
		for id, hash := range ids {
			if at := s.find(hash, "n", id); at < 0 || s.entries[at].key() != id {
				t.Fatalf("step %d: %q is not found", step, id)
			}
		}
	}
}

// A bucket must fit into one cache line: a larger one makes every decision slower.
func TestABucketIsALine(t *testing.T) {
	if size := unsafe.Sizeof(entry{}); size > 64 || size < 64 && bits.UintSize == 64 {
		t.Errorf("a bucket takes %d bytes, want 64", size)
	}
}

func TestTakeAllocatesNothing(t *testing.T) {
	s := New(Config{Shards: 4093})
	l := mustLimit(t, 100, time.Minute, 20)
	check := Take{Name: "api", Key: "203.0.113.9", Limit: l, Cost: 1}
	if n := testing.AllocsPerRun(1000, func() { s.Take(&check) }); n != 0 {
		t.Errorf("a check of a bucket that is held allocates %v times", n)
	}
}

func benchmarkKeys(n int) []string {
	keys := make([]string, n)
	for i := range keys {
		keys[i] = fmt.Sprintf("client-%017d", i)
	}
	return keys
}

// Checks of one bucket, including the reading of the clock.
func BenchmarkTakeOneKey(b *testing.B) {
	s := New(Config{Shards: 4093})
	t := Take{Name: "api", Key: "203.0.113.9", Limit: mustLimit(b, 100, time.Minute, 20), Cost: 1}
	b.ReportAllocs()
	b.RunParallel(func(pb *testing.PB) {
		mine := t
		for pb.Next() {
			s.Take(&mine)
		}
	})
}

// Checks of random buckets out of a million.
func BenchmarkTakeMillionKeys(b *testing.B) {
	s := New(Config{Shards: 4093, MaxKeys: 2_000_000})
	keys := benchmarkKeys(1_000_000)
	l := mustLimit(b, 1, time.Hour, 1000)
	for _, k := range keys {
		take(s, l, k, 1)
	}
	b.ReportAllocs()
	b.ResetTimer()
	b.RunParallel(func(pb *testing.PB) {
		rng := rand.New(rand.NewPCG(rand.Uint64(), 0))
		t := Take{Name: "api", Limit: l, Cost: 1}
		for pb.Next() {
			t.Key = keys[rng.IntN(len(keys))]
			t.Partition = partition(s, t.Key)
			s.Take(&t)
		}
	})
}

func TestSizeOfShard(t *testing.T) {
	if size := unsafe.Sizeof(shard{}); size > 128 || size < 128 && bits.UintSize == 64 {
		t.Errorf("a shard takes %d bytes, want two cache lines", size)
	}
}
