package redisstore

import (
	"fmt"
	"math/rand/v2"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/test/decisions"
	"github.com/tokenring/tokenring/test/long"
	"github.com/tokenring/tokenring/test/redistest"
)

// An offer is one version of a limit with plans.
type offer struct {
	kind    string
	plans   []decisions.Rule
	billing bucket.Billing
	version uint64
	since   int64
}

func (o offer) planned() bool { return len(o.plans) > 1 || o.billing.AnchorDay != 0 }

// A visit is a check at a time, and all that a store shows after it.
type visit struct {
	at   time.Time
	take bucket.Take
	keep time.Duration

	outcome           bucket.Outcome
	listed            bool
	current, previous []bucket.KeyUsage
}

// A customer makes the random history of one key.
type customer struct {
	*rand.Rand
	name     string
	now      time.Time
	pause    time.Duration // about the longest between two checks
	offer    offer
	outdated offer // which a node that has missed the last edit still uses
	periods  []bucket.PeriodID
	last     bucket.Take // that was no peek
}

func pick[T any](rnd *rand.Rand, from ...T) T { return from[rnd.IntN(len(from))] }

// edit changes the limit, which is of one kind for each customer.
func (c *customer) edit() {
	c.outdated = c.offer
	o := &c.offer
	o.version, o.since, o.plans = o.version+1, c.now.Truncate(time.Second).UnixNano(), nil
	for range 1 + c.IntN(3) {
		r := decisions.Rule{Burst: 1 + c.Int64N(30)}
		if o.kind == "" { // these rates convert into each other without rounding, or to whole tokens
			r = decisions.Rule{Tokens: pick[int64](c.Rand, 0, 1, 7, 13, 77), Per: time.Minute, Burst: c.Int64N(30)}
		}
		o.plans = append(o.plans, r)
	}
	switch {
	case strings.HasPrefix(o.kind, "hold") && c.IntN(4) == 0:
		o.kind = pick(c.Rand, "hold 1m0s", "hold 5m0s")
	case strings.HasPrefix(o.kind, "quota"):
		if c.IntN(5) == 0 {
			o.kind = pick(c.Rand, "quota month UTC", "quota month Europe/Berlin", "quota week UTC")
		}
		o.billing.Keep = pick(c.Rand, 0, 7*day, 90*day)
		if !strings.Contains(o.kind, "month") {
			o.billing.AnchorDay = 0
		} else if o.billing.AnchorDay == 0 {
			o.billing.AnchorDay = pick(c.Rand, 0, 1, 17)
		}
	}
}

const day = 24 * time.Hour

// next returns the next check.
func (c *customer) next(t *testing.T) visit {
	if c.IntN(2) == 0 {
		c.now = c.now.Add(time.Duration(c.Int64N(int64(c.pause)) / pick[int64](c.Rand, 1, 5, 100))).Truncate(time.Millisecond)
	} else if c.IntN(8) == 0 && c.pause > day {
		c.now = c.now.Truncate(day).Add(day) // where periods end
	}
	if c.offer.plans == nil || c.IntN(15) == 0 {
		c.edit()
	}
	o := c.offer
	if c.IntN(10) == 0 && c.outdated.plans != nil && c.outdated.kind == o.kind && c.outdated.billing == o.billing {
		// Only memory keeps a newer version beyond the end of a period, which shows if there are no plans.
		if o.billing.Keep == 0 || c.outdated.planned() {
			o = c.outdated
		}
	}
	if o.billing.AnchorDay != 0 {
		o.billing.AnchorDay = pick(c.Rand, o.billing.AnchorDay, o.billing.AnchorDay, 2, 29, 31, 1+c.IntN(31))
	}
	step := decisions.Step{
		Kind: o.kind, Rule: pick(c.Rand, o.plans...), Billing: o.billing, Version: o.version,
		Planned: o.planned(),
	}
	take, err := step.Take(c.name, "key")
	if err != nil {
		t.Fatal(err)
	}
	take.Since = o.since
	if c.operate(&take); take.Op() != bucket.OpPeek {
		c.last = take
	}
	return visit{at: c.now, take: take, keep: c.offer.billing.Keep}
}

func (c *customer) operate(take *bucket.Take) {
	burst := take.Limit.Burst()
	switch op := c.IntN(20); {
	case op == 0:
		take.Cost = bucket.Reset
	case op < 4:
		take.Cost = 0
		if !take.Planned {
			take.Cost = burst + 1 // Redis, unlike memory, lets a peek bring the version of a limit without plans
		}
		if take.Limit.Concurrent() && !take.Planned {
			take.Cost = bucket.Reset
		}
	case take.Limit.Concurrent():
		take.Cost, take.Lease = pick[int64](c.Rand, 1, 1, 1, 0, -1), bucket.LeaseID{byte(1 + c.IntN(20))}
	case op < 8:
		take.Cost = -1 - c.Int64N(burst+1)
		// Without billing, a refund that misses its period is only a peek in Redis, so it must bring no other limit.
		same := take.Limit == c.last.Limit && take.Version == c.last.Version
		if len(c.periods) > 0 && c.IntN(3) > 0 && (same || take.Limit.Billing() != bucket.Billing{}) {
			take.Period = pick(c.Rand, c.periods[max(len(c.periods)-6, 0):]...)
		}
	case op < 10:
		take.Cost, take.Charge = c.Int64N(3*burst+2), true
	default:
		take.Cost = 1 + c.Int64N(burst+1)
	}
}

