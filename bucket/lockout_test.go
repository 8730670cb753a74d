package bucket_test

import (
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/test/support/alloc"
)

// lockables returns a limit of each kind that can have a lockout, with a burst of 3.
func lockables(t *testing.T) (all []bucket.Limit) {
	for _, kind := range []string{"", "quota 1m0s", "window 1m0s"} {
		l, err := bucket.LimitOf(kind, 1, 20*time.Second, 3)
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, l)
	}
	return all
}

// The model is a bucket without a lockout that gets no take while the key is locked, and the time at which that ends.
func TestLockoutsAtRandom(t *testing.T) {
	alloc.SkipUnderRace(t)
	forSeeds(t, 150, func(t *testing.T, seed uint64, logf func(string, ...any)) {
		o, model, plain := newMovingOwner(t, seed), bucket.New(bucket.Config{}), lockables(t)[seed%3]
		lockout := []time.Duration{10 * time.Second, 5 * time.Minute}[o.rand.IntN(2)]
		var until time.Time
		for range 150 {
			take := bucket.Take{Name: "login", Key: "k", Limit: plain, Cost: []int64{1, 1, 1, 1, 2, 4, 0}[o.rand.IntN(7)]}
			switch o.rand.IntN(20) {
			case 0:
				take.Cost = bucket.Reset
			case 1:
				take.Charge = true
			case 2, 3, 4:
				take.Cost, take.DryCost = 0, take.Cost
			}
			same := take
			if take.Op() == bucket.OpReset {
				until = time.Time{}
			} else if take.Op() == bucket.OpTake && time.Until(until) > 0 {
				same.Cost, same.DryCost = 0, take.Cost
			}
			want := model.Take(&same).Decision
			if same.Op() == bucket.OpTake && !want.Allowed && want.RetryAfter != bucket.Never {
				until = time.Now().Add(lockout)
			}
			least := max(time.Until(until), 0)
			if least > 0 {
				want.Allowed, want.LockedFor, want.Remaining, want.ResetAfter = !take.Asks(), least, 0, max(want.ResetAfter, least)
			} else if take.DryCost > 0 {
				least = lockout
			}
			if !want.Allowed && want.RetryAfter != bucket.Never {
				want.RetryAfter = max(want.RetryAfter, least)
			}
			take.Limit = withOptions(t, plain, bucket.Options{Lockout: lockout})
			got := o.Take(&take).Decision
			if logf("%v %d%+d: %+v", take.Op(), take.Cost, take.DryCost, got); got != want {
				t.Fatalf("%s: want %+v", plain.Kind(), want)
			}
			if time.Sleep(time.Duration(1 + o.rand.Int64N(2)*o.rand.Int64N(int64(30*time.Second)))); o.rand.IntN(3) == 0 {
				logf("%s", o.disturb())
			}
		}
	})
}

// lockOut uses up a key, and returns the first denial.
func lockOut(s *bucket.Store, key string, l bucket.Limit) (d bucket.Decision) {
	for d.Allowed = true; d.Allowed; {
		d = s.Take(&bucket.Take{Name: "login", Key: key, Limit: l, Cost: 1}).Decision
	}
	return d
}

func TestEditsOfALockout(t *testing.T) {
	for _, from := range lockables(t) {
		for _, to := range lockables(t) {
			for lockout, want := range map[time.Duration]time.Duration{0: 0, 20 * time.Minute: 10 * time.Minute, 9 * time.Hour: 50 * time.Minute} {
				synctest.Test(t, func(t *testing.T) {
					s := bucket.New(bucket.Config{})
					lockOut(s, "k", withOptions(t, from, bucket.Options{Lockout: time.Hour}))
					time.Sleep(10 * time.Minute)
					s.Sweep(1)
					take := bucket.Take{Name: "login", Key: "k", Version: 1, Since: time.Now().Add(-5 * time.Minute).UnixNano()}
					take.Limit = withOptions(t, to, bucket.Options{Lockout: lockout})
					for _, take.Cost = range []int64{0, 1} {
						if got := s.Take(&take); got.LockedFor != want || got.Allowed != (want == 0 || take.Cost == 0) {
							t.Errorf("%q to %q with a lockout of %v, cost %d: %+v", from.Kind(), to.Kind(), lockout, take.Cost, got.Decision)
						}
					}
				})
			}
		}
	}
}

