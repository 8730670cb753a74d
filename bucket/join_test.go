package bucket

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tokenring/tokenring/bucket/internal/algo"
	"github.com/tokenring/tokenring/bucket/internal/ledger"
	"github.com/tokenring/tokenring/test/support/alloc"
	"github.com/tokenring/tokenring/test/support/long"
	"github.com/tokenring/tokenring/test/support/testseed"
)

// An owner is a store that has claimed a partition with one key.
type owner struct {
	*Store
	limit Limit
}

// claim returns a new owner that goes on from some copies. It advances the virtual clock past the writers' resolution.
func claim(l Limit, copies ...[]State) owner {
	o := owner{New(Config{}), l}
	for _, states := range copies {
		o.Join(0, states)
	}
	time.Sleep(20 * time.Millisecond)
	o.Claim(0)
	return o
}

func (o owner) take(cost int64, lease byte) Outcome {
	return o.Take(&Take{Name: "api", Key: "k", Limit: o.limit, Cost: cost, Lease: LeaseID{lease}})
}

func (o owner) used() int64 { return o.limit.Burst() - o.take(0, 0).Remaining }

// copy returns the buckets that survive a sweep.
func (o owner) copy() []State {
	o.Sweep(1)
	states, _ := o.Export(0, -1, math.MaxInt, nil)
	return states
}

// forKinds runs a test on the virtual clock for each kind of limit. Nothing refills within a few seconds.
func forKinds(t *testing.T, test func(*testing.T, Limit)) {
	for name, kind := range map[string]string{"quota": "quota month UTC", "leases": "hold 1h0m0s", "rate": "", "credit": "", "window": "window 1h0m0s"} {
		l, err := LimitOf(kind, map[string]int64{"rate": 1}[name], time.Hour, 1000)
		if err != nil {
			t.Fatal(err)
		}
		t.Run(name, func(t *testing.T) { synctest.Test(t, func(t *testing.T) { test(t, l) }) })
	}
}

// spend takes one token or slot.
func (o owner) spend(lease byte) {
	if !o.limit.Concurrent() {
		lease = 0
	}
	o.take(1, lease)
}

// diverge lets owners fork, merge, spend and restore at random. It returns copies from all times, and the usage that
// they add up to if there are no resets.
func diverge(r *rand.Rand, l Limit, resets bool) (copies [][]State, used int64) {
	owners, copies := []owner{claim(l)}, [][]State{nil}
	released := map[byte]bool{}
	for id := byte(1); id < 80; id++ {
		o, old, earlier := owners[r.IntN(len(owners))], copies[r.IntN(len(copies))], 1+byte(r.IntN(int(id)))
		time.Sleep(time.Microsecond) // so that the latest hits of a window are those of this step
		switch n := r.IntN(20); {
		case n < 2:
			owners = append(owners, claim(l, old))
		case n < 5:
			o.Join(0, old)
		case n < 6 && resets:
			o.take(Reset, 0)
		case n < 9 && l.Concurrent():
			o.take(0, earlier)
		case n < 12 && l.Concurrent():
			if done, taken := released[earlier]; taken && !done {
				o.take(-1, earlier)
				released[earlier], used = true, used-1
			}
		case n < 12:
			o.take(9, 0)
			copies = append(copies, o.copy())
			o.take(-7, 0)
			used += 2
		default:
			o.spend(id)
			released[id], used = false, used+1
		}
		copies = append(copies, o.copy())
	}
	return copies, used
}

// Copies give the same usage in any order, in any grouping, and however often they arrive.
func TestJoinIsASemilattice(t *testing.T) {
	alloc.SkipUnderRace(t)
	forKinds(t, func(t *testing.T, l Limit) {
		seeds := long.Form(20, 100)
		if l.IsWindow() {
			seeds /= 10 // its copies list hundreds of hits
		}
		for seed := range testseed.Count(t, seeds) {
			r, resets := rand.New(rand.NewPCG(seed, 0)), seed%2 == 1
			copies, want := diverge(r, l, resets)
			if resets {
				want = claim(l, copies...).used()
			}
			for range 3 {
				all := slices.Concat(copies, copies[:r.IntN(len(copies))])
				r.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
				cut := r.IntN(len(all))
				if got := claim(l, claim(l, all[:cut]...).copy(), claim(l, all[cut:]...).copy()).used(); got != want {
					t.Fatalf("seed %d: %d used, want %d", seed, got, want)
				}
			}
		}
	})
}

