// These floods run in one goroutine, so the race detector would only make them take minutes.

package bucket

import (
	"math"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/tokenring/tokenring/test/support/alloc"
)

var longPrefix = strings.Repeat("k", 1000)

func liveHeap() int64 {
	var m runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc)
}

// The budget is only a bound if it counts what the heap has.
func TestBytesAreThoseOfTheHeap(t *testing.T) {
	alloc.SkipUnderRace(t)
	all := crowds(t, "api", 100)
	for name, c := range map[string]struct {
		crowd
		takes int
	}{
		"rate": {all["rate"], 1}, "quota": {all["quota"], 1}, "long keys": {all["rate"].of(longPrefix), 1},
		"digests": {all["quota"].of(Digest("")), 1}, "one lease": {all["leases"], 1}, "five leases": {all["leases"], 5},
	} {
		const keys = 30_000
		s := elastic(keys, 0)
		for p := range s.Shards() {
			s.Claim(p)
		}
		before := liveHeap()
		for range c.takes {
			c.use(s, keys, 1)
		}
		heap := liveHeap() - before
		t.Logf("%s: %d bytes counted, %d on the heap", name, s.Bytes()/keys, heap/keys)
		if ratio := float64(heap) / float64(s.Bytes()); ratio < 0.75 || ratio > 1.1 {
			t.Errorf("%s: the heap has %.2f times the counted bytes", name, ratio)
		}
		s.check(t)
	}
}

// Long keys and leases fill the budget long before MaxKeys. They evict each other, and no exhausted bucket.
func TestFloodAgainstTheBudget(t *testing.T) {
	alloc.SkipUnderRace(t)
	const bytes = 2 << 20
	const victims = bytes / 5 * 4 / 10 * 8 / entryBytes
	login, floods := crowds(t, "login", 5)["fixed"], crowds(t, "free", MaxPlaces)
	for name, flood := range map[string]func(s *Store, i int){
		"long keys":      func(s *Store, i int) { floods["quota"].of(longPrefix).check(s, i, 1) },
		"of its own":     func(s *Store, i int) { login.of(longPrefix).check(s, i, 1) },
		"growing leases": func(s *Store, i int) { floods["leases"].check(s, i%300, 1) },
	} {
		s, peak := elastic(math.MaxInt32, bytes), int64(0)
		login.use(s, victims, 5)
		for i := range 20_000 {
			flood(s, i)
			peak = max(peak, s.Bytes())
		}
		if lost := login.reset(s, victims); lost > 0 || peak > bytes || s.Stats().Lossy == 0 {
			t.Errorf("%s: %d of %d reset, up to %d bytes of %d; %+v", name, lost, victims, peak, bytes, s.Stats())
		}
		s.check(t)
	}
}

// A few buckets with many leases take a fifth of the budget, so a sample may have none of them.
func TestFewHeavyBuckets(t *testing.T) {
	alloc.SkipUnderRace(t)
	const bytes = 8 << 20
	const victims = bytes / 5 * 4 / 10 * 8 / entryBytes
	s, login, jobs := elastic(math.MaxInt32, bytes), crowds(t, "login", 5)["fixed"], crowds(t, "jobs", MaxPlaces)["leases"]
	s.elastic = false // as if other limits had used up the loans
	login.use(s, victims, 5)
	for i := range 80_000 {
		jobs.check(s, i/2000, 1)
	}
	if lost := login.reset(s, victims); lost > 0 || s.Stats().Lossy == 0 {
		t.Errorf("%d of %d reset; %+v", lost, victims, s.Stats())
	}
}

// After a failover, a flood must not take the room of the replicas that are about to come.
func TestRoomForExpectedReplicas(t *testing.T) {
	alloc.SkipUnderRace(t)
	const bytes = 1 << 20
	for expected, percent := range map[bool]int64{false: 80, true: 40} {
		s := elastic(math.MaxInt32, bytes)
		s.ExpectReplicas(expected)
		crowds(t, "free", 1000)["quota"].of(longPrefix).use(s, 2000, 1)
		if got, load := 100*s.Bytes()/bytes, s.Load().Bytes; got < percent-2 || got > percent || load < 0.95 || load > 1.05 {
			t.Errorf("replicas expected %v: %d %% of the budget are used, want %d; the load is %.2f", expected, got, percent, load)
		}
	}
}

// The extra replicas of a node in a small zone are about to be taken back, so owned buckets are not evicted for them.
func TestSurplusReplicasEvictNoOwnedBucket(t *testing.T) {
	alloc.SkipUnderRace(t)
	m := newBudget(1000)
	m.replicated.Store(true)
	m.owned.Store(350)
	m.replicas.Store(600)
	before := m.reached(100)
	if m.surplus.Store(true); !before || m.reached(100) {
		t.Errorf("new keys evict: %t with lasting replicas and %t with a surplus, want only the first", before, m.reached(100))
	}
}

