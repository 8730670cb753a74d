package redisstore

import (
	"errors"
	"math"
	"math/big"
	"math/rand/v2"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/test/support/decisions"
	"github.com/tokenring/tokenring/test/support/redistest"
	"github.com/tokenring/tokenring/test/support/testseed"
)

func TestSupports(t *testing.T) {
	tests := []struct {
		name   string
		tokens int64
		per    time.Duration
		burst  int64
		ok     bool
	}{
		{"as usual", 100, time.Minute, 20, true},
		{"nothing", 0, 0, 0, true},
		{"never refills, largest", 0, 0, maxUnits, true},
		{"never refills, too large", 0, 0, maxUnits + 1, false},
		{"a token a day, largest", 1, 24 * time.Hour, 26_062, true},
		{"a token a day, too large", 1, 24 * time.Hour, 26_063, false},
		{"a token a nanosecond", 1, 1, 1, true},
		{"largest cost a second", bucket.MaxCost, time.Second, bucket.MaxCost, true},
		{"highest rate", maxUnits / 1000, 1, 1, true},
		{"too high a rate", maxUnits/1000 + 1, 1, 1, false},
		{"far too high a rate", math.MaxInt64, 1, 1, false},
		{"high rate of whole microseconds", maxUnits - 1, 1000, 1, true},
		{"burst 0 at a very low rate", 1, math.MaxInt64, 0, true},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			err := Supports(limit(t, tt.tokens, tt.per, tt.burst))
			if (err == nil) != tt.ok {
				t.Errorf("got error %v, want supported %v", err, tt.ok)
			}
			if err != nil && !errors.Is(err, bucket.ErrLimit) {
				t.Errorf("error %v does not wrap ErrLimit", err)
			}
		})
	}
	if err := Supports(bucket.Limit{}); err != nil {
		t.Errorf("the zero limit: %v", err)
	}
}

func TestLongestWait(t *testing.T) {
	s, clock := newStoreWithClock(t, redistest.Start(t))
	clock.set(decisions.Start)
	const tokens, longest = 999_983, 2_250_838_094 * time.Microsecond // a prime, so a token has a million units
	l, _ := limit(t, tokens, time.Second, tokens).WithOptions(bucket.Options{MaxWait: longest})
	take := bucket.Take{Name: "api", Key: "key", Limit: l, Cost: 3 * bucket.MaxCost, Charge: true}
	if d := mustTake(t, s, take); d.ResetAfter != longest+2*time.Second {
		t.Errorf("got %+v, expected a debt of one burst beyond %v", d, longest)
	}
	l, _ = l.WithOptions(bucket.Options{MaxWait: longest + time.Microsecond})
	if err := Supports(l); !errors.Is(err, bucket.ErrLimit) || !strings.HasSuffix(err.Error(), "expected at most 37m30.838s") {
		t.Errorf("got %v", err)
	}
}

// The script must be exact up to the largest numbers that Supports allows.
func TestLargestNumbers(t *testing.T) {
	rs := redistest.Start(t)
	client := rs.Client()
	s := newStore(t, rs.URL())
	freeze(t, s)
	t.Run("burst", func(t *testing.T) {
		take := bucket.Take{Name: "api", Key: "burst", Limit: limit(t, 0, 0, maxUnits), Cost: 1}
		if d := mustTake(t, s, take); d.Burst != maxUnits || d.Remaining != maxUnits-1 {
			t.Errorf("got %+v, want %d remaining", d, maxUnits-1)
		}
		take.Cost = maxUnits - 2
		if d := mustTake(t, s, take); d.Remaining != 1 {
			t.Errorf("got %+v, want 1 remaining", d)
		}
		take.Cost, take.Charge = 2*maxUnits, true
		mustTake(t, s, take)
		take.Cost, take.Charge = -(maxUnits + 3), false
		if d := mustTake(t, s, take); d.Remaining != 3 {
			t.Errorf("after a debt of the burst: got %+v, want 3 remaining", d)
		}
		take.Cost = math.MaxInt64
		if d := mustTake(t, s, take); d.Allowed || d.RetryAfter != bucket.Never {
			t.Errorf("got %+v, want never", d)
		}
		take.Cost = math.MinInt64
		if d := mustTake(t, s, take); d.Remaining != maxUnits {
			t.Errorf("got %+v, want a full bucket", d)
		}
	})
	t.Run("rate", func(t *testing.T) {
		take := bucket.Take{Name: "api", Key: "rate", Limit: limit(t, maxUnits-1, time.Microsecond, maxUnits), Cost: maxUnits}
		if d := mustTake(t, s, take); d.Remaining != 0 || d.ResetAfter != 2*time.Microsecond {
			t.Errorf("got %+v, want full in 2 µs", d)
		}
		age(t, client, take, time.Microsecond)
		if d := mustTake(t, s, take); d.Allowed || d.Remaining != maxUnits-1 || d.RetryAfter != time.Microsecond {
			t.Errorf("got %+v, want all but one", d)
		}
	})
	t.Run("longest wait", func(t *testing.T) {
		take := bucket.Take{Name: "api", Key: "wait", Limit: limit(t, 1, 24*time.Hour, 26_062), Cost: 2 * 26_062, Charge: true}
		if d := mustTake(t, s, take); d.ResetAfter != 2*26_062*24*time.Hour {
			t.Errorf("got %+v, want two bursts of days", d)
		}
	})
}

