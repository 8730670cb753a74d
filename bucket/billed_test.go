package bucket_test

import (
	"fmt"
	"maps"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tokenring/tokenring/bucket"
)

var monthlyBill = bucket.Billing{AnchorDay: 17, Keep: 35 * oneDay}

// bill takes tokens of a billed quota of 1000.
func bill(t *testing.T, s *bucket.Store, key string, cost int64) bucket.Outcome {
	take := billedTake(t, "UTC", 1000, monthlyBill, cost)
	take.Key = key
	return s.Take(take)
}

// invoices returns the usage of one period by key.
func invoices(s *bucket.Store, previous bool) map[string]int64 {
	rows, _ := s.Usage(0, bucket.UsageQuery{Name: "api", Previous: previous, Keep: monthlyBill.Keep}, nil)
	used := map[string]int64{}
	for _, row := range rows {
		used[row.Key] = row.Used
	}
	return used
}

func TestFloodsCostNoBilledUsage(t *testing.T) {
	for _, config := range []bucket.Config{{MaxKeys: 1300, Elastic: true}, {MaxBytes: 400 << 10, Elastic: true}} {
		synctest.Test(t, func(t *testing.T) {
			s, login := bucket.New(config), windowOf(t, 3, time.Hour)
			s.Claim(0)
			for i := range 1000 {
				bill(t, s, fmt.Sprint("customer ", i), 1)
			}
			var late, logins int64
			for i := range 20_000 {
				bill(t, s, fmt.Sprint("invented ", i), 1)
				s.Take(&bucket.Take{Name: "login", Key: strconv.Itoa(i), Limit: login, Cost: 1})
				if i > 5000 && i%100 == 0 && bill(t, s, "late", 10).Allowed {
					late += 10
				}
			}
			for range 10 {
				if s.Take(&bucket.Take{Name: "login", Key: "guesser", Limit: login, Cost: 1}).Allowed {
					logins++
				}
			}
			if late != 1000 || logins != 3 {
				t.Errorf("%+v: a new customer got %d of 1000 tokens, and a new key %d of 3 logins", config, late, logins)
			}
			before := invoices(s, false)
			time.Sleep(17 * oneDay)
			for key := range before {
				bill(t, s, key, 1)
			}
			if after := invoices(s, true); !maps.Equal(before, after) || before["customer 0"]+before["customer 999"] != 2 || before["late"] != late {
				t.Errorf("%+v: %d keys before the end of the period, %d after it", config, len(before), len(after))
			}
			if o := s.Omissions(); len(o) != 1 || o[0].Reason != "full" || config.MaxBytes > 0 && s.Bytes() > config.MaxBytes {
				t.Errorf("%+v: %d bytes, and the omissions %v", config, s.Bytes(), o)
			}
		})
	}
}

// Every older copy is merged again after each compaction, as a stash or a backup may be.
func TestCompactionBoundsLedgers(t *testing.T) {
	for spare, most := range map[int]int64{0: 240, 2: 320} {
		synctest.Test(t, func(t *testing.T) {
			s := bucket.New(bucket.Config{})
			s.AllowCompaction(spare)
			var copies []bucket.State
			for failovers := int64(1); failovers <= 49; failovers++ {
				s.Claim(0)
				for _, cost := range []int64{5, -2} {
					bill(t, s, "acme", cost)
					copies, _ = s.Export(0, -1, 1, copies)
				}
				time.Sleep(time.Minute)
				s.Sweep(1)
				s.Join(0, copies)
				if used := invoices(s, false)["acme"]; used != 3*failovers || s.Bytes() > most {
					t.Fatalf("sparing %d, after %d failovers: %d tokens in %d bytes", spare, failovers, used, s.Bytes())
				}
			}
		})
	}
}

func TestOwedUsageCountsInItsOwnPeriod(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := bucket.New(bucket.Config{})
		s.Claim(0)
		stash := s.NewStash()
		bill(t, s, "acme", 1)
		time.Sleep(16*oneDay + time.Hour)
		for _, key := range []string{"acme", "new"} {
			take := billedTake(t, "UTC", 1000, monthlyBill, 10)
			take.Key, take.Charge, take.Age = key, true, 2*time.Hour
			s.Take(take)
			stash.Record(take)
		}
		stash.JoinInto(0, s)
		stash.JoinInto(0, s)
		if got := invoices(s, true); !maps.Equal(got, map[string]int64{"acme": 21, "new": 20}) || len(invoices(s, false)) > 0 {
			t.Errorf("previous period %v, current one %v", got, invoices(s, false))
		}
	})
}

