package bucket

import (
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tokenring/tokenring/test/support/alloc"
)

// linkedTakes returns a take of one token or slot for each kind, from limits with this burst that do not refill in a test.
func linkedTakes(t *testing.T, key string, burst int64, kinds ...string) (takes []Take) {
	for i, kind := range kinds {
		l, err := LimitOf(kind, 0, 0, burst)
		if err != nil {
			t.Fatal(err)
		}
		takes = append(takes, Take{Name: fmt.Sprint("limit ", i), Key: key, Limit: l, Cost: 1})
	}
	return takes
}

func takeAll(s *Store, takes []Take) []Outcome {
	outs := make([]Outcome, len(takes))
	s.TakeAll(takes, outs)
	return outs
}

func usedBy(s *Store, t Take) int64 {
	return t.Limit.Burst() - s.Take(&Take{Name: t.Name, Key: t.Key, Limit: t.Limit}).Remaining
}

// Callers race to create the buckets of new keys, and for the last tokens of the tightest limit.
func TestLinkedTakesAreAllOrNothing(t *testing.T) {
	kinds := []string{"", "quota month UTC", "window 1h0m0s", "hold 1h0m0s"}
	for tightest, kind := range kinds {
		synctest.Test(t, func(t *testing.T) {
			s := New(Config{})
			s.Claim(0)
			takesOf := func(key int) []Take {
				takes := linkedTakes(t, fmt.Sprint(key), 100, append(kinds, "", "quota month UTC")...)
				takes[tightest].Limit = linkedTakes(t, "", 5, kind)[0].Limit
				takes[4].Shadow, takes[4].Limit = true, mustLimit(t, 0, 0, 2)
				takes[5].Charge = true
				return takes
			}
			var allowed [50]atomic.Int64
			var callers sync.WaitGroup
			for caller := range byte(8) {
				callers.Go(func() {
					for key := range allowed {
						takes := takesOf(key)
						takes[3].Lease = LeaseID{caller + 1}
						if takeAll(s, takes)[tightest].Allowed {
							allowed[key].Add(1)
						}
					}
				})
			}
			callers.Wait()
			for key := range allowed {
				for i, want := range []int64{5, 5, 5, 5, 2, 5} {
					if got := usedBy(s, takesOf(key)[i]); got != want || allowed[key].Load() != 5 {
						t.Fatalf("%q is tightest: limit %d has counted %d of %d allowed checks", kind, i, got, allowed[key].Load())
					}
				}
			}
			s.check(t)
		})
	}
}

func TestDeniedLinkedTakesCreateNoBucket(t *testing.T) {
	s, takes := New(Config{}), linkedTakes(t, "k", 1, "", "")
	s.Take(&takes[1])
	if outs := takeAll(s, takes); !outs[0].Withheld || outs[1].Allowed || s.Stats().Keys != 1 {
		t.Errorf("%+v with %d buckets", outs, s.Stats().Keys)
	}
}

func TestLinkedTakesOfOneBucketInsertItOnce(t *testing.T) {
	s, one := New(Config{}), linkedTakes(t, "k", 5, "")[0]
	takeAll(s, []Take{one, one})
	if s.check(t); usedBy(s, one) != 2 {
		t.Errorf("%d used, want 2", usedBy(s, one))
	}
}

func TestLinkedTakesOfAPartitionThatDoesNotDecide(t *testing.T) {
	for want, stop := range map[error]func(*Store, int){ErrFrozen: (*Store).Freeze, ErrNotHeld: (*Store).Release} {
		s, takes := New(Config{}), linkedTakes(t, "k", 5, "", "window 1h0m0s")
		s.Take(&takes[0])
		stop(s, 0)
		outs := takeAll(s, takes)
		s.Hold(0)
		if s.check(t); outs[0].Err != want || outs[1].Err != want || usedBy(s, takes[0]) != 1 || usedBy(s, takes[1]) != 0 {
			t.Errorf("%+v, want %v and no usage", outs, want)
		}
	}
}

