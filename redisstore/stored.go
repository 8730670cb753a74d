package redisstore

import (
	"strconv"
	"strings"
	"time"

	"github.com/tokenring/tokenring/bucket"
)

// quotaFields are the fields of a quota's hash that parseQuota reads. lua/quota.lua explains them.
var quotaFields = []string{"burst", "level", "end", "period", "previous", "billing", "span", "tier", "earlier", "named"}

// A storedQuota is the bucket of a quota as it was last written. Times are Unix nanoseconds. Without billing, next is 0. If an
// older release has written such a bucket, only last.Used and last.End are known.
type storedQuota struct {
	last     bucket.KeyUsage // the period of the last write, which may have ended
	next     int64           // end of the period after that
	previous bucket.KeyUsage // the last period before it with usage, a refund or a reset
	billing  bucket.Billing

	burst         int64
	tier, earlier storedTier
	named         string // the plan that the caller last asked for: see bucket.Customer
}

// parseQuota reads the values of quotaFields. A missing one counts as 0.
func parseQuota(values []any) (b storedQuota) {
	const micro = int64(time.Microsecond)
	b.last = bucket.KeyUsage{Used: numbers(values[0])[0] - numbers(values[1])[0], End: numbers(values[2])[0] * micro}
	b.burst = numbers(values[0])[0]
	b.tier = parseTier(values[7])
	b.earlier = parseTier(values[8])
	b.named = b.tier.plan
	if named, differs := values[9].(string); differs {
		b.named = named
	}
	switch period, span := numbers(values[3]), numbers(values[6]); b.last.End {
	case period[1] * micro:
		b.last.Begin, b.next = period[0]*micro, period[2]*micro
		billing := numbers(values[5])
		b.billing = bucket.Billing{AnchorDay: int(billing[0]), Keep: time.Duration(billing[1] * micro)}
	case span[1] * micro:
		b.last.Begin = span[0] * micro
	default:
		return b
	}
	previous := numbers(values[4])
	b.previous = bucket.KeyUsage{Begin: previous[0] * micro, End: previous[1] * micro, Used: previous[2]}
	return b
}

// numbers parses up to three space-separated integers from a hash field.
func numbers(field any) (all [3]int64) {
	rest, _ := field.(string)
	for i := 0; i < len(all) && rest != ""; i++ {
		var word string
		word, rest, _ = strings.Cut(rest, " ")
		all[i], _ = strconv.ParseInt(word, 10, 64) // the script writes only valid numbers
	}
	return all
}

// usage returns this bucket's row of a usage report as of the given time, without its key. Used is 0 if the query selects nothing.
func (b storedQuota) usage(q bucket.UsageQuery, at time.Time) (row bucket.KeyUsage) {
	now := at.UnixNano()
	switch open := now < b.last.End; {
	case open && !q.Previous:
		row = b.last
	case open && follows(b.last, b.previous):
		row = b.previous
	case !open && q.Previous && now < b.next:
		row = b.last
	}
	if row.End == 0 || now-row.End >= int64(q.Keep) {
		return bucket.KeyUsage{}
	}
	tier := b.tierOf(row.End, row.Used)
	row.Plan, row.Quota, row.Named = tier.plan, tier.quota, b.named
	return row
}

// follows reports whether no whole period lies between previous and u. It mirrors Span.Follows in bucket/internal/calendar.
func follows(u, previous bucket.KeyUsage) bool {
	shorter, longer := min(u.End-u.Begin, previous.End-previous.Begin), max(u.End-u.Begin, previous.End-previous.Begin)
	return u.Begin <= previous.End || longer/3 < shorter && u.Begin-previous.End <= min(int64(22*time.Hour), shorter-int64(2*time.Hour))
}
