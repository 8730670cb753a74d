package redisstore

import (
	"time"

	"github.com/tokenring/tokenring/bucket"
)

// Nodes can briefly disagree on a limit. With buckets in memory, the key's owner settles that. Redis has no owner, so the calling
// node's limit applies (Take.Own), and the bucket keeps its usage. But a node that has yet to receive an edit must not undo it.
//
// Versions alone cannot show that. Every limits file has version 0, and nodes without a data directory forget their edits in a
// full cluster restart, which buckets in Redis outlive. So a bucket also records when it got its version. A higher version than
// the caller's lapses after a minute, or at once for a node that has received all edits since: see standing in lua/take.lua.

// Informed says that the node has received all edits that are in force in its cluster. Until the first call, a limit stored in a
// bucket always wins if its version is higher than the node's.
func (s *Store) Informed() {
	since := time.Now()
	s.uptime.CompareAndSwap(nil, new(func() time.Duration { return time.Since(since) }))
}

// uptimeArg returns the script's argument "uptime": for how many milliseconds the node has had all edits of limits (see Informed),
// or -1 if it does not yet. It is "" unless the limit is from the node's own configuration (Take.Own).
func (s *Store) uptimeArg(t *bucket.Take) any {
	if !t.Own {
		return ""
	}
	if uptime := s.uptime.Load(); uptime != nil {
		return (*uptime)().Milliseconds()
	}
	return -1
}
