package bucket_test

import (
	"slices"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/test/support/alloc"
)

// A startLog has what one rate has granted, and judges it without a model of the bucket.
type startLog struct {
	limit    bucket.Limit
	interval time.Duration // of one token
	starts   []grantedStart
	resumes  time.Time // the end of the latest pause
}

type grantedStart struct {
	at      time.Time
	cost    int64
	resumed time.Time // the end of the latest pause when it was granted
}

// verify checks I2, and that the starts that were granted after a pause was known get one token at its end, and then the rate.
func (g *startLog) verify(t *testing.T) {
	slices.SortStableFunc(g.starts, func(a, b grantedStart) int { return a.at.Compare(b.at) })
	for i, first := range g.starts {
		var tokens, sincePause int64
		for _, s := range g.starts[i:] {
			tokens += s.cost
			if over := time.Duration(tokens-g.limit.Burst()) * g.interval; over > s.at.Sub(first.at) {
				t.Fatalf("%d tokens start from %v to %v", tokens, first.at, s.at)
			}
			if s.resumed.Equal(first.resumed) && !s.resumed.IsZero() {
				sincePause += s.cost
				if time.Duration(sincePause-1)*g.interval > s.at.Sub(s.resumed) {
					t.Fatalf("%d tokens start by %v, after a pause until %v", sincePause, s.at, s.resumed)
				}
			}
		}
	}
}

// Three rates get single and joint reservations and pauses, while their partition moves between stores in every way.
func TestJointReservationsAndPausesAtRandom(t *testing.T) {
	alloc.SkipUnderRace(t)
	forSeeds(t, 100, func(t *testing.T, seed uint64, logf func(string, ...any)) {
		o := newMovingOwner(t, seed)
		var logs [3]startLog
		for i := range logs {
			logs[i].interval = time.Duration(1+o.rand.IntN(20)) * 100 * time.Millisecond
			logs[i].limit = pacedRate(t, logs[i].interval, 1+o.rand.Int64N(8), time.Duration(1+o.rand.IntN(3))*time.Minute)
		}
		takeOf := func(i int) bucket.Take { return bucket.Take{Name: "abc"[i : i+1], Key: "k", Limit: logs[i].limit} }
		var latest [1 << len(logs)]time.Time // the last start for each set of limits
		granted := 0
		for range 200 {
			switch n := o.rand.IntN(20); {
			case n == 0:
				i := o.rand.IntN(len(logs))
				pause := takeOf(i)
				pause.Pause = time.Duration(1+o.rand.IntN(40)) * time.Second
				left := max(pause.Pause, time.Until(logs[i].resumes))
				logs[i].resumes = time.Now().Add(left)
				// Pauses of one instant are put in order a nanosecond apart.
				if got := o.Take(&pause); !got.Paused || got.LockedFor < left || got.LockedFor > left+time.Microsecond {
					t.Fatalf("%+v, want a pause of %v", got, left)
				}
				logf("%s is paused for %v", pause.Name, left)
			case n < 3:
				logf("%s", o.disturb())
			case n < 10:
				time.Sleep(time.Duration(o.rand.Int64N(int64(10 * time.Second))))
			default:
				set, offer := 1+o.rand.IntN(len(latest)-1), time.Duration(o.rand.IntN(4))*time.Minute
				var takes []bucket.Take
				for i := range logs {
					if take := takeOf(i); set>>i&1 != 0 {
						take.Cost, take.MaxWait = 1+o.rand.Int64N(take.Limit.Burst()), offer
						takes = append(takes, take)
					}
				}
				outs := o.TakeAll(takes...)
				logf("limits %03b within %v: %+v", set, offer, outs[0].Decision)
				if slices.ContainsFunc(outs, func(o bucket.Outcome) bool { return !o.Allowed }) {
					if slices.ContainsFunc(outs, func(o bucket.Outcome) bool { return o.Allowed && !o.Withheld }) {
						t.Fatal("a denied check has taken tokens")
					}
					continue
				}
				start := time.Now().Add(outs[0].Wait)
				if start.Before(latest[set]) {
					t.Fatalf("the start overtakes one at %v", latest[set])
				}
				latest[set] = start
				granted++
				for j, take := range takes {
					g := &logs[take.Name[0]-'a']
					if wait := outs[j].Wait; wait != outs[0].Wait || wait > min(offer, take.Limit.Options().MaxWait) || start.Before(g.resumes) {
						t.Fatalf("%s waits for %v, and is paused until %v", take.Name, wait, g.resumes)
					}
					g.starts = append(g.starts, grantedStart{start, take.Cost, g.resumes})
				}
			}
		}
		for i := range logs {
			logs[i].verify(t)
		}
		if granted == 0 {
			t.Error("nothing was granted")
		}
	})
}