func TestAnOlderLimitUnlocksNobody(t *testing.T) {
	for _, l := range lockables(t) {
		synctest.Test(t, func(t *testing.T) {
			o := newMovingOwner(t, 1)
			take := bucket.Take{Name: "login", Key: "k", Limit: withOptions(t, l, bucket.Options{Lockout: time.Hour}), Version: 2}
			for _, take.Cost = range []int64{3, 3, -3} {
				o.Take(&take)
			}
			if got := o.Take(&bucket.Take{Name: "login", Key: "k", Limit: l, Version: 1, Cost: 1}); got.Allowed {
				t.Errorf("%q: %+v, want the lock of the newer limit", l.Kind(), got.Decision)
			}
		})
	}
}

// The bucket of a locked key refills, and then looks like the cheapest one to evict. The flood exhausts its keys, and may have
// filled the store before the key is locked.
func TestAFloodSparesLockedKeys(t *testing.T) {
	for _, l := range lockables(t) {
		for _, config := range []bucket.Config{{MaxKeys: 500, Elastic: true}, {MaxBytes: 128 << 10, Elastic: true}} {
			synctest.Test(t, func(t *testing.T) {
				s, l := bucket.New(config), withOptions(t, l, bucket.Options{Lockout: time.Hour})
				for round := range 3 {
					lockOut(s, "victim "+strconv.Itoa(round), l)
					time.Sleep(2 * time.Minute)
					for i := range 2000 {
						s.Take(&bucket.Take{Name: "login", Key: strconv.Itoa(round*2000 + i), Limit: l, Cost: 3})
					}
				}
				for round := range 3 {
					if got := s.Take(&bucket.Take{Name: "login", Key: "victim " + strconv.Itoa(round), Limit: l, Cost: 1}); got.LockedFor == 0 {
						t.Errorf("%q in %+v: the lock of round %d is lost", l.Kind(), config, round)
					}
				}
				if s.Stats().Lossy == 0 {
					t.Error("the flood has not filled the store")
				}
			})
		}
	}
}

// After a failover the store has more than twice its bound, and the flood has to shrink it.
func TestAFloodAfterAFailoverSparesLockedKeys(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := withOptions(t, windowOf(t, 3, time.Hour), bucket.Options{Lockout: time.Hour})
		failed, s := bucket.New(bucket.Config{}), bucket.New(bucket.Config{MaxKeys: 500, Elastic: true})
		for i := range 1100 {
			if key := strconv.Itoa(i); i < 50 {
				lockOut(failed, key, l)
			} else {
				failed.Take(&bucket.Take{Name: "other", Key: key, Limit: l, Cost: 3})
			}
		}
		s.Join(0, exportAll(failed))
		for i := range 3000 {
			s.Take(&bucket.Take{Name: "login", Key: "flood " + strconv.Itoa(i), Limit: l, Cost: 1})
		}
		for i := range 50 {
			if s.Take(&bucket.Take{Name: "login", Key: strconv.Itoa(i), Limit: l}).LockedFor == 0 {
				t.Fatalf("key %d has lost its lock", i)
			}
		}
	})
}

func TestALockOutlastsTheIdleTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fixed, _ := bucket.NewLimit(0, 0, 1)
		s, l := bucket.New(bucket.Config{IdleTTL: time.Minute}), withOptions(t, fixed, bucket.Options{Lockout: time.Hour})
		lockOut(s, "k", l)
		for _, dropped := range []int{0, 1} {
			if time.Sleep(40 * time.Minute); s.Sweep(1) != dropped {
				t.Fatalf("want %d buckets dropped", dropped)
			}
		}
	})
}

// Among exhausted buckets, a new one is the least used. If its take paid for the memory with it, the key would have no limit.
func TestATakeDoesNotEvictItsOwnBucket(t *testing.T) {
	for _, l := range lockables(t) {
		for bytes := int64(8 << 10); bytes < 24<<10; bytes += 1000 {
			synctest.Test(t, func(t *testing.T) {
				s, allowed := bucket.New(bucket.Config{MaxBytes: bytes, Elastic: true}), 0
				for i := range 500 {
					s.Take(&bucket.Take{Name: "login", Key: strconv.Itoa(i), Limit: l, Cost: 3})
				}
				time.Sleep(time.Second) // so that the next eviction takes a new sample
				for range 20 {
					if s.Take(&bucket.Take{Name: "login", Key: "new", Limit: l, Cost: 1}).Allowed {
						allowed++
					}
				}
				if allowed != 3 {
					t.Fatalf("%q in %d bytes: %d takes allowed, expected 3", l.Kind(), bytes, allowed)
				}
			})
		}
	}
}
