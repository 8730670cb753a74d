package bucket

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tokenring/tokenring/test/support/alloc"
	"github.com/tokenring/tokenring/test/support/testseed"
)

// orderly is a holder with one partition, and a copy that can be in order.
type orderly struct {
	holder, copy *Store
	journal      *Journal
	steps        Steps
}

const sender = 7

// order puts the copy in order. Earlier steps must have been read.
func (o *orderly) order() {
	o.follow()
	o.holder.Track(0, 0, true)
	o.copy.Begin(0)
	o.copy.Arrange(0, sender, o.holder.Order(0, 0, o.journal, nil).States)
}

// follow sends the copy all steps, and says whether it is still in order.
func (o *orderly) follow() bool {
	_, ended := o.journal.Read(&o.steps)
	gone, lost := o.copy.Follow(sender, &o.steps)
	return len(ended)+len(gone)+len(lost) == 0
}

// ofAllKinds returns limits of all kinds.
func ofAllKinds(t *testing.T) (all []Limit) {
	for _, kind := range []string{"", "quota 1s", "hold 1s", "", "quota day Europe/Berlin", "hold 10s", "window 1s", "window 3s"} {
		l, err := LimitOf(kind, 3*int64(len(all)%2), time.Second, 5)
		if err != nil {
			t.Fatal(err)
		}
		if len(all) > 2 {
			l, _ = l.WithOptions(Options{MaxWait: 5 * time.Second, Lockout: time.Second}.For(l))
		}
		all = append(all, l)
	}
	return all
}

// anyTake returns a random check of one of 60 buckets.
func anyTake(r *rand.Rand, key string, l Limit) *Take {
	t := &Take{Name: "api", Key: key, Limit: l, Cost: int64(r.IntN(4) - 1), Charge: r.IntN(20) == 0, MaxWait: time.Hour}
	if l.Concurrent() {
		t.Cost, t.Lease = int64(r.IntN(3)-1), LeaseID{byte(r.IntN(7))} // no lease resets the bucket
	}
	return t
}

// A copy in order has the same buckets as the holder, whatever happens to them, and in the same order.
func TestCopiesInOrder(t *testing.T) {
	alloc.SkipUnderRace(t)
	for seed := range testseed.Count(t, 300) {
		synctest.Test(t, func(t *testing.T) {
			r := rand.New(rand.NewPCG(seed, 3))
			o := orderly{holder: New(Config{MaxKeys: 30, IdleTTL: time.Second}), copy: New(Config{Passive: true, MaxKeys: 1000})}
			o.journal = o.holder.NewJournal()
			limits := ofAllKinds(t)
			o.order()
			for range 400 {
				k := r.IntN(60)
				key, l := fmt.Sprint(k), limits[k%len(limits)]
				switch n := r.IntN(100); {
				case n < 60:
					o.holder.Take(anyTake(r, key, l))
				case n < 65:
					change := anyTake(r, key, limits[r.IntN(len(limits))])
					change.Version = 1
					o.holder.Take(change)
				case n < 70 && l.Kind() == "":
					_, unitsPerToken := l.Rate()
					o.holder.Merge(0, []State{{Name: "api", Key: key, Limit: l, Deficit: l.Burst() * int64(unitsPerToken) / 2}}, nil, 0)
				case n < 75:
					o.holder.Sweep(1)
				case n < 77:
					o.order()
				case n < 90:
					if !o.follow() {
						t.Fatalf("seed %d: the copy is out of order", seed)
					}
				default:
					o.follow() // what comes back to a bucket while its level travels is lost
					time.Sleep(time.Duration(r.IntN(200)) * time.Millisecond)
				}
			}
			if !o.follow() {
				t.Fatalf("seed %d: the copy is out of order", seed)
			}
			same(t, seed, o.holder, o.copy)
			keys := func(s *Store) (all []string) {
				states, _ := s.Export(0, -1, 1<<30, nil)
				for _, st := range states {
					all = append(all, st.Key)
				}
				return all
			}
			if want, got := keys(o.holder), keys(o.copy); !slices.Equal(want, got) {
				t.Errorf("seed %d: the copy has the order %v, want %v", seed, got, want)
			}
		})
	}
}