// The model is a bucket that never moves. The last seconds are those in which a rate still withholds tokens.
func TestPausesSurviveEveryMove(t *testing.T) {
	alloc.SkipUnderRace(t)
	forSeeds(t, 68, func(t *testing.T, seed uint64, logf func(string, ...any)) {
		o, model := newMovingOwner(t, seed), bucket.New(bucket.Config{})
		take := bucket.Take{Name: "vendor", Key: "k", Limit: lockables(t)[seed%3], Pause: 30 * time.Second}
		for step := range 40 {
			want, got := model.Take(&take), o.Take(&take)
			if got != want || got.LockBegan != (step == 0) {
				t.Fatalf("%q: %+v, want %+v", take.Limit.Kind(), got, want)
			}
			take.Pause, take.DryCost = 0, 3
			logf("%s", o.disturb())
			time.Sleep(2 * time.Second)
		}
	})
}

func TestSweepKeepsABucketWhileItsPauseWithholdsTokens(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := bucket.New(bucket.Config{})
		s.Take(&bucket.Take{Name: "vendor", Key: "k", Limit: pacedRate(t, time.Second, 10, 0), Pause: 6 * time.Second})
		for _, want := range []int{0, 0, 0, 1} {
			time.Sleep(4500 * time.Millisecond)
			if got := s.Sweep(1); got != want {
				t.Fatalf("%d buckets dropped at %v, want %d", got, time.Now(), want)
			}
		}
	})
}

// The bucket of a paused key has no usage, and so looks like the cheapest one to evict.
func TestPauseOfANewKeyInAFullStore(t *testing.T) {
	for _, l := range lockables(t) {
		for _, config := range []bucket.Config{{MaxKeys: 500, Elastic: true}, {MaxBytes: 128 << 10, Elastic: true}} {
			synctest.Test(t, func(t *testing.T) {
				s := bucket.New(config)
				flood := func(prefix string) {
					for i := range 2000 {
						s.Take(&bucket.Take{Name: "vendor", Key: prefix + strconv.Itoa(i), Limit: l, Cost: 3})
					}
				}
				flood("before ")
				if s.Stats().Lossy == 0 {
					t.Fatal("the flood has not filled the store")
				}
				if got := s.Take(&bucket.Take{Name: "vendor", Key: "k", Limit: l, Pause: time.Minute}); !got.Paused || !got.LockBegan {
					t.Fatalf("%q in %+v: %+v, want a new pause", l.Kind(), config, got)
				}
				time.Sleep(time.Second) // so that the next eviction takes a new sample
				flood("after ")
				if got := s.Take(&bucket.Take{Name: "vendor", Key: "k", Limit: l, Cost: 1}); got.Allowed || got.LockedFor != 59*time.Second {
					t.Errorf("%q in %+v: %+v, want the pause to outlast a flood", l.Kind(), config, got)
				}
			})
		}
	}
}

