package redisstore

import (
	"time"

	"github.com/tokenring/tokenring/bucket"
)

// In memory, the rule of a key's owner decides. Redis has no owner, so the rule of the calling node does (Take.Own), and the
// bucket keeps its usage. The exception is an edit that is still spreading: a node that lacks it must not undo it.
//
// Versions alone cannot show that. Every limits file has version 0, and nodes without a data directory forget their edits in a
// full cluster restart, which buckets in Redis outlive. So a bucket also records when it got its version. A higher version than
// the caller's lapses after a minute, or at once for a node that has received all edits since: see standing in lua/take.lua.

// Informed says that the node has received all edits that are in force in its cluster. Until the first call, a bucket with a higher
// version always keeps its limit.
func (s *Store) Informed() {
	since := time.Now()
	s.uptime.CompareAndSwap(nil, new(func() time.Duration { return time.Since(since) }))
}

// uptimeArg returns the script's argument uptime: the milliseconds since Informed, -1 before that, or "" without Take.Own.
func (s *Store) uptimeArg(t *bucket.Take) any {
	if !t.Own {
		return ""
	}
	if uptime := s.uptime.Load(); uptime != nil {
		return (*uptime)().Milliseconds()
	}
	return -1
}
