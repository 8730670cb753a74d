package redisstore

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/tokenring/tokenring/bucket"
)

const (
	maxBatch    = 512 // checks in one pipeline; a single call may have more
	connections = 2   // to each server: one can send while the other waits for replies
	maxHops     = 3   // redirections that a check may follow
	retryPause  = 50 * time.Millisecond
)

// A server is one Redis server, with a queue of checks and the connections that send them.
type server struct {
	name    string
	options *redis.Options
	shared  *shared
	cluster *cluster // the cluster of this node; nil for a single server or a shard

	mu     sync.Mutex // guards all fields below
	queue  [][]*job   // groups of checks; a pipeline takes a group whole or not at all
	idle   []*redis.Client
	closed error // why new checks are refused; nil while the server is in use
	// After two failures in a row even a new connection did not help. Checks then fail with err until the
	// time resume.
	failures int
	resume   time.Time
	err      error
}

func newServer(a address, sh *shared) *server {
	s := &server{name: a.name(), options: a.options(sh.timeout), shared: sh}
	// Each connection loads the script before its first pipeline. A Redis without the script could otherwise
	// refuse the first checks of a batch and decide later ones, once another connection has loaded it. If
	// loading is not permitted, EVAL is used: see send.
	s.options.OnConnect = func(ctx context.Context, conn *redis.Conn) error {
		_ = sh.script.Load(ctx, conn).Err()
		return nil
	}
	for range connections {
		s.idle = append(s.idle, redis.NewClient(s.options))
	}
	return s
}

// add queues checks of one call, which are decided in their order.
func (s *server) add(jobs []*job) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed != nil {
		finishAll(jobs, s.closed)
		return
	}
	s.queue = append(s.queue, jobs)
	if n := len(s.idle); n > 0 {
		client := s.idle[n-1]
		s.idle = s.idle[:n-1]
		s.shared.running.Go(func() { s.drain(client) })
	}
}

// close makes the server refuse new checks with err. Checks in the queue are still sent.
func (s *server) close(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.closed = err
	for _, client := range s.idle {
		client.Close()
	}
	s.idle = nil
}

// drain sends all checks in the queue, one pipeline after another, and then returns. No other goroutine uses
// the client meanwhile, so it can be replaced if its connection breaks.
func (s *server) drain(client *redis.Client) {
	for {
		jobs, err := s.next(client)
		if jobs == nil {
			return
		}
		if err != nil {
			finishAll(jobs, err)
			continue
		}
		if jobs = waiting(jobs); len(jobs) == 0 {
			continue
		}
		err = s.send(client, jobs)
		if err != nil {
			// After too many failed dials, a client of go-redis refuses to dial for a second.
			client.Close()
			client = redis.NewClient(s.options)
		}
		s.note(err)
	}
}

// next returns the checks of the next pipeline. The error is set if they are not to be sent, since the server
// did not answer a moment ago. If the queue is empty, next returns nil and makes the client idle.
func (s *server) next(client *redis.Client) ([]*job, error) {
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
	switch {
	case taken > 0 && time.Now().Before(s.resume):
		return jobs, s.err
	case taken > 0:
		return jobs, nil
	case s.closed != nil:
		client.Close()
	default:
		s.queue = nil
		s.idle = append(s.idle, client)
	}
	return nil, nil
}

// note counts failed round trips in a row. Err is nil for a successful one.
func (s *server) note(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err == nil {
		s.failures = 0
		return
	}
	if s.failures++; s.failures > 1 {
		s.err, s.resume = err, time.Now().Add(retryPause)
	}
}

// failing reports whether the last round trip has failed.
func (s *server) failing() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.failures > 0
}

// send sends checks to Redis and answers them. It returns an error if the connection failed.
func (s *server) send(client *redis.Client, jobs []*job) error {
	for load := false; ; load = true {
		again, err := s.ask(client, jobs, load)
		if jobs = waiting(again); err != nil || len(jobs) == 0 {
			finishAll(jobs, err)
			return err
		}
	}
}

// ask sends one pipeline and answers its checks. It returns those to send again: Redis did not know the
// script, or is in another period of a quota. Each happens to a check once at most. If load is set, the first
// check brings the script along.
func (s *server) ask(client *redis.Client, jobs []*job, load bool) (again []*job, broken error) {
	ctx, cancel := context.WithTimeout(context.Background(), s.shared.timeout)
	defer cancel()
	pipe := client.Pipeline()
	replies := make([]*redis.Cmd, len(jobs))
	for i, j := range jobs {
		if j.asking {
			pipe.Do(ctx, "asking")
		}
		if load && i == 0 {
			replies[i] = s.shared.script.Eval(ctx, pipe, []string{j.key}, j.args...)
		} else {
			replies[i] = s.shared.script.EvalSha(ctx, pipe, []string{j.key}, j.args...)
		}
	}
	_, _ = pipe.Exec(ctx) // each reply has its own error

	moved := redirections{}
	for i, j := range jobs {
		err := replies[i].Err()
		_, replied := errors.AsType[redis.Error](err)
		switch {
		case err == nil && s.otherTime(j, replies[i]):
			again = append(again, j)
			continue
		case err == nil:
			j.finish(j.outcome(replies[i]))
			continue
		case !replied:
			broken = fmt.Errorf("ask redis %s: %w", s.name, err)
		case !load && redis.HasErrorPrefix(err, "NOSCRIPT"):
			again = append(again, j)
			continue
		case s.cluster != nil && moved.add(j, s, err):
			continue
		}
		err = fmt.Errorf("ask redis %s: %w", s.name, err)
		s.shared.failures.report(err)
		j.finish(bucket.Outcome{Err: err})
	}
	if s.cluster != nil {
		s.cluster.follow(moved, broken)
	}
	return again, broken
}

// otherTime reports whether a check of a quota has to be sent again, since Redis is in another period than this
// machine.
func (s *server) otherTime(j *job, reply *redis.Cmd) bool {
	now, other := otherTime(reply)
	if !other || j.quota == nil {
		return false
	}
	s.shared.ahead.Store(int64(time.Until(now)))
	j.retime(now)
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