// A copy that has dropped a bucket itself, or hears another sender, is out of order. It says so and changes
// nothing more.
func TestCopiesOutOfOrder(t *testing.T) {
	l := mustLimit(t, 0, 0, 5)
	for name, disturb := range map[string]func(*Store){
		"a bucket is dropped for expected of places": func(s *Store) { s.Install(1, []State{{Name: "api", Key: "other", Limit: l, Deficit: 1}}) },
		"a bucket comes by name":                     func(s *Store) { s.Install(0, []State{{Name: "api", Key: "other", Limit: l, Deficit: 1}}) },
		"a new transfer begins":                      func(s *Store) { s.Begin(0) },
		"another sender puts it in order":            func(s *Store) { s.Arrange(0, sender+1, nil) },
		"it was held for a while":                    func(s *Store) { s.Hold(0); s.Release(0) },
	} {
		t.Run(name, func(t *testing.T) {
			o := orderly{holder: New(Config{}), copy: New(Config{Passive: true, MaxKeys: 3, Shards: 2})}
			o.journal = o.holder.NewJournal()
			o.order()
			take := func(key string) { o.holder.Take(&Take{Name: "api", Key: key, Limit: l, Cost: 1}) }
			take("a")
			take("b")
			take("c")
			if !o.follow() || o.copy.Len(0) != 3 {
				t.Fatalf("%d buckets in the copy, want 3", o.copy.Len(0))
			}
			disturb(o.copy)
			before, _ := o.copy.Export(0, -1, 9, nil)
			take("a")
			if o.follow() {
				t.Error("the copy takes a step")
			}
			if after, _ := o.copy.Export(0, -1, 9, nil); !slices.Equal(before, after) {
				t.Errorf("the copy has changed from %+v to %+v", before, after)
			}
		})
	}
}

// Nobody reads a journal. It takes no more than a certain number of steps, and then says which copies have
// fallen behind. A bucket that changes again and again takes one step.
func TestFullJournal(t *testing.T) {
	alloc.SkipUnderRace(t)
	o := orderly{holder: New(Config{}), copy: New(Config{Passive: true})}
	o.journal = o.holder.NewJournal()
	o.order()
	l := mustLimit(t, 0, 0, 1<<30)
	for range 2 * maxSteps {
		o.holder.Take(&Take{Name: "api", Key: "hot", Limit: l, Cost: 1})
	}
	if !o.follow() || len(o.steps.All) != 1 {
		t.Fatalf("%d steps for one bucket, want 1", len(o.steps.All))
	}
	for i := range 2 * maxSteps {
		o.holder.Take(&Take{Name: "api", Key: fmt.Sprint(i), Limit: l, Cost: 1})
	}
	_, ended := o.journal.Read(&o.steps)
	gone, lost := o.copy.Follow(sender, &o.steps)
	if !slices.Equal(ended, []int{0}) || !slices.Equal(gone, ended) || len(lost) > 0 || len(o.steps.All) != maxSteps+1 {
		t.Errorf("%d steps, ended here %v and at the copy %v, lost %v", len(o.steps.All), ended, gone, lost)
	}
	o.holder.Take(&Take{Name: "api", Key: "hot", Limit: l, Cost: 1})
	if o.journal.Read(&o.steps); len(o.steps.All) > 0 {
		t.Errorf("%d steps after the end", len(o.steps.All))
	}
}

func TestStepAllocatesNothing(t *testing.T) {
	o := orderly{holder: New(Config{}), copy: New(Config{Passive: true})}
	o.journal = o.holder.NewJournal()
	check := &Take{Name: "api", Key: "a", Limit: mustLimit(t, 1000, time.Second, 1<<30), Cost: 1}
	o.holder.Take(check)
	o.order()
	if n := testing.AllocsPerRun(1000, func() {
		o.holder.Take(check)
		o.follow()
	}); n > 0 {
		t.Errorf("%v allocations for a take and its step", n)
	}
}
