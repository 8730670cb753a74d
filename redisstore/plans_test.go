package redisstore

import (
	"fmt"
	"math/rand/v2"
	"reflect"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/test/support/decisions"
	"github.com/tokenring/tokenring/test/support/long"
	"github.com/tokenring/tokenring/test/support/redistest"
	"github.com/tokenring/tokenring/test/support/testseed"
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
	at     time.Time
	take   bucket.Take
	keep   time.Duration
	listed bool // the reports are read after the check
	results
}

type results struct {
	outcome           bucket.Outcome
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
	leases   []bucket.LeaseID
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
			o.kind = pick(c.Rand, "quota month UTC", "quota month Europe/Berlin", "quota week UTC", "quota month America/Lima", "quota week Asia/Tokyo")
		}
		o.billing.Keep = pick(c.Rand, 0, 7*day, 90*day)
		if !strings.Contains(o.kind, "month") {
			o.billing.AnchorDay = 0
		} else if o.billing.AnchorDay == 0 || c.IntN(4) == 0 {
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
	if c.IntN(10) == 0 && c.outdated.plans != nil {
		o = c.outdated
	}
	if o.billing.AnchorDay != 0 {
		o.billing.AnchorDay = pick(c.Rand, o.billing.AnchorDay, o.billing.AnchorDay, 2, 29, 31, 1+c.IntN(31))
	}
	plan := c.IntN(len(o.plans))
	step := decisions.Step{Kind: o.kind, Rule: o.plans[plan], Billing: o.billing, Version: o.version, Planned: o.planned()}
	if strings.HasPrefix(o.kind, "quota") {
		step.Tier = bucket.Tier{Plan: []string{"", "pro", "a b"}[plan], Override: c.IntN(8) == 0, Unlimited: c.IntN(16) == 0}
	}
	take, err := step.Take(c.name, "key")
	if err != nil {
		t.Fatal(err)
	}
	take.Since, take.Own = o.since, true
	c.operate(&take)
	return visit{at: c.now, take: take, keep: c.offer.billing.Keep, listed: take.Limit.IsQuota() && c.IntN(4) == 0}
}

