package usage

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/limits"
)

// A window has the times that an export depends on, in Unix nanoseconds. Keys can have different periods, by overrides and
// billing days, so these are bounds for all keys.
type window struct {
	Start int64 `json:"s"` // when the export began
	Since int64 `json:"b"` // no exported period began earlier
	Until int64 `json:"e"` // the first time at which any key's period ends, or its previous one expires

	Earliest int64 `json:"f,omitempty"` // like Since, but allows for a period that a new billing day has lengthened
	Before   int64 `json:"l,omitempty"` // when exporting the previous period: its latest end for any key
	Ended    int64 `json:"o,omitempty"` // when exporting the previous period: its end by the limit's own billing day
}

// quotasOf returns the variants of a limit's quota, by overrides and billing days, so that they cover the periods of all keys.
func quotasOf(set *limits.Set, name string) (quotas []bucket.Limit) {
	seen := map[bucket.Limit]bool{}
	add := func(l bucket.Limit) {
		if !seen[l] {
			seen[l], quotas = true, append(quotas, l)
		}
	}
	for e := range set.EntriesOf(name) {
		if l := set.Resolve(name, e.Key).Limit; l.IsQuota() {
			add(l)
		}
	}
	if l := set.Resolve(name, "").Limit; l.Billing().AnchorDay != 0 {
		billing := l.Billing()
		for billing.AnchorDay = 1; billing.AnchorDay <= bucket.MaxAnchorDay; billing.AnchorDay++ { // a check may bring any billing day
			if l, err := l.WithBilling(billing); err == nil {
				add(l)
			}
		}
	}
	return quotas
}

// PeriodEnds reports whether a period of any key of a limit can end between two times.
func PeriodEnds(set *limits.Set, name string, from, to time.Time) bool {
	if set.Resolve(name, "") == nil {
		return false
	}
	return slices.ContainsFunc(quotasOf(set, name), func(l bucket.Limit) bool {
		_, end := l.Period(from)
		return !end.After(to)
	})
}

// windowOf returns the time bounds of an export that starts now. kept is false if q asks for the previous period, and
// keep_usage has passed for it. quotas[0], the limit's own quota, decides that.
func windowOf(quotas []bucket.Limit, q bucket.UsageQuery, now time.Time) (w window, kept bool) {
	w = window{Start: now.UnixNano(), Since: math.MaxInt64, Until: math.MaxInt64}
	for _, l := range quotas {
		begin, end := l.Period(now)
		if q.Previous {
			if expires := begin.Add(q.Keep); expires.After(now) {
				w.Until = min(w.Until, expires.UnixNano())
			}
			w.Ended, w.Before = cmp.Or(w.Ended, begin.UnixNano()), max(w.Before, begin.UnixNano())
			begin, _ = l.Period(begin.Add(-1))
		}
		w.Since, w.Until = min(w.Since, begin.UnixNano()), min(w.Until, end.UnixNano())
	}
	w.Earliest = w.Since
	if quotas[0].Billing().AnchorDay != 0 {
		w.Earliest = time.Unix(0, w.Since).AddDate(0, -1, 0).UnixNano()
	}
	return w, !q.Previous || w.Start-w.Ended < int64(q.Keep)
}

// isOver reports whether a period has ended or expired since the export began, so that its pages may mix periods. It also checks the
// periods of the rows, in case their owner's clock is ahead. edited is when the limit last changed (Rule.Since).
func (w window) isOver(now time.Time, previous bool, rows []bucket.KeyUsage, edited int64) bool {
	const (
		zoneShift = 24 * time.Hour // the most by which an edit of the time zone moves a period
		clockSkew = time.Minute    // the most by which the corrected clocks of two nodes differ
	)
	rezoned := now.Sub(time.Unix(0, edited)) < zoneShift
	return now.UnixNano() >= w.Until || slices.ContainsFunc(rows, func(r bucket.KeyUsage) bool {
		if previous {
			return r.End > w.Start
		}
		// After an edit of the time zone, a key's period can begin in the future. That is no rollover, and a retry
		// would not help.
		movedByEdit := rezoned && time.Unix(0, r.Begin).Sub(now) > clockSkew
		return r.Begin > w.Start && !movedByEdit || r.End <= w.Start
	})
}