// No earlier copy changes a rate that refills between failovers, refunds and resets. Its replica follows it.
func TestOldCopiesOfARefillingRate(t *testing.T) {
	alloc.SkipUnderRace(t)
	synctest.Test(t, func(t *testing.T) {
		l, _ := NewLimit(10, time.Second, 50)
		for seed := range testseed.Count(t, 200) {
			r := rand.New(rand.NewPCG(seed, 0))
			var o, replica owner
			var journal *Journal
			old := []owner{claim(l)}
			for step := range 100 {
				if step == 0 || r.IntN(15) == 0 {
					o, replica = claim(l, old[len(old)-1].copy()), owner{New(Config{Passive: true}), l}
					journal = o.NewJournal()
					o.Track(0, 0, true)
					replica.Arrange(0, 1, o.Order(0, 0, journal, nil).States)
				}
				o.take([]int64{1, 3, 5, 8, 20, 20, -4, Reset}[r.IntN(6+int(seed%3))], 0)
				var steps Steps
				journal.Read(&steps)
				replica.Follow(1, &steps)
				old = append(old, claim(l, replica.copy()))
				time.Sleep(time.Duration(r.IntN(1500)) * time.Millisecond)
				want := o.take(0, 0)
				o.Join(0, old[max(0, len(old)-1-r.IntN(20))].copy())
				if got := o.take(0, 0); got != want {
					t.Fatalf("seed %d, step %d: %+v after the merge, want %+v", seed, step, got, want)
				}
			}
		}
	})
}

// A reset holds even if its owner had lost the bucket, and usage after it counts even if its owner has missed it.
func TestResetMeetsOldCopies(t *testing.T) {
	forKinds(t, func(t *testing.T, l Limit) {
		first := claim(l)
		first.spend(1)
		first.spend(2)
		for _, known := range [][]State{nil, first.copy()} {
			second := claim(l, known)
			second.take(Reset, 0)
			third := claim(l, first.copy())
			third.spend(3)
			if got := claim(l, second.copy(), first.copy(), third.copy()).used(); got != 1 {
				t.Errorf("%d used after a reset that saw %d buckets, want 1", got, len(known))
			}
		}
	})
}

// Usage from an older release may contain that of any earlier writer.
func TestUnknownOriginTakesTheMaximum(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, _ := LimitOf("quota month UTC", 0, 0, 1000)
		o, older := claim(l), owner{New(Config{}), l}
		o.take(400, 0)
		older.take(450, 0)
		if inexact := o.Join(0, older.copy()); inexact != 1 || o.used() != 450 {
			t.Errorf("%d used and %d inexact merges, want 450 and 1", o.used(), inexact)
		}
		later := claim(l)
		later.take(7, 0)
		if got := claim(l, later.copy(), o.copy()).used(); got != 457 {
			t.Errorf("%d used with a later writer, want 457", got)
		}
	})
}

func TestLedgerIsBounded(t *testing.T) {
	forKinds(t, func(t *testing.T, l Limit) {
		copies := [][]State{nil}
		for i := range byte(100) {
			o := claim(l, copies[i])
			o.spend(1 + i)
			copies = append(copies, o.copy())
		}
		if !copies[100][0].Ledger.Valid() {
			t.Error("the ledger has outgrown its format")
		}
		slices.Reverse(copies)
		if got := claim(l, copies...).used(); got != 100 {
			t.Errorf("%d used after 100 failovers, want 100", got)
		}
	})
}

func TestRefundOutlivesTheBoundOfALedger(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, _ := LimitOf("quota month UTC", 0, 0, 1000)
		o := claim(l)
		o.take(900, 0)
		backup := o.copy()
		o.take(-700, 0)
		for range 2 * ledger.MaxShares {
			o = claim(l, o.copy())
			o.take(1, 0)
		}
		if a, b := claim(l, o.copy(), backup).used(), claim(l, backup, o.copy()).used(); a != 264 || b != 264 {
			t.Errorf("%d and %d used with a backup from before the refund, want 264", a, b)
		}
	})
}

