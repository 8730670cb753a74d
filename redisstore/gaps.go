package redisstore

import (
	"context"
	"fmt"
	"strconv"
	"time"

	"github.com/cespare/xxhash/v2"
)

// gapsKey is the Redis key of the record of gaps in usage reports. It has no colon, so no listing takes it for a bucket.
const gapsKey = "tokenring{}gaps"

// swapGaps is the script behind SwapGaps. It uses only commands that the ACLs of earlier releases allow. ARGV is the expected hash
// of the record (see tagOf), the new hash, and the new data.
const swapGaps = `
local time, stored = redis.call('TIME'), redis.call('HMGET', KEYS[1], 'tag', 'data')
local tag = stored[1] or ''
if tag ~= ARGV[1] then return {time[1], time[2], tag, stored[2] or ''} end
if ARGV[3] ~= '' then redis.call('HSET', KEYS[1], 'tag', ARGV[2], 'data', ARGV[3]) end
return {time[1], time[2]}`

// SwapGaps is a compare-and-swap on the record that nodes keep of the gaps in usage reports. It returns the record as it is
// afterwards, and the time in Redis. With an empty next it only reads, which also works while Redis refuses writes.
func (s *Store) SwapGaps(ctx context.Context, old, next []byte) (stored []byte, now time.Time, err error) {
	sv, err := s.router.server(ctx, gapsKey)
	if err != nil {
		return nil, now, err
	}
	var reply []string
	err = s.gapsConn.use(ctx, sv.address, func(c *conn) (err error) {
		reply, err = c.Eval(ctx, swapGaps, []string{gapsKey}, tagOf(old), tagOf(next), next).StringSlice()
		return err
	})
	switch {
	case err != nil:
		sv.suspectSlots()
		return nil, now, fmt.Errorf("update the record of gaps in redis %s: %w", sv.name, err)
	case len(reply) == 4:
		stored = []byte(reply[3])
	case len(reply) != 2:
		return nil, now, errReply
	case len(next) > 0:
		stored = next
	default:
		stored = old
	}
	seconds, _ := strconv.ParseInt(reply[0], 10, 64) // TIME returns numbers
	micros, _ := strconv.ParseInt(reply[1], 10, 64)
	return stored, time.Unix(seconds, micros*1000), nil
}

// tagOf returns a hash of a record, which works like an ETag: an unchanged record need not be sent.
func tagOf(data []byte) string {
	if len(data) == 0 {
		return ""
	}
	return strconv.FormatUint(xxhash.Sum64(data), 16)
}