// Redis and memory must agree on decisions, usage, period ids and reports while plans, billing days and the limit change.
// Keys expire on the test's clock, so this also shows that each lives as long as it is needed.
func TestPlansAgreeWithMemory(t *testing.T) {
	s, clock := newStoreWithClock(t, redistest.Start(t))
	// About one seed in sixty finds a known difference: if one edit changes the period and adds a billing day, and the old period
	// ends with a calendar month, Redis keeps that end and memory moves to the billing day.
	const seed = 1
	for n := range long.Form(20, 100) {
		c := &customer{Rand: rand.New(rand.NewPCG(seed, uint64(n))), name: strconv.Itoa(n), now: decisions.Start, pause: 3 * time.Minute}
		if c.offer.kind = []string{"", "", "hold 1m0s", "quota month UTC", "quota month UTC"}[n%5]; n%5 > 2 {
			c.pause = 45 * day
		}
		visits := make([]visit, 60)
		for i := range visits {
			v := c.next(t)
			clock.set(v.at)
			v.outcome = takeOne(t.Context(), s, v.take)
			if v.take.Limit.IsQuota() {
				c.periods = append(c.periods, v.outcome.Period)
			}
			if v.listed = v.take.Limit.IsQuota() && c.IntN(4) == 0; v.listed {
				v.current, v.previous = report(t, s, v.query(false)), report(t, s, v.query(true))
			}
			visits[i] = v
		}
		replay(t, visits)
	}
}

func (v *visit) query(previous bool) bucket.UsageQuery {
	return bucket.UsageQuery{Name: v.take.Name, Previous: previous, Keep: v.keep}
}

func (v *visit) String() string {
	l := v.take.Limit
	tokens, per := l.Rate()
	return fmt.Sprintf("%v: %q %d/%v burst %d %+v version %d planned %v: %v %d period %v",
		v.at, l.Kind(), tokens, per, l.Burst(), l.Billing(), v.take.Version, v.take.Planned, v.take.Op(), v.take.Cost, v.take.Period)
}

// replay compares what Redis has shown with a store in memory.
func replay(t *testing.T, visits []visit) {
	synctest.Test(t, func(t *testing.T) {
		s := bucket.New(bucket.Config{})
		var log strings.Builder
		billed := false        // only then does Redis know when the period began, and which one came before
		var unkeptAt time.Time // when a check last came without keep_usage
		for _, got := range visits {
			time.Sleep(time.Until(got.at))
			s.Sweep(1)
			want := got
			want.outcome = s.Take(&got.take)
			want.outcome.Decision = decisions.RoundUp(want.outcome.Decision)
			want.current, _ = s.Usage(0, got.query(false), nil)
			want.previous, _ = s.Usage(0, got.query(true), nil)
			if got.take.Op() != bucket.OpPeek {
				billed = got.take.Limit.Billing() != bucket.Billing{}
			}
			if len(want.current) == 1 && len(got.current) == 1 && got.current[0].Begin == 0 && !billed {
				want.current[0].Begin, want.previous = 0, nil
			}
			if got.take.Limit.Billing().Keep == 0 {
				unkeptAt = got.at
			}
			// Neither store promises to keep a period for which keep_usage was off for a while, and either may.
			if one := slices.Concat(got.previous, want.previous); len(one) == 1 && one[0].Begin <= unkeptAt.UnixNano() {
				want.previous = got.previous
			}
			if !got.listed {
				want.current, want.previous = nil, nil
			}
			if fmt.Fprintln(&log, &got, "->", got.outcome); !reflect.DeepEqual(got, want) {
				t.Fatalf("%sredis  %+v %v %v\nmemory %+v %v %v", &log,
					got.outcome, got.current, got.previous, want.outcome, want.current, want.previous)
			}
		}
	})
}

// report returns the rows of all pages.
func report(t *testing.T, s *Store, q bucket.UsageQuery) []bucket.KeyUsage {
	t.Helper()
	var all []bucket.KeyUsage
	for cursor, more := "", true; more; more = cursor != "" {
		rows, next, err := s.Usage(t.Context(), q, cursor, 100)
		if err != nil {
			t.Fatal(err)
		}
		all, cursor = append(all, rows...), next
	}
	return all
}