// When a limit changes, the deficit of a bucket is converted exactly, and rounded up by less than a unit.
func TestConvertsExactly(t *testing.T) {
	rs := redistest.Start(t)
	client := rs.Client()
	s := newStore(t, rs.URL())
	freeze(t, s)
	rnd := testseed.Rand(t)
	for i := range 300 {
		old, oldUnits := randomLimit(t, rnd)
		fresh, units := randomLimit(t, rnd)
		take := bucket.Take{Name: "api", Key: strconv.Itoa(i), Limit: old, Version: 1, Cost: old.Burst()}
		mustTake(t, s, take)
		age(t, client, take, time.Duration(rnd.Int64N(old.FillTime().Microseconds()))*time.Microsecond)
		look := take
		look.Cost = 0
		mustTake(t, s, look)
		before := stored(t, client.HGet(t.Context(), storeKey(&take), "level").Val())
		missing := old.Burst()*oldUnits - before
		look.Limit, look.Version = fresh, 2
		mustTake(t, s, look)
		want := roundedUp(missing, units, oldUnits)
		capacity := fresh.Burst() * units
		if want.Cmp(big.NewInt(capacity)) > 0 {
			want.SetInt64(capacity)
		}
		after := stored(t, client.HGet(t.Context(), storeKey(&take), "level").Val())
		if got := capacity - after; want.Cmp(big.NewInt(got)) != 0 {
			t.Fatalf("%d of %d units a token became %d of %d, want %d", missing, oldUnits, got, units, want)
		}
	}
}

// randomLimit returns a random limit that refills, and how many units its tokens have.
func randomLimit(t *testing.T, rnd *rand.Rand) (bucket.Limit, int64) {
	for {
		per := time.Duration(1 + rnd.Int64N(1<<(1+rnd.IntN(58))))
		l, err := bucket.NewLimit(1+rnd.Int64N(1<<rnd.IntN(30)), per, 1+rnd.Int64N(1<<rnd.IntN(40)))
		if err != nil || l.FillTime() < time.Microsecond {
			continue
		}
		if _, d, err := units(l); err == nil {
			return l, d
		}
	}
}

func stored(t *testing.T, s string) int64 {
	n, err := strconv.ParseInt(s, 10, 64)
	if err != nil {
		t.Fatal(err)
	}
	return n
}

// roundedUp returns a*b/c, rounded up.
func roundedUp(a, b, c int64) *big.Int {
	n := new(big.Int).Mul(big.NewInt(a), big.NewInt(b))
	n.Add(n, big.NewInt(c-1))
	return n.Quo(n, big.NewInt(c))
}

func TestNumbersAreStoredExactly(t *testing.T) {
	client, script := redistest.Start(t).Client(), redis.NewScript(concatenate("take")+"return digits(cost)")
	for _, around := range []int64{0, 1e9, 1 << 31, 1 << 32, 1798e12, 1 << 52, 9_007_199e9, 1<<53 - 1} {
		for _, n := range []int64{around - 1, around, around + 1, -around} {
			if got, err := script.Run(t.Context(), client, nil, 0, 0, 0, 0, n).Text(); got != strconv.FormatInt(n, 10) {
				t.Errorf("%d is stored as %q, %v", n, got, err)
			}
		}
	}
}
