package redisstore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/tokenring/tokenring/bucket"
)

const (
	maxBatch = 512 // checks in one pipeline; a single call may have more
	maxHops  = 3   // redirections that a check may follow
)

// A server is one Redis server, with a queue of checks and the connections that send them. pool.go keeps these
// open.
type server struct {
	address address
	name    string
	shared  *shared
	cluster *cluster // the Redis Cluster that this server is in; nil for a single server or a shard

	clock       remoteClock
	lastRefusal atomic.Pointer[refusal]
	lost        chan struct{} // tells maintain that a connection is missing

	mu     sync.Mutex         // guards all fields below
	stop   context.CancelFunc // ends maintain; nil before start
	queue  [][]*job           // groups of checks; a pipeline takes a group whole or not at all
	idle   []*conn            // the one that was used last is at the end
	open   int                // connections, idle or in use
	closed error              // why new checks are refused; nil while the server is in use
	// While no connection is open, checks wait for one. Once an attempt to connect has failed or this timer has fired, they fail
	// with the error in the field down instead.
	overdue  *time.Timer
	down     error
	failures int // consecutive round trips that have broken their connection
}

func newServer(a address, sh *shared, c *cluster) *server {
	return &server{address: a, name: a.name(), shared: sh, cluster: c, lost: make(chan struct{}, 1)}
}

// add queues checks of one call, which are decided in their order.
func (s *server) add(jobs []*job) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.startLocked()
	if err := cmp.Or(s.closed, s.down); err != nil {
		finishAll(jobs, err)
		s.suspectSlots()
		return
	}
	s.queue = append(s.queue, jobs)
	s.dispatchLocked()
}

// dispatchLocked starts sending the queue on an idle connection, if there is one.
func (s *server) dispatchLocked() {
	if n := len(s.idle); n > 0 && len(s.queue) > 0 {
		c := s.idle[n-1]
		s.idle = s.idle[:n-1]
		s.shared.running.Go(func() { s.drain(c) })
	}
}

// close makes the server refuse new checks with err. Checks in the queue are still sent.
func (s *server) close(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.closed = err
	s.windDownLocked()
}

// drain sends the checks in the queue, one pipeline after another, until it is empty or the connection fails.
func (s *server) drain(c *conn) {
	for jobs := s.next(c); jobs != nil; jobs = s.next(c) {
		jobs = waiting(jobs)
		if len(jobs) == 0 {
			continue
		}
		if unsent, err := s.send(c, jobs); err != nil {
			s.discard(c, unsent, err)
			return
		}
		s.succeeded()
	}
}

// next returns the checks of the next pipeline. If the queue is empty, it returns nil and makes the connection
// idle.
func (s *server) next(c *conn) []*job {
	s.mu.Lock()
	defer s.mu.Unlock()
	var jobs []*job
	taken := 0
	for _, group := range s.queue {
		if taken > 0 && len(jobs)+len(group) > maxBatch {
			break
		}
		jobs = append(jobs, group...)
		s.queue[taken] = nil
		taken++
	}
	s.queue = s.queue[taken:]
	if taken == 0 {
		s.queue = nil
		s.releaseLocked(c)
	}
	return jobs
}

// send sends checks to Redis and answers them. If the connection is of no more use, it returns the reason, and
// the checks that are neither answered nor charged.
func (s *server) send(c *conn, jobs []*job) (unsent []*job, broken error) {
	for len(jobs) > 0 && broken == nil {
		jobs, broken = s.ask(c, jobs)
		jobs = waiting(jobs)
	}
	return jobs, broken
}

// ask sends one pipeline and answers its checks. It returns those to send again: the connection had ended before, Redis did not
// know the script, its time did not fit the check's period or deadline, or it has refused to write.
func (s *server) ask(c *conn, jobs []*job) (again []*job, broken error) {
	ctx, cancel := context.WithTimeout(context.Background(), s.shared.timeout)
	defer cancel()
	pipe, load := c.Pipeline(), c.lacksScript
	c.lacksScript = false
	replies := make([]*redis.Cmd, len(jobs))
	for i, j := range jobs {
		if j.expires {
			j.setDeadline(ctx, &s.clock)
		}
		if j.asking {
			pipe.Do(ctx, "asking")
		}
		if load && i == 0 {
			replies[i] = s.shared.script.Eval(ctx, pipe, []string{j.key}, j.args...)
		} else {
			replies[i] = s.shared.script.EvalSha(ctx, pipe, []string{j.key}, j.args...)
		}
	}
	if _, err := pipe.Exec(ctx); errors.Is(err, errLost) { // otherwise each reply has its own error
		return jobs, fmt.Errorf("ask redis %s: %w", s.name, err)
	}

	moved := redirections{}
	for i, j := range jobs {
		err := replies[i].Err()
		switch {
		case err == nil:
			if !s.answer(j, replies[i]) {
				again = append(again, j)
			}
			continue
		case !replied(err):
			broken = fmt.Errorf("ask redis %s: %w", s.name, err)
		case !load && redis.HasErrorPrefix(err, "NOSCRIPT"):
			again, c.lacksScript = append(again, j), true
			continue
		case j.refusal == nil && refusalCause(err) != "":
			if refusalCause(err) == "READONLY" {
				broken = errReadOnly
				// The server did respond. Reset its failure count, so that the checks to resend wait for a new connection instead
				// of failing.
				s.succeeded()
			}
			if s.refused(j, err) {
				again = append(again, j)
			}
			continue
		case s.cluster != nil && moved.add(j, s, err):
			continue
		}
		err = fmt.Errorf("ask redis %s: %w", s.name, err)
		s.shared.failures.report(err)
		j.finish(bucket.Outcome{Err: err})
	}
	if s.cluster != nil {
		s.cluster.follow(moved)
	}
	return again, broken
}

// answer finishes a check with the reply of the script. It returns false if the check has to be sent again.
func (s *server) answer(j *job, reply *redis.Cmd) bool {
	if j.take.Tier.KeepsDay && j.redate(reply) {
		return false
	}
	o := bucket.Outcome{Err: errOtherTime}
	now, refused := otherTime(reply)
	if !refused {
		o, now = j.outcome(reply)
	}
	s.clock.set(now)
	if refused && j.retime(now) {
		return false
	}
	j.finish(o)
	return true
}

// waiting returns the checks whose callers still wait, and answers the others.
func waiting(jobs []*job) []*job {
	kept := jobs[:0]
	for _, j := range jobs {
		if err := j.call.ctx.Err(); err != nil {
			j.finish(bucket.Outcome{Err: err})
		} else {
			kept = append(kept, j)
		}
	}
	return kept
}

func finishAll(jobs []*job, err error) {
	for _, j := range jobs {
		j.finish(bucket.Outcome{Err: err})
	}
}
