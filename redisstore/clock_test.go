package redisstore

import (
	"context"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/tokenring/tokenring/test/support/redistest"
)

// onTestClock precedes a script, which then reads the time from the hash clock, and records in the sorted set expiry when
// its key expires.
const onTestClock = `
local real = redis
local redis = {call = function(command, ...)
  if command == 'TIME' then return real.call('HMGET', 'clock', 'seconds', 'micros') end
  if command == 'PEXPIREAT' then return real.call('ZADD', 'expiry', select(2, ...), (...)) end
  return real.call(command, ...)
end}
`

var setTestClock = redis.NewScript(`
redis.call('HSET', 'clock', 'seconds', ARGV[1], 'micros', ARGV[2])
for _, key in ipairs(redis.call('ZRANGEBYSCORE', 'expiry', 0, ARGV[3])) do redis.call('DEL', key) end
return redis.call('ZREMRANGEBYSCORE', 'expiry', 0, ARGV[3])`)

// A testClock is the time by which a store decides and lists, and by which its keys expire.
type testClock struct {
	tb     testing.TB
	store  *Store
	client *redis.Client
	now    time.Time
}

func newStoreWithClock(tb testing.TB, server *redistest.Server) (*Store, *testClock) {
	c := &testClock{tb: tb, store: newStore(tb, server.URL()), client: server.Client()}
	c.store.shared.script = redis.NewScript(onTestClock + source)
	c.store.shared.clock = func(ctx context.Context, _ redis.Pipeliner) *redis.TimeCmd {
		reply := redis.NewTimeCmd(ctx)
		reply.SetVal(c.now)
		return reply
	}
	return c.store, c
}

// set moves the clock. The store finds out from Redis, as it does when its machine has another time.
func (c *testClock) set(now time.Time) {
	c.tb.Helper()
	c.now = now
	if err := setTestClock.Run(c.tb.Context(), c.client, nil, clockArgs(now)...).Err(); err != nil {
		c.tb.Fatalf("set the clock: %v", err)
	}
}

// clockArgs returns the arguments of setTestClock.
func clockArgs(now time.Time) []any {
	return []any{now.Unix(), now.Nanosecond() / 1000, now.UnixMilli()}
}
