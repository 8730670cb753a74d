package redisstore

import (
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/tokenring/tokenring/bucket"
)

// Lua has no calendar, so period boundaries are computed here. But if a key has its own billing day, its period depends on its previous
// one, which only Redis knows. So each check of a quota with bucket.Billing sends several boundaries, and the script chooses.

// A period is the current quota period, computed from the limit in a check. The bucket in Redis may be in a different one. The
// times are Unix microseconds.
type period struct {
	id         bucket.PeriodID
	begin, end int64
}

func periodAt(l bucket.Limit, now time.Time) period {
	begin, end := l.Period(now)
	return period{bucket.PeriodOf(begin, end), micros(begin), micros(end)}
}

// actual returns the id of the period that the bucket in Redis is in: from the script's reply if that has a start and an end, or
// else p's.
func (p period) actual(reply []any) bucket.PeriodID {
	if len(reply) != 2 {
		return p.id
	}
	begin, _ := reply[0].(int64)
	end, _ := reply[1].(int64)
	if begin == p.begin && end == p.end {
		return p.id // computed from nanoseconds, while the script has only microseconds
	}
	return bucket.PeriodOf(time.UnixMicro(begin), time.UnixMicro(end))
}

// actualEnd returns the end of the bucket's period in Unix nanoseconds: from the reply if it has one, or else from p.
func (p period) actualEnd(reply []any) int64 {
	end := p.end
	if len(reply) == 2 {
		end, _ = reply[1].(int64)
	}
	return end * int64(time.Microsecond)
}

// periodKind returns the number by which a bucket remembers the unit and the time zone of its periods.
func periodKind(l bucket.Limit) int64 { return int64(uint32(xxhash.Sum64String(l.Kind()))) }

// namesPeriod reports whether a take is a refund for a specific quota period. Only the script knows whether the bucket is still in
// that period.
func namesPeriod(t *bucket.Take) bool {
	return t.Period != 0 && t.Limit.IsQuota() && t.Op() == bucket.OpRefund
}

// appendPeriods appends the last arguments of lua/billing.lua and lua/quota.lua.
func appendPeriods(args []any, t *bucket.Take, now time.Time) []any {
	edited := ""
	if t.Limit.Billing() == (bucket.Billing{}) {
		args = append(args, "", "")
	} else {
		c := calendarAt(t.Limit, now)
		args, edited = append(args, c.billing, c.boundaries), c.periodOfEdit(t)
	}
	switch {
	case namesPeriod(t):
		over := t.Since > int64(t.Period) && t.Misses(t.Limit, time.Unix(0, t.Since))
		return append(args, int64(t.Period)/int64(time.Microsecond), over, edited)
	case edited != "":
		return append(args, "", "", edited)
	}
	return args
}

// A calendar caches the script's arguments for a quota's billing and period boundaries. They are valid between from and until.
type calendar struct {
	billing, boundaries string
	from, until         time.Time
	earliest            time.Time                // start of the limit's previous period, the first of the boundaries
	edited              atomic.Pointer[spanText] // the last result of periodOfEdit
}

// A spanText is a period with its encoding for the script.
type spanText struct {
	begin, end time.Time
	text       string
}

// periodOfEdit encodes the period in which the limit was last edited. It returns "" if c.boundaries reach back that far.
func (c *calendar) periodOfEdit(t *bucket.Take) string {
	since := time.Unix(0, t.Since)
	if t.Since == 0 || !since.Before(c.earliest) {
		return ""
	}
	p := c.edited.Load()
	if p == nil || since.Before(p.begin) || !since.Before(p.end) {
		begin, end := t.Limit.Period(since)
		p = &spanText{begin, end, fmt.Sprint(micros(begin), micros(end))}
		c.edited.Store(p)
	}
	return p.text
}

type calendarKey struct {
	kind    string
	billing bucket.Billing
}

// calendars caches the latest calendar for each calendarKey, since computing one costs more than the rest of a take.
var calendars sync.Map

func calendarAt(l bucket.Limit, now time.Time) *calendar {
	key := calendarKey{l.Kind(), l.Billing()}
	if last, ok := calendars.Load(key); ok {
		if c := last.(*calendar); !now.Before(c.from) && now.Before(c.until) {
			return c
		}
	}
	plain, _ := l.WithBilling(bucket.Billing{}) // removing the billing cannot fail
	own, other := boundariesAround(l, now), boundariesAround(plain, now)
	c := &calendar{
		billing: fmt.Sprint(key.billing.AnchorDay, key.billing.Keep.Microseconds(), periodKind(l)),
		boundaries: fmt.Sprint(micros(own[0]), micros(own[3]), micros(own[4]),
			micros(other[0]), micros(other[1]), micros(other[2]), micros(other[3])),
		from: own[1], until: own[2], earliest: own[0],
	}
	if other[1].After(c.from) {
		c.from = other[1]
	}
	if other[2].Before(c.until) {
		c.until = other[2]
	}
	calendars.Store(key, c)
	return c
}

// boundariesAround returns five boundaries of a quota's periods in a row. Now lies between the second and the third.
func boundariesAround(l bucket.Limit, now time.Time) (b [5]time.Time) {
	b[1], b[2] = l.Period(now)
	b[0], _ = l.Period(b[1].Add(-1))
	for i := 3; i < len(b); i++ {
		b[i] = b[i-1]
		if micros(b[i]) < maxTime { // past maxTime, repeat the boundary, since the next one might overflow
			_, b[i] = l.Period(b[i])
		}
	}
	return b
}
