package redisstore

import (
	"slices"
	"testing"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/test/support/decisions"
	"github.com/tokenring/tokenring/test/support/redistest"
)

// A use is a check under the limit of the latest edit.
type use struct {
	edited, at time.Time
	period     string
	billing    bucket.Billing
	cost       int64
}

// Both stores must show the same reports after these edits. Each case ends under a limit with keep_usage.
func TestReportsAfterEdits(t *testing.T) {
	const month, week, berlin, keep = "month UTC", "week UTC", "month Europe/Berlin", 90 * day
	plain, kept := bucket.Billing{}, bucket.Billing{Keep: keep}
	onDay := func(day int) bucket.Billing { return bucket.Billing{AnchorDay: day, Keep: keep} }
	row := func(used int64, begin, end time.Time) []bucket.KeyUsage {
		return []bucket.KeyUsage{{Key: "key", Used: used, Quota: 100, Begin: begin.UnixNano(), End: end.UnixNano()}}
	}
	jan, feb, mar, apr := date(1, 1), date(2, 1), date(3, 1), date(4, 1)
	s, clock := newStoreWithClock(t, redistest.Start(t))
	for name, c := range map[string]struct {
		uses              []use
		current, previous []bucket.KeyUsage
	}{
		"an idle key without billing keeps the begin of its period": {
			[]use{{jan, date(1, 8), week, plain, 5}, {date(1, 9), date(1, 9), week, kept, 0}},
			row(5, date(1, 7), date(1, 14)), nil,
		},
		"the previous period outlasts a check without keep_usage": {
			[]use{{jan, jan, month, kept, 5}, {feb, feb, month, plain, 1}, {date(2, 2), date(2, 2), month, kept, 0}},
			row(1, feb, mar), row(5, jan, feb),
		},
		"usage that an edit has carried over is kept, however late the next check is": {
			[]use{{jan, jan, month, kept, 5}, {date(1, 8), date(1, 23), week, kept, 1}, {date(1, 24), date(1, 24), month, kept, 1}},
			row(2, jan, feb), row(5, date(1, 7), date(1, 14)),
		},
		"usage that an edit has carried into a period without keep_usage is not kept": {
			[]use{{jan, jan, month, kept, 5}, {date(1, 8), date(1, 15), week, plain, 1}, {date(1, 16), date(1, 16), week, kept, 1}},
			row(2, date(1, 14), date(1, 21)), nil,
		},
		"a used calendar month keeps its begin when it gets a billing day": {
			[]use{{jan, date(1, 20), month, onDay(17), 5}, {mar, mar, month, kept, 1}, {date(3, 6), date(3, 6), month, onDay(2), 1}},
			row(2, mar, apr), nil,
		},
		"usage that is refunded after an edit of the time zone is not billed, whatever was refunded before": {
			[]use{
				{jan, jan, month, kept, -2}, {jan, jan, month, kept, 1}, {jan, date(1, 2), month, kept, -2}, {jan, date(1, 2), month, kept, 1},
				{date(1, 3), date(1, 3), berlin, kept, 11}, {date(1, 3), date(1, 4), berlin, kept, -17}, {date(1, 3), date(2, 2), berlin, kept, 1},
			},
			row(1, feb.Add(-time.Hour), mar.Add(-time.Hour)), nil,
		},
		"a reset does not cut short the previous period after an edit of the time zone": {
			[]use{
				{jan, jan, month, onDay(1), 5}, {jan, feb, month, onDay(1), 3},
				{date(2, 16), date(2, 16), berlin, onDay(28), bucket.Reset}, {date(2, 16), date(3, 6), berlin, onDay(28), 0},
			},
			nil, row(5, jan, feb),
		},
	} {
		t.Run(name, func(t *testing.T) {
			var visits []visit
			for _, u := range c.uses {
				take, err := decisions.Step{
					Kind: "quota " + u.period, Rule: decisions.Rule{Burst: 100}, Billing: u.billing, Planned: u.billing.AnchorDay != 0,
					Version: uint64(u.edited.Unix()), Cost: u.cost,
				}.Take(name, "key")
				if err != nil {
					t.Fatal(err)
				}
				take.Since = u.edited.UnixNano()
				visits = append(visits, visit{at: u.at, take: take, keep: keep, listed: true})
			}
			for store, all := range inBothStores(t, s, clock, visits) {
				r := all[len(all)-1]
				if !slices.Equal(r.current, c.current) || !slices.Equal(r.previous, c.previous) {
					t.Errorf("%s: got %v and %v, expected %v and %v", store, r.current, r.previous, c.current, c.previous)
				}
			}
		})
	}
}
