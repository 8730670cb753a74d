package usage

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/limits"
)

const day = 24 * time.Hour

func TestInvalidQueries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTestCluster(t, `limits: [{name: api, quota: 9/day, keep_usage: 1d}, {name: plain, quota: 9/day}, {name: rate, rate: 1/s},
  {name: free, unlimited: true}, {name: login, window: 5/15m}]`, 0)
		c.fill("api", 100)
		first, err := c.lister(1).Page(t.Context(), Query{Limit: "api"})
		if err != nil || first.Next == "" || first.Progress <= 0 || first.Progress >= 1 {
			t.Fatalf("the first page is %+v, %v", first, err)
		}
		forged := func(c cursor) Query { return Query{Limit: "api", Cursor: c.encode(Query{Limit: "api"})} }
		for q, message := range map[Query]string{
			{Limit: "nobody"}:                `limit "nobody" is not defined`,
			{Limit: "rate"}:                  `limit: "rate" is not a quota`,
			{Limit: "login"}:                 `limit: "login" is a sliding window`,
			{Limit: "free"}:                  `limit: "free" is not a quota`,
			{Limit: "plain", Previous: true}: "keep_usage",
			{Limit: "api", Cursor: "!"}:      "cursor: ",
			{Limit: "api", Cursor: "AA"}:     "cursor: ",
			{Limit: "api", Cursor: first.Next[:len(first.Next)-2]}: "cursor: ",
			{Limit: "api", Previous: true, Cursor: first.Next}:     "cursor: ",
			{Limit: "plain", Cursor: first.Next}:                   "cursor: ",
			forged(cursor{Partition: -1}):                          "cursor: ",
			forged(cursor{Partition: partitions}):                  "cursor: ",
			forged(cursor{Batch: 1 << 30}):                         "cursor: ",
			forged(cursor{Scan: "of Redis"}):                       "cursor: ",
		} {
			if _, err := c.lister(1).Page(t.Context(), q); err == nil || !strings.Contains(err.Error(), message) {
				t.Errorf("%+v: the error is %v, expected %s", q, err, message)
			}
		}
	})
}

// An export starts at a time, and a second passes after each page.
func TestPeriodEndsDuringAnExport(t *testing.T) {
	const soon, ended = -2 * time.Second, "period_ended "
	for _, c := range []struct {
		limit    string
		previous bool
		start    time.Duration // since January 1
		reasons  []string
	}{
		{"quota: 9/month", false, 16*day + soon, nil},
		{"quota: 9/month", false, 31*day + soon, []string{ended}},
		{"quota: 9/month, overrides: [{key: x, quota: 1/day}]", false, 16*day + soon, []string{ended}},
		{"quota: 9/month, anchor_day: 1", false, 16*day + soon, []string{ended}}, // a caller may have named the 17th
		{"quota: 9/month, anchor_day: 1", false, 16*day + time.Hour, nil},
		{"quota: 9/month, keep_usage: 7d", true, 37*day + soon, nil},
		{"quota: 9/month, keep_usage: 7d", true, 38*day + soon, []string{ended}},
		{"quota: 9/month, keep_usage: 7d", true, 38 * day, []string{"not_kept "}},
		{"quota: 9/day, keep_usage: 1d", true, 2*day + soon, []string{ended}},
	} {
		synctest.Test(t, func(t *testing.T) {
			cluster := newTestCluster(t, "limits: [{name: api, "+c.limit+"}]", 0)
			used := cluster.fill("api", 200)
			time.Sleep(c.start)
			r := cluster.export(Query{Limit: "api", Previous: c.previous}, func() { time.Sleep(time.Second) })
			if !slices.Equal(r.reasons(), c.reasons) {
				t.Errorf("%+v: the gaps are %+v", c, r.gaps)
			} else if c.reasons == nil {
				r.expect(t, used)
			}
		})
	}
}

func TestOwnerIsInTheNextPeriod(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTestCluster(t, "limits: [{name: api, quota: 9/day}]", 0)
		time.Sleep(day - time.Second)
		c.stores[2].Clock().Correct(-2 * time.Second)
		used := c.fill("api", 10)
		r := c.export(Query{Limit: "api"}, nil)
		r.expect(t, used, "period_ended ")
	})
}

// Tokyo is in the next day, so the key stays in that when the edit is undone.
func TestUndoneEditOfTheTimeZone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTestCluster(t, "limits: [{name: api, quota: 9/day, keep_usage: 1d}]", 0)
		time.Sleep(20 * time.Hour)
		for i, zone := range []string{"", "Asia/Tokyo", ""} {
			e := *c.set.Find(limits.ID{Limit: "api"})
			e.Timezone, e.Version, e.Time = zone, uint64(i+1), time.Now().Unix()
			c.set = c.set.With([]limits.Entry{e})
			c.take(bucket.Take{Name: "api", Key: "k", Cost: 1 << i, Version: e.Version, Since: time.Now().UnixNano()})
		}
		previous, current := c.export(Query{Limit: "api", Previous: true}, nil), c.export(Query{Limit: "api"}, nil)
		previous.expect(t, map[string]int64{"k": 1})
		current.expect(t, map[string]int64{"k": 6})

		time.Sleep(4*time.Hour - time.Second)
		c.stores[1].Clock().Correct(-2 * time.Second)
		current = c.export(Query{Limit: "api"}, nil)
		current.expect(t, map[string]int64{"k": 6}, "period_ended ")
	})
}

