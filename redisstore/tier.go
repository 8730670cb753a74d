package redisstore

import (
	"strconv"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/tokenring/tokenring/bucket"
)

// This file decodes what lua/tier.lua stores for each key of a quota, such as its plan and billing day.

// A storedTier has the plan, quota and billing day that a key had last in one period. The zero value stands for a missing field.
type storedTier struct {
	end   int64 // end of the period, in Unix nanoseconds
	quota int64
	day   int
	plan  string
}

func parseTier(field any) storedTier {
	text, _ := field.(string)
	words, n := strings.SplitN(text, " ", 4), numbers(text)
	if len(words) < 4 {
		return storedTier{}
	}
	return storedTier{n[0] * int64(time.Microsecond), n[1], int(n[2]), words[3]}
}

// tierOf returns the plan and quota of the period with the given end. It mirrors Cell.TierOf in bucket/internal/algo.
func (b storedQuota) tierOf(end, used int64) storedTier {
	distance := func(t storedTier) int64 { return max(t.end-end, end-t.end) }
	t := b.tier
	if b.earlier.end != 0 && distance(b.earlier) < distance(t) {
		t = b.earlier
	}
	plainQuota := b.billing == (bucket.Billing{}) && t.plan == "" && t.quota >= 0
	if t.end == 0 || plainQuota {
		t.quota = max(b.burst, min(t.quota, used))
	}
	return t
}

// cutText removes a text from the end of a reply, if it has one there.
func cutText(values []any) (rest []any, text string, ok bool) {
	if n := len(values); n > 0 {
		text, ok = values[n-1].(string)
		if ok {
			return values[:n-1], text, true
		}
	}
	return values, "", false
}

// cutCustomer splits the key's stored plan and billing day, which Take.Recall requests, off the end of a reply.
func cutCustomer(values []any) ([]any, *bucket.Customer) {
	values, named, _ := cutText(values)
	values, text, ok := cutText(values)
	if !ok {
		return values, nil
	}
	t := parseTier(text)
	return values, &bucket.Customer{Plan: t.plan, Named: named, AnchorDay: t.day}
}

// cutNotice splits the record of usage thresholds already reported, which Take.Notices requests, off the end of a reply.
func cutNotice(values []any) ([]any, bucket.Notice) {
	values, text, _ := cutText(values)
	value, err := strconv.ParseUint(strings.TrimPrefix(text, "+"), 10, 63)
	if err != nil {
		return values, bucket.Notice{}
	}
	return values, bucket.Notice{Value: int64(value), Known: true, Swapped: text[0] == '+'}
}

// redate handles a reply that has only Redis's time and the key's stored billing day: it encodes the check again for
// that day. It reports whether the check has to be sent again.
func (j *job) redate(reply *redis.Cmd) bool {
	values, err := reply.Int64Slice()
	if err != nil || len(values) != 2 {
		return false
	}
	billing := j.take.Limit.Billing()
	billing.AnchorDay = int(values[1])
	l, err := j.take.Limit.WithBilling(billing)
	if err != nil {
		return false
	}
	j.take.Limit, j.take.Tier.KeepsDay = l, false
	_ = j.encode(time.UnixMicro(values[0])) // cannot fail, since the job was encoded before
	return true
}