// A pause has no usage, so reports lack nothing if the store refuses its key.
func TestARefusedPauseLeavesNoGap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := bucket.New(bucket.Config{MaxKeys: 10, Elastic: true})
		for i := range 10 {
			bill(t, s, strconv.Itoa(i), 1)
		}
		pause := billedTake(t, "UTC", 1000, monthlyBill, 0)
		pause.Key, pause.Pause = "new", time.Minute
		if got := s.Take(pause); got.Err != bucket.ErrFull || len(s.Omissions()) != 0 {
			t.Errorf("%+v and the omissions %v, want ErrFull and none", got, s.Omissions())
		}
		if got := s.Take(pause); !got.Paused {
			t.Errorf("%+v, want the repeat of a pause to be admitted into the reserve", got)
		}
	})
}

// A node that shuts down records its owed pause in a stash, which the owner merges later.
func TestDepositedPauseLosesToALaterUnlock(t *testing.T) {
	for age, wantPaused := range map[time.Duration]bool{2 * time.Second: true, 8 * time.Second: false} {
		synctest.Test(t, func(t *testing.T) {
			owner, stash := bucket.New(bucket.Config{}), passiveStore().NewStash()
			peek := bucket.Take{Name: "vendor", Key: "k", Limit: pacedRate(t, time.Second, 10, 0)}
			pause, unlock := peek, peek
			pause.Pause, unlock.Cost = time.Minute, bucket.Unlock
			for _, take := range []*bucket.Take{&pause, &unlock} {
				owner.Take(take)
				time.Sleep(5 * time.Second)
			}
			pause.Age = age
			stash.Record(&pause)
			stash.JoinInto(0, owner)
			if got := owner.Take(&peek); got.Paused != wantPaused || wantPaused && got.LockedFor != time.Minute-age {
				t.Errorf("a pause from %v ago, and an unlock from 5s ago: %+v", age, got.Decision)
			}
		})
	}
}

func TestPauseKeepsItsLengthAfterALockFromAFasterClock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, take := bucket.New(bucket.Config{}), bucket.Take{Name: "vendor", Key: "k", Limit: pacedRate(t, time.Second, 1, 0), Pause: time.Second}
		ahead := time.Now().Add(5 * time.Second).UnixNano()
		s.Join(0, []bucket.State{{Name: take.Name, Key: take.Key, Limit: take.Limit, Lock: bucket.Lock{At: ahead, Until: ahead + 1, Lifted: true}}})
		if got := s.Take(&take); got.LockedFor != take.Pause {
			t.Errorf("%+v, want a pause of %v", got.Decision, take.Pause)
		}
	})
}

// An unlock tells a queue from a mere pause by one token, which may be worth less time than an operation takes.
func TestQueueShowsBehindAPauseOnASlowMachine(t *testing.T) {
	const token = 100 * time.Microsecond
	l, err := bucket.NewLimit(1, token, 10)
	if err == nil {
		l, err = l.WithOptions(bucket.Options{MaxWait: time.Hour})
	}
	if err != nil {
		t.Fatal(err)
	}
	synctest.Test(t, func(t *testing.T) {
		s := bucket.New(bucket.Config{Clock: bucket.NewClock(func() time.Time {
			time.Sleep(10 * token)
			return time.Now()
		})})
		if o := s.Take(&bucket.Take{Key: "k", Limit: l, Pause: time.Minute}); o.LockedFor != time.Minute {
			t.Errorf("a pause of a minute lasts %v", o.LockedFor)
		}
		for reservations := range time.Duration(3) {
			o := s.Take(&bucket.Take{Key: "k", Limit: l})
			if got, want := o.ResetAfter-o.LockedFor, l.FillTime()+(reservations-1)*token; got != want {
				t.Errorf("with %d reservations, the bucket is full %v after the pause, want %v", reservations, got, want)
			}
			s.Take(&bucket.Take{Key: "k", Limit: l, Cost: 1, MaxWait: time.Hour})
		}
	})
}