// A new bucket evicts those of its own check here. In the smallest stores, all room is reserved by checks that need more.
func TestLinkedTakesInAFullStore(t *testing.T) {
	for _, config := range []Config{{MaxKeys: 1}, {MaxKeys: 2, Elastic: true}, {MaxKeys: 4}, {MaxKeys: 50}, {MaxBytes: 8 << 10, Elastic: true}} {
		s := New(config)
		var callers sync.WaitGroup
		for caller := range 4 {
			callers.Go(func() {
				for key := range 100 {
					takes := linkedTakes(t, fmt.Sprint(caller, " ", key), 5, "", "window 1h0m0s", "")
					s.Take(&takes[0])
					for _, o := range takeAll(s, takes) {
						if !o.Allowed || o.Withheld || o.Remaining == 5 {
							t.Errorf("%+v: %+v, want a token to be taken", config, o)
						}
					}
				}
			})
		}
		callers.Wait()
		s.check(t)
		if most := config.MaxKeys + 4*3; s.Stats().Lossy == 0 || config.MaxKeys > 0 && s.Stats().Keys > most {
			t.Errorf("%+v: %+v, want evictions, and at most the buckets of the last checks above the bound", config, s.Stats())
		}
	}
}

func TestLinkedTakesWithoutRoomForABilledKey(t *testing.T) {
	s, refused := New(Config{MaxKeys: 20}), 0
	for key := range 100 {
		takes := linkedTakes(t, fmt.Sprint(key), 5, "", "quota month UTC")
		takes[1].Limit, _ = takes[1].Limit.WithBilling(Billing{Keep: time.Hour})
		if outs := takeAll(s, takes); outs[1].Err != nil {
			refused++
			if outs[0].Err != ErrFull || outs[1].Err != ErrFull || usedBy(s, takes[0]) != 0 {
				t.Fatalf("%+v, want ErrFull for both, and no usage", outs)
			}
		}
	}
	if s.check(t); refused == 0 {
		t.Error("the store has refused no key")
	}
}

// The buckets of one key have the same hash. A removal moves some of them while their changes are queued.
func TestColocatedBucketsReachTheirReplica(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, replica := New(Config{}), New(Config{Passive: true})
		s.Track(0, 0, false)
		takes := linkedTakes(t, "k", 5, "window 1s", "", "", "")
		for i := range takes {
			takes[i].Cost = int64(i + 1)
		}
		takeAll(s, takes)
		time.Sleep(time.Second)
		if s.Sweep(1) != 1 {
			t.Fatal("the window has not expired")
		}
		replica.Install(0, s.Changes(0, 0, 100, nil).States)
		same(t, 0, s, replica)
	})
}

// Otherwise a denial would pass for one that the late check has caused itself, and the key would fail open (I16).
func TestReplicaTellsTheChangesOfColocatedBucketsApart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, replica, takes := New(Config{}), New(Config{Passive: true}), linkedTakes(t, "k", 1, "", "")
		s.Track(0, 0, false)
		for i := range takes {
			s.Take(&takes[i])
			replica.Install(0, s.Changes(0, 0, 100, nil).States)
			time.Sleep(time.Second)
		}
		for i, want := range []time.Duration{2 * time.Second, time.Second} {
			dryRun := takes[i].asDryRun(0)
			dryRun.Advisory = true
			if o := replica.Take(&dryRun); o.Allowed || o.Unchanged != want {
				t.Errorf("limit %d: %+v, want a denial that is %v old", i, o, want)
			}
		}
	})
}

func TestTakesAllocateNothing(t *testing.T) {
	alloc.SkipUnderRace(t)
	s, takes := New(Config{}), linkedTakes(t, "k", 1000, "", "quota month UTC", "", "", "")
	outs := make([]Outcome, len(takes))
	for _, state := range []string{"allowed", "denied"} {
		if n := testing.AllocsPerRun(100, func() { s.TakeAll(takes, outs); s.Take(&takes[0]); s.Take(&takes[1]) }); n != 0 {
			t.Errorf("%s takes allocate %v times", state, n)
		}
		takes[0].Cost = 1000
	}
}