// Replicas and a stash that do not fit lose their least used buckets, and the replicas count as incomplete until they are
// sent again.
func TestTransfersAgainstTheBudget(t *testing.T) {
	alloc.SkipUnderRace(t)
	const bytes, victims = 1 << 20, 4000
	login, from := crowds(t, "login", 5)["fixed"], elastic(math.MaxInt32, 0)
	login.use(from, victims, 5)
	crowds(t, "free", 1000)["quota"].of(longPrefix).use(from, 3000, 1)
	s := New(Config{Shards: from.Shards(), MaxBytes: bytes, Elastic: true, Passive: true})
	s.seed = from.seed
	stash := s.NewStash()
	send := func(keep func(State) bool) {
		for p := range s.Shards() {
			states, _ := from.Export(p, -1, math.MaxInt, nil)
			s.Begin(p)
			s.Install(p, slices.DeleteFunc(states, func(st State) bool { return !keep(st) }))
			s.Complete(p)
			if s.JoinInto(p, stash); s.Bytes() > bytes {
				t.Fatalf("%d bytes, want at most %d", s.Bytes(), bytes)
			}
		}
	}
	send(func(State) bool { return true })
	for p := range s.Shards() {
		if incomplete := slices.Contains(s.Incomplete(), p); incomplete != (s.Len(p) < from.Len(p)) {
			t.Errorf("partition %d has %d of %d buckets, and incomplete is %v", p, s.Len(p), from.Len(p), incomplete)
		}
	}
	s.checkBytes(t)
	stash.checkBytes(t)
	exhausted := 0
	for p := range s.Shards() {
		states, _ := s.Export(p, -1, math.MaxInt, nil)
		exhausted += len(slices.DeleteFunc(states, func(st State) bool { return st.Name != "login" }))
		stash.Forget(p)
	}
	if exhausted != victims || len(s.Incomplete()) == 0 {
		t.Errorf("%d of %d exhausted buckets are left, and %d replicas are incomplete", exhausted, victims, len(s.Incomplete()))
	}
	stash = New(Config{Shards: from.Shards(), Passive: true})
	if send(func(st State) bool { return st.Name == "login" }); len(s.Incomplete()) > 0 {
		t.Errorf("%d replicas are incomplete after a transfer that fits", len(s.Incomplete()))
	}
}

// Evictions from a stash are only losses if it has usage from a network partition.
func TestStashAgainstTheBudget(t *testing.T) {
	alloc.SkipUnderRace(t)
	for _, diverged := range []bool{false, true} {
		s := New(Config{MaxBytes: 1 << 20, Elastic: true})
		crowds(t, "free", 1000)["quota"].of(longPrefix).use(s, 600, 1)
		stash := s.NewStash()
		if diverged {
			stash.Undelivered(0, true)
			stash.KeepsUsage(0)
		}
		s.JoinInto(0, stash)
		got, evicted := s.Stats(), uint64(600-stash.Len(0))
		if evicted == 0 || got.Keys != 600 || got.Lossy+got.Spares != evicted || (got.Spares == 0) != diverged || (s.TakeLosses() != nil) != diverged {
			t.Errorf("diverged %v: %d evicted, %+v", diverged, evicted, got)
		}
	}
}

func TestSpareCopiesGoFirst(t *testing.T) {
	alloc.SkipUnderRace(t)
	s := elastic(math.MaxInt32, 1<<20)
	crowds(t, "free", 1000)["quota"].of(longPrefix).use(s, 600, 1)
	stash := s.NewStash()
	for p := range s.Shards() {
		stash.Undelivered(p, p%5 == 0)
		s.JoinInto(p, stash)
	}
	for p := 0; p < s.Shards(); p += 5 {
		if stash.Len(p) != s.Len(p) {
			t.Errorf("the undelivered partition %d has %d of %d buckets", p, stash.Len(p), s.Len(p))
		}
	}
	for p := range s.Shards() {
		stash.Undelivered(p, false)
	}
	if m := s.budget; s.Stats().Spares == 0 || m.spare.Load() != m.stashed.Load() {
		t.Errorf("%d of %d bytes count as spare; %+v", m.spare.Load(), m.stashed.Load(), s.Stats())
	}
}

// While a replica's node stalls, a flood would leave every evicted key in the journal, or in the list of dropped buckets.
func TestBacklogIsBounded(t *testing.T) {
	alloc.SkipUnderRace(t)
	const bytes = 1 << 20
	s, replica := New(Config{MaxBytes: bytes, Elastic: true}), New(Config{Passive: true})
	flood, journal := crowds(t, "free", 1000)["quota"].of(longPrefix), s.NewJournal()
	flood.of("first").use(s, 100, 1)
	s.Track(0, 0, true)
	s.Track(0, 1, true)
	s.Order(0, 0, journal, nil)
	replica.Install(0, s.Changes(0, 1, math.MaxInt, nil).States)
	before := liveHeap()
	flood.use(s, 20_000, 1)
	if grown := liveHeap() - before; grown > 2*bytes {
		t.Errorf("the heap has grown by %d bytes at MaxBytes %d", grown, bytes)
	}
	if _, ended := journal.Read(new(Steps)); len(ended) != 1 {
		t.Error("the journal does not say that its replica has fallen behind")
	}
	c := s.Changes(0, 1, math.MaxInt, nil)
	replica.Begin(0)
	replica.Install(0, c.States)
	if replica.Complete(0); !c.Restart || c.Rest || replica.Len(0) != s.Len(0) {
		t.Errorf("the replica has %d of %d buckets; Restart is %v", replica.Len(0), s.Len(0), c.Restart)
	}
}