// The bucket comes from a run whose time zone data had another midnight.
func TestPeriodSurvivesNewTimeZoneData(t *testing.T) {
	for _, shift := range []time.Duration{-time.Hour, time.Hour} {
		synctest.Test(t, func(t *testing.T) {
			old, s := bucket.New(bucket.Config{}), bucket.New(bucket.Config{})
			period := bill(t, old, "acme", 1000).Period
			states, _ := old.Export(0, -1, 1, nil)
			states[0].End += int64(shift)
			s.Join(0, states)
			time.Sleep(16*oneDay - time.Minute)
			if o := bill(t, s, "acme", 1); o.Allowed || o.Period != period {
				t.Errorf("shifted by %v: %+v in the last minute", shift, o)
			}
			time.Sleep(2 * time.Minute)
			if got := invoices(s, true); got["acme"] != 1000 {
				t.Errorf("shifted by %v: the previous period has %v", shift, got)
			}
		})
	}
}

// The key has its own billing day, and is idle or not after the edit.
func TestPeriodSurvivesAnEditOfTheTimeZone(t *testing.T) {
	for _, zone := range []string{"Asia/Tokyo", "America/New_York"} {
		synctest.Test(t, func(t *testing.T) {
			s := bucket.New(bucket.Config{})
			s.Claim(0)
			bill(t, s, "acme", 7)
			time.Sleep(20 * oneDay)
			bill(t, s, "acme", 900)
			since := time.Now().UnixNano()
			edit := func(take *bucket.Take) {
				billing := bucket.Billing{AnchorDay: max(int(take.AnchorDay), 1), Keep: monthlyBill.Keep}
				take.Limit, take.Version, take.Since = billedTake(t, zone, 1000, billing, 0).Limit, 9, since
			}
			s.FollowEdits(edit)
			time.Sleep(15 * oneDay)
			for used := range int64(2) {
				if previous, current := invoices(s, true)["acme"], invoices(s, false)["acme"]; previous != 7 || current != 900+used {
					t.Errorf("%s: %d and %d tokens, expected 7 and %d", zone, previous, current, 900+used)
				}
				take := bucket.Take{Name: "api", Key: "acme", Cost: 1, Planned: true, AnchorDay: 17}
				edit(&take)
				s.Take(&take)
			}
		})
	}
}

func TestUnsavedHasEachLongLivedChangeOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := bucket.New(bucket.Config{})
		s.TrackUnsaved()
		for i := range 200 {
			s.Take(&bucket.Take{Name: "short", Key: strconv.Itoa(i), Limit: windowOf(t, 3, time.Minute), Cost: 1})
		}
		bill(t, s, "acme", 1)
		bill(t, s, "acme", 1)
		s.Take(&bucket.Take{Name: "long", Key: strings.Repeat("k", 50), Limit: windowOf(t, 3, oneDay), Cost: 1})
		lockOut(s, "locked", withOptions(t, lockables(t)[0], bucket.Options{Lockout: oneDay}))
		time.Sleep(time.Hour)
		s.Sweep(1) // which moves them
		if first, again := s.Unsaved(0, false, nil), s.Unsaved(0, false, nil); len(first) != 3 || len(again) != 0 {
			t.Errorf("%+v, and then %+v", first, again)
		}
		s.Release(0)
		s.Hold(0)
		if got := s.Unsaved(0, false, nil); len(got) != 3 {
			t.Errorf("a partition that was taken over has %+v", got)
		}
	})
}