// Two sides of a network partition start with the lease a, which runs for a minute.
func TestMergeOfLeases(t *testing.T) {
	l, _ := NewConcurrent(3, time.Minute)
	renew, release := func(o owner) { o.take(0, 'a') }, func(o owner) { o.take(-1, 'a') }
	churn := func(o owner) {
		release(o)
		for id := range byte(50) {
			o.take(1, 1+id)
			o.take(-1, 1+id)
		}
	}
	idle := func(owner) {}
	for name, c := range map[string]struct {
		first, second func(owner)   // after 20 s on one side, and after 40 s on the other
		merge, ends   time.Duration // from then on; 0 if no lease is left
	}{
		"the later renewal wins":          {renew, renew, 0, time.Minute},
		"a renewal outlives the original": {idle, renew, 30 * time.Second, 30 * time.Second},
		"a release holds":                 {release, idle, 0, 0},
		"a release beats a renewal":       {renew, release, 0, 0},
		"also among many releases":        {renew, churn, 0, 0},
		"released where it is unknown":    {func(o owner) { o.take(1, 'b') }, func(o owner) { o.take(-1, 'b'); release(o) }, 0, 0},
	} {
		for _, side := range []int{0, 1} {
			synctest.Test(t, func(t *testing.T) {
				sides := []owner{claim(l)}
				sides[0].take(1, 'a')
				sides = append(sides, claim(l, sides[0].copy()))
				time.Sleep(20 * time.Second)
				c.first(sides[side])
				time.Sleep(20 * time.Second)
				c.second(sides[1-side])
				time.Sleep(c.merge)
				for i, other := range [][]State{sides[1].copy(), sides[0].copy()} {
					sides[i].Join(0, other)
					if got := sides[i].take(0, 0).ResetAfter; got != c.ends {
						t.Errorf("%s, side %d first: leases at side %d end after %v, want %v", name, side, i, got, c.ends)
					}
				}
			})
		}
	}
}

func TestMadeUpLeasesAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, _ := NewConcurrent(3, 1000*time.Hour)
		s := New(Config{MaxKeys: 640})
		s.Claim(0)
		for i := range 5000 {
			s.Take(&Take{Name: "api", Key: fmt.Sprint(i), Limit: l, Cost: -1, Lease: LeaseID{1}})
		}
		kept := s.Len(0)
		time.Sleep(algo.StrayLife)
		if s.Sweep(1); kept != 10 || s.Len(0) != 0 {
			t.Errorf("%d tombstones, and %d after their life: want 10 and 0", kept, s.Len(0))
		}
		if got := s.Stats().Tombstones; got != 4990 {
			t.Errorf("%d releases are reported as not remembered, want 4990", got)
		}
	})
}

// A peek leaves the bucket unchanged, even if the peek carries another limit (I10).
func TestPeekChangesNothing(t *testing.T) {
	forKinds(t, func(t *testing.T, l Limit) {
		o := claim(l)
		for i := range byte(9) {
			o.spend(1 + i)
		}
		before := o.copy()
		for _, kind := range []string{"", "quota 1s", "quota month UTC", "hold 1s"} {
			edited, _ := LimitOf(kind, 5, time.Second, 2)
			got := o.Take(&Take{Name: "api", Key: "k", Limit: edited, Version: 1, Since: time.Now().UnixNano()})
			if got.Burst != 2 || !slices.Equal(o.copy(), before) {
				t.Errorf("a peek with %q got %+v, and left %+v of %+v", kind, got, o.copy(), before)
			}
		}
	})
}

func FuzzLedger(f *testing.F) {
	g := ledger.Ledger{Released: ledger.Leases{{Until: 1 << 62}}}
	g.Write(ledger.TagMask, 0, 5)
	g.Write(1<<30, -4, 3)
	f.Add(string(g.Encode()), int64(3))
	f.Fuzz(func(t *testing.T, text string, deficit int64) {
		if !Ledger(text).Valid() || deficit < 0 {
			return
		}
		for _, kind := range []string{"", "quota month UTC", "hold 1s"} {
			l, _ := LimitOf(kind, 5, time.Second, 20)
			o := owner{New(Config{}), l}
			o.Claim(0)
			o.spend(1)
			o.Join(0, []State{{Name: "api", Key: "k", Limit: l, Deficit: deficit, End: math.MaxInt64, Writer: 9, Ledger: Ledger(text)}})
			for _, st := range o.copy() {
				if st.Deficit < 0 || !st.Ledger.Valid() {
					t.Errorf("other nodes would refuse %+v", st)
				}
			}
		}
	})
}

// A refund counts even if its owner does not know the usage yet. It never pays for later takes.
func TestRefundMeetsItsUsage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, _ := LimitOf("quota month UTC", 0, 0, 1000)
		for _, refund := range []int64{300, 900} {
			for side := range 2 {
				sides := []owner{claim(l), claim(l)}
				sides[side].take(500, 0)
				sides[1-side].take(-refund, 0)
				sides[1-side].take(7, 0)
				copies := slices.Concat(sides[0].copy(), sides[1].copy())
				for i, o := range sides {
					o.Join(0, copies)
					o.take(20, 0)
					o.Join(0, copies)
					if want := max(500-refund, 0) + 27; o.used() != want || claim(l, o.copy()).used() != want {
						t.Errorf("%d refunded of the usage of side %d: side %d has used %d, want %d", refund, side, i, o.used(), want)
					}
				}
			}
		}
	})
}