func (c *customer) operate(take *bucket.Take) {
	burst := take.Limit.Burst()
	switch op := c.IntN(20); {
	case op == 0:
		take.Cost = bucket.Reset
	case op < 4:
		take.Cost = 0
	case take.Limit.Concurrent():
		take.Cost, take.Lease = 1, bucket.LeaseID{byte(1 + len(c.leases))} // a node draws a new id for each acquire
		if len(c.leases) > 0 && c.IntN(5) < 2 {
			take.Cost, take.Lease = pick[int64](c.Rand, 0, -1), pick(c.Rand, c.leases[max(len(c.leases)-10, 0):]...)
		} else {
			c.leases = append(c.leases, take.Lease)
		}
	case op < 8:
		take.Cost = -1 - c.Int64N(burst+1)
		if len(c.periods) > 0 && c.IntN(3) > 0 {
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
//
// The environment variable SEEDS sets the number of consecutive seeds, which is 1 by default.
func TestPlansAgreeWithMemory(t *testing.T) {
	seeds := uint64(testseed.Size(t, "SEEDS", 1))
	s, clock := newStoreWithClock(t, redistest.Start(t))
	first, histories := testseed.Get(t), long.Form(20, 100)
	for seed := first; seed-first < seeds; seed++ {
		for n := range histories {
			want := visitMemory(t, rand.New(rand.NewPCG(seed, uint64(n))), n)
			name := fmt.Sprintf("history %d of SEED=%d", n, seed)
			if seed == first {
				expectVisits(t, name, visitStore(t, s, clock, want), want)
			}
			expectVisits(t, name+", pipelined", visitScript(t, clock, want), want)
		}
	}
	t.Logf("%d seeds from %d, with %d histories each", seeds, first, histories)
}

// visitMemory returns the nth history of a seed, with the results of a store in memory.
func visitMemory(t *testing.T, rnd *rand.Rand, n int) []visit {
	c := &customer{Rand: rnd, name: strconv.Itoa(n), now: decisions.Start, pause: 3 * time.Minute}
	if c.offer.kind = []string{"", "", "hold 1m0s", "quota month UTC", "quota month UTC"}[n%5]; n%5 > 2 {
		c.pause = 45 * day
	}
	visits := make([]visit, 60)
	synctest.Test(t, func(t *testing.T) {
		s := bucket.New(bucket.Config{})
		s.Claim(0) // as an owner does, so that the store records refunds, resets and releases
		for i := range visits {
			v := c.next(t)
			if v.results = v.inMemory(s); v.take.Limit.IsQuota() {
				c.periods = append(c.periods, v.outcome.Period)
			}
			visits[i] = v
		}
	})
	return visits
}

// inMemory waits for the time of the visit in a synctest bubble, and returns its results. It sweeps, since Redis deletes a
// bucket as soon as it is not needed.
func (v *visit) inMemory(s *bucket.Store) (r results) {
	time.Sleep(time.Until(v.at))
	s.Sweep(1)
	r.outcome = s.Take(&v.take)
	r.outcome.Decision = decisions.RoundUp(r.outcome.Decision)
	if v.listed {
		s.Sweep(1)
		r.current, _ = s.Usage(0, v.query(false), nil)
		r.previous, _ = s.Usage(0, v.query(true), nil)
	}
	return r
}

// visitStore returns the results of a store in Redis for the checks of a history.
func visitStore(t *testing.T, s *Store, clock *testClock, history []visit) []results {
	got := make([]results, len(history))
	for i, v := range history {
		clock.set(v.at)
		got[i].outcome = takeOne(t.Context(), s, v.take)
		if v.listed {
			got[i].current, got[i].previous = report(t, s, v.query(false)), report(t, s, v.query(true))
		}
	}
	return got
}

// visitScript is visitStore in one round trip, which makes thousands of seeds affordable. It calls the script and reads the
// hash with the functions of the store, but without its connections and scans.
func visitScript(t *testing.T, clock *testClock, history []visit) []results {
	ctx, pipe := t.Context(), clock.client.Pipeline()
	replies, hashes := make([]*redis.Cmd, len(history)), make([]*redis.SliceCmd, len(history))
	pipe.FlushDB(ctx)
	for i, v := range history {
		if i == 0 || !v.at.Equal(history[i-1].at) {
			setTestClock.EvalSha(ctx, pipe, nil, clockArgs(v.at)...)
		}
		args, err := clock.store.scriptArgs(&v.take, v.at)
		if err != nil {
			t.Fatal(err)
		}
		replies[i] = clock.store.shared.script.EvalSha(ctx, pipe, []string{storeKey(&v.take)}, args...)
		if v.listed {
			hashes[i] = pipe.HMGet(ctx, storeKey(&v.take), quotaFields...)
		}
	}
	if _, err := pipe.Exec(ctx); err != nil {
		t.Fatal(err)
	}
	got := make([]results, len(history))
	for i, v := range history {
		var j job
		if v.take.Limit.IsQuota() {
			j.period = periodAt(v.take.Limit, v.at)
		}
		got[i].outcome, _ = j.outcome(replies[i])
		if v.listed {
			b := parseQuota(hashes[i].Val())
			got[i].current, got[i].previous = v.rows(b, false), v.rows(b, true)
		}
	}
	return got
}

// rows returns the report of a limit that has only this bucket.
func (v *visit) rows(b storedQuota, previous bool) []bucket.KeyUsage {
	row := b.usage(v.query(previous), v.at)
	if row.Key = v.take.Key; row.Used <= 0 {
		return nil
	}
	return []bucket.KeyUsage{row}
}

// expectVisits ends the test at the first result of Redis that differs from that of memory.
func expectVisits(t *testing.T, name string, got []results, want []visit) {
	t.Helper()
	for i := range want {
		if !reflect.DeepEqual(got[i], want[i].results) {
			var log strings.Builder
			for _, v := range want[:i+1] {
				fmt.Fprintln(&log, &v, "->", v.outcome)
			}
			t.Fatalf("%s:\n%sredis  %+v\nmemory %+v", name, &log, got[i], want[i].results)
		}
	}
}

func (v *visit) query(previous bool) bucket.UsageQuery {
	return bucket.UsageQuery{Name: v.take.Name, Previous: previous, Keep: v.keep}
}

func (v *visit) String() string {
	l := v.take.Limit
	tokens, per := l.Rate()
	return fmt.Sprintf("%v: %q %d/%v burst %d %+v version %d planned %v: %v %d period %v %+v",
		v.at, l.Kind(), tokens, per, l.Burst(), l.Billing(), v.take.Version, v.take.Planned, v.take.Op(), v.take.Cost, v.take.Period, v.take.Tier)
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
