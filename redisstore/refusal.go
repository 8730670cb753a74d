package redisstore

import (
	"context"
	"errors"
	"fmt"
	"math"
	"strings"
	"sync/atomic"
	"time"

	"github.com/tokenring/tokenring/bucket"
)

// A Redis that cannot write stops a script at its first write, so nothing was charged. It can still read, which is enough to deny a
// check. So the check is sent again as a dry run. This adds no work while Redis is healthy.

// refusals has the error codes with which Redis refuses a write, and what the log says about each.
var refusals = map[string]string{
	"OOM":        "it has no memory left. Raise its maxmemory, or give Tokenring a Redis of its own",
	"MISCONF":    "it cannot write to its disk. See its log",
	"NOREPLICAS": "it has fewer replicas than min-replicas-to-write",
	"READONLY":   "it is a replica. Unless a failover is under way, use the address of the primary",
}

func newRefusalCounts() map[string]*atomic.Uint64 {
	counts := map[string]*atomic.Uint64{}
	for cause := range refusals {
		counts[cause] = new(atomic.Uint64)
	}
	return counts
}

// RefusedWrites returns how many writes Redis has refused, for each error code that it can give as the cause, such as OOM.
func (s *Store) RefusedWrites() map[string]uint64 {
	counts := map[string]uint64{}
	for cause, n := range s.shared.refused {
		counts[cause] = n.Load()
	}
	return counts
}

// errReadOnly closes a connection to a read-only replica. After a failover, the same address may lead to the new primary.
var errReadOnly = errors.New("the connection leads to a replica")

// refusalCause returns a key of refusals, or "" for another error.
func refusalCause(reply error) string {
	for code := range refusals {
		// Redis 5 and 6 quote the error within one about the script.
		if text := reply.Error(); strings.HasPrefix(text, code+" ") || strings.Contains(text, " -"+code+" ") {
			return code
		}
	}
	return ""
}

// A refusedWrite is the error of an operation that Redis could not count. Package node detects it by the method TokensLeft.
type refusedWrite struct {
	error
	left int64
}

func (e refusedWrite) Unwrap() error { return e.error }

// TokensLeft returns what the bucket has without this operation, or math.MaxInt64 if that is not known.
func (e refusedWrite) TokensLeft() int64 { return e.left }

// A refusal records the last write that a server has refused.
type refusal struct {
	cause string
	err   error
	at    time.Time
}

// refusalLasts is how long checks stay read-only after Redis has refused a write. A full Redis accepts a few writes as keys expire.
// They are needed for usage that the node has allowed but not yet written, which it retries within this time. If new checks got
// those writes, Redis would allow the same tokens again.
const refusalLasts = 500 * time.Millisecond

// refused counts and logs a write that Redis has refused. It returns true if the job must be resent as a dry run, or else fails it.
func (s *server) refused(j *job, reply error) (again bool) {
	cause, err := refusalCause(reply), fmt.Errorf("write to redis %s: %w", s.name, reply)
	s.lastRefusal.Store(&refusal{cause, err, time.Now()})
	s.shared.refused[cause].Add(1)
	s.shared.failures.reportRefusal(cause, err)
	if !j.makeDry(err) {
		j.finish(bucket.Outcome{Err: refusedWrite{err, math.MaxInt64}})
		return false
	}
	_ = j.encode(s.clock.at(time.Now())) // cannot fail, since the job was encoded before
	return true
}

func (s *server) recentRefusal() *refusal {
	if last := s.lastRefusal.Load(); last != nil && time.Since(last.at) < refusalLasts {
		return last
	}
	return nil
}

// anticipateRefusal treats a new job as refused if the server has just refused a write. That includes dry runs, since Redis lacks
// the usage that could not be written. Concurrency limits are exempt after OOM: their script deletes before it writes, which a full
// Redis accepts.
func (s *server) anticipateRefusal(j *job) {
	if last := s.recentRefusal(); last != nil && (last.cause != "OOM" || !j.take.Limit.Concurrent()) {
		j.makeDry(last.err)
	}
}

// makeDry turns a job into a read-only dry run. It returns false for an operation that is useless without its write.
func (j *job) makeDry(refusal error) bool {
	t := &j.take
	op := t.Op()
	hasVerdict := op == bucket.OpTake || op == bucket.OpAcquire || op == bucket.OpPeek
	if t.Repeat || !hasVerdict {
		return false
	}
	j.refusal = refusal
	t.DryCost = t.Wanted()
	t.Cost = 0
	t.Lease = bucket.LeaseID{}
	t.ID = bucket.OpID{}
	return true
}

// unwritten returns the outcome of a job whose write Redis has refused, given the outcome of its dry run. Denials and peeks need no
// write, and are returned unchanged.
func (j *job) unwritten(dry bucket.Outcome) bucket.Outcome {
	switch {
	case dry.Err != nil:
		return bucket.Outcome{Err: refusedWrite{j.refusal, math.MaxInt64}}
	case dry.Allowed && j.take.DryCost > 0:
		return bucket.Outcome{Err: refusedWrite{j.refusal, dry.Remaining}}
	}
	return dry
}

// unwrittenUsage returns an error while a server refuses this node's writes.
func (s *Store) unwrittenUsage(ctx context.Context) error {
	servers, err := s.router.all(ctx)
	for _, sv := range servers {
		if last := sv.recentRefusal(); last != nil {
			return fmt.Errorf("%s refuses writes with %s, so it lacks usage that nodes have yet to write", sv.name, last.cause)
		}
	}
	return err
}