// Changes reach a replica by position or by name, and it may be set aside before they are saved.
func TestUnsavedHasTheChangesOfReplicas(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := newMovingOwner(t, 1)
		replicas := []*bucket.Store{o.ordered, o.named}
		for _, s := range replicas {
			s.TrackUnsaved()
		}
		for used := range int64(3) {
			bill(t, o.Store, "acme", 1)
			o.replicate()
			for i, s := range replicas {
				if used == 2 {
					stash := s.NewStash()
					stash.TrackUnsaved()
					s.JoinInto(0, stash)
					s = stash
				}
				if got := s.Unsaved(0, false, nil); len(got) != 1 || got[0].Deficit != used+1 || s.HasUnsaved() {
					t.Errorf("replica %d has %+v after %d takes", i, got, used+1)
				}
			}
		}
	})
}

// One side of a network partition compacts the share of the owner on the other side, which goes on counting.
func TestCompactionKeepsTheUsageOfALivingWriter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		far, near := bucket.New(bucket.Config{}), bucket.New(bucket.Config{})
		for _, s := range []*bucket.Store{far, far, near} {
			far.JoinInto(0, near)
			s.Claim(0)
			bill(t, s, "acme", 1)
			time.Sleep(time.Minute)
		}
		near.AllowCompaction(0)
		near.Sweep(1)
		bill(t, far, "acme", 100)
		far.JoinInto(0, near)
		if got := invoices(near, false)["acme"]; got != 103 || near.AllowCompaction(0) == 0 {
			t.Errorf("%d tokens, expected 103 after a compaction", got)
		}
	})
}

func TestWritersOfStashesAreCompacted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := bucket.New(bucket.Config{})
		s.Claim(0)
		s.AllowCompaction(0)
		for range 40 {
			time.Sleep(time.Minute)
			stash, take := bucket.New(bucket.Config{}).NewStash(), billedTake(t, "UTC", 1000, monthlyBill, 1)
			take.Key, take.Charge = "acme", true
			stash.Record(take)
			stash.JoinInto(0, s)
			s.Sweep(1)
		}
		if got := invoices(s, false)["acme"]; got != 40 || s.Bytes() > 300 {
			t.Errorf("%d tokens in %d bytes", got, s.Bytes())
		}
	})
}

func TestIdleKeysBecomeBilledWithTheirLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := bucket.New(bucket.Config{MaxKeys: 100})
		take := billedTake(t, "UTC", 1000, bucket.Billing{}, 1)
		s.Take(take)
		s.FollowEdits(func(take *bucket.Take) {
			take.Limit, take.Version = billedTake(t, "UTC", 1000, monthlyBill, 0).Limit, 9
		})
		s.Sweep(1)
		for i := range 1000 {
			s.Take(&bucket.Take{Name: "flood", Key: strconv.Itoa(i), Limit: take.Limit, Cost: 5})
			bill(t, s, strconv.Itoa(i), 5)
		}
		if invoices(s, false)[take.Key] != 1 {
			t.Error("the idle key was evicted")
		}
	})
}

// For some hours around each boundary, two zones are in different periods.
func TestEditOfTheTimeZoneNearABoundary(t *testing.T) {
	for zone, after := range map[string]time.Duration{"Asia/Tokyo": -time.Hour, "America/Lima": time.Hour} {
		for _, day := range []int{0, 1} {
			synctest.Test(t, func(t *testing.T) {
				s, stale := bucket.New(bucket.Config{}), bucket.New(bucket.Config{})
				billing := bucket.Billing{AnchorDay: day, Keep: monthlyBill.Keep}
				s.Claim(0)
				s.Take(billedTake(t, "UTC", 1000, billing, 900))
				time.Sleep(31*oneDay + after)
				s.Take(billedTake(t, "UTC", 1000, billing, 20))
				s.JoinInto(0, stale)
				edited := billedTake(t, zone, 1000, billing, 1)
				edited.Version, edited.Since = 9, time.Now().UnixNano()
				s.Take(edited)
				january := map[bool]int64{true: 920, false: 900}[after < 0]
				for i := range 3 {
					if previous, current := invoices(s, true)[edited.Key], invoices(s, false)[edited.Key]; previous != january || current != 921-january {
						t.Errorf("%s, day %d, after %d merges: %d and %d tokens, expected %d of 921 in January", zone, day, i, previous, current, january)
					}
					stale.JoinInto(0, s)
					time.Sleep(oneDay)
				}
			})
		}
	}
}
