package redisstore

import (
	"strconv"
	"time"

	"github.com/tokenring/tokenring/bucket"
)

// quotaFields are the fields of a quota's hash that parseQuota reads. take.lua explains them.
var quotaFields = []string{"burst", "level", "end"}

// A storedQuota is the bucket of a quota as it was last written.
type storedQuota struct{ last bucket.KeyUsage }

// parseQuota reads the values of quotaFields. A missing one counts as 0.
func parseQuota(values []any) (b storedQuota) {
	if len(values) != len(quotaFields) {
		return b
	}
	number := func(i int) int64 {
		text, _ := values[i].(string)
		n, _ := strconv.ParseInt(text, 10, 64)
		return n
	}
	b.last = bucket.KeyUsage{Used: number(0) - number(1), End: number(2) * int64(time.Microsecond)}
	return b
}

// usage returns the row that a query finds at a time, without its key. Used is 0 if there is none.
func (b storedQuota) usage(q bucket.UsageQuery, now time.Time) bucket.KeyUsage {
	if q.Previous || b.last.End <= now.UnixNano() {
		return bucket.KeyUsage{}
	}
	return b.last
}