// Nothing corrects the clock of Redis, so it can be ahead by any time.
func TestStoreIsFarAhead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTestCluster(t, "limits: [{name: api, quota: 9/day}]", 0)
		time.Sleep(20 * time.Hour)
		c.stores[2].Clock().Correct(-5 * time.Hour)
		used := c.fill("api", 10)
		r := c.export(Query{Limit: "api"}, nil)
		r.expect(t, used, "period_ended ")
	})
}

// Losses concern the period in which they happen, and evictions only their own limit.
func TestLosses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTestCluster(t, "limits: [{name: api, quota: 900/day, keep_usage: 1d}, {name: other, quota: 9/day}]", 0)
		time.Sleep(time.Hour)
		c.fill("api", 60)
		for _, s := range c.stores[1:] {
			s.SetMaxBytes(s.Bytes() / 2)
		}
		c.lost[2] = time.Now()
		all := []string{"evicted a", "evicted b", "evicted c", "lost b"}
		for i, expected := range []struct{ current, previous, other []string }{
			{all, []string{"lost b"}, []string{"lost b"}},
			{nil, all, nil},
			{nil, nil, nil},
		} {
			for q, reasons := range map[Query][]string{
				{Limit: "api"}: expected.current, {Limit: "api", Previous: true}: expected.previous, {Limit: "other"}: expected.other,
			} {
				if r := c.export(q, nil); !slices.Equal(r.reasons(), reasons) {
					t.Errorf("day %d, %+v: the gaps are %q, expected %q", i, q, r.reasons(), reasons)
				}
			}
			time.Sleep(day)
		}
	})
}

func TestSecretLimitShowsNoCredential(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTestCluster(t, monthly, 0)
		c.fill("api", 100)
		c.setLimits("limits: [{name: api, quota: 100/month, secret: true}]")
		c.charge("api", "key-1", 5)
		c.charge("api", "192.0.2.1", 6)
		r := c.export(Query{Limit: "api"}, nil)
		r.expect(t, map[string]int64{bucket.Digest("key-1"): 5, "192.0.2.1": 6}, "not_kept ")
	})
}

// A scanPage is what a Scanner returns for one cursor.
type scanPage struct {
	key, next string
	err       error
}

type scanner map[string]scanPage

func (s scanner) Usage(_ context.Context, _ bucket.UsageQuery, cursor string, _ int) ([]bucket.KeyUsage, string, error) {
	end := time.Date(2000, 2, 1, 0, 0, 0, 0, time.UTC)
	return []bucket.KeyUsage{{Key: s[cursor].key, Used: 1, End: end.UnixNano()}}, s[cursor].next, s[cursor].err
}

// The export goes on behind a shard that is down, and ends if the store makes no progress.
func TestSharedStore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTestCluster(t, "limits: [{name: api, quota: 100/month, secret: true}]", 0)
		a, b, down := bucket.Digest("a"), bucket.Digest("b"), errors.New("down")
		lister := c.listerOf(NewShared(scanner{"": {a, "1", nil}, "1": {"readable", "2", down}, "2": {b, "2", down}}))
		r := c.exportFrom(func() *Lister { return lister }, Query{Limit: "api"}, nil)
		r.expect(t, map[string]int64{a: 1, b: 1}, "not_kept ", "unreachable ")
		if r.rows[0].Begin != time.Now().Truncate(day).UnixNano() {
			t.Errorf("the row %+v lacks the begin of its period", r.rows[0])
		}
	})
}

// The row is that of an idle key, which an older release has counted by calendar months.
func TestBeginOfAPeriodFromBeforeAnEdit(t *testing.T) {
	for edited, want := range map[string]string{
		"100/month, anchor_day: 5":           "2000-01-01 00:00:00",
		"100/month, anchor_day: 21":          "2000-01-01 00:00:00",
		"100/month, timezone: Europe/Berlin": "1999-12-31 23:00:00",
		"100/day":                            "2000-01-10 00:00:00",
	} {
		synctest.Test(t, func(t *testing.T) {
			c := newTestCluster(t, "limits: [{name: api, quota: "+edited+"}]", 0)
			time.Sleep(9 * day)
			lister := c.listerOf(NewShared(scanner{"": {key: "idle"}}))
			r := c.exportFrom(func() *Lister { return lister }, Query{Limit: "api"}, nil)
			if got := time.Unix(0, r.rows[0].Begin).UTC().Format(time.DateTime); got != want || len(r.gaps) > 0 {
				t.Errorf("%s: the period begins at %s with the gaps %v, expected %s and none", edited, got, r.gaps, want)
			}
		})
	}
}
