package redisstore

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"
)

const (
	connections = 2           // connections per Redis server: one can send while the other waits for replies
	probeEvery  = time.Second // interval between health checks, each of one idle connection
)

var errConnecting = errors.New("no connection yet")

// start begins to open connections in the background. It may be called twice.
func (s *server) start() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.startLocked()
}

func (s *server) startLocked() {
	if s.stop != nil || s.closed != nil {
		return
	}
	ctx, stop := context.WithCancel(context.Background())
	s.stop = stop
	s.overdue = time.AfterFunc(s.shared.timeout, s.stopWaiting)
	s.shared.running.Go(func() { s.maintain(ctx) })
}

// maintain opens missing connections and probes idle ones until ctx ends.
func (s *server) maintain(ctx context.Context) {
	tick := time.NewTicker(s.shared.probeEvery)
	defer tick.Stop()
	for ctx.Err() == nil {
		s.mu.Lock()
		missing, flapping := s.open < connections, s.flappingLocked()
		s.mu.Unlock()
		if missing {
			if flapping {
				sleep(ctx, retryPause)
			}
			s.connect(ctx)
			continue
		}
		select {
		case <-ctx.Done():
		case <-s.lost:
		case <-tick.C:
			s.probe(ctx)
		}
	}
}

// connect adds a connection, or pauses if that fails.
func (s *server) connect(ctx context.Context) {
	c, err := hedged(ctx, s.shared.connectTimeout, func(ctx context.Context) (*conn, error) {
		return s.address.connect(ctx, s.shared.script)
	}, (*conn).close)
	switch {
	case err == nil:
		s.opened(c)
	case ctx.Err() == nil:
		s.unreachable(fmt.Errorf("connect to redis %s: %w", s.name, err))
		sleep(ctx, pauseAfter(err))
	}
}

func (s *server) opened(c *conn) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.open++
	s.down = nil
	s.overdue.Stop()
	s.releaseLocked(c)
}

// unreachable handles a failed attempt to connect: if no other connection is open, checks fail with err.
func (s *server) unreachable(err error) {
	s.mu.Lock()
	down := s.open == 0
	if down {
		s.downLocked(err)
	}
	s.mu.Unlock()
	if down {
		s.shared.failures.report(err)
	}
}

// stopWaiting fails the checks that wait for a connection, while the attempt to connect goes on. It logs nothing: the log is rate
// limited, so that would suppress the attempt's own error.
func (s *server) stopWaiting() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.open == 0 && s.down == nil {
		s.downLocked(fmt.Errorf("connect to redis %s: %w", s.name, errConnecting))
	}
}

func (s *server) downLocked(err error) {
	s.down = err
	for _, jobs := range s.queue {
		finishAll(jobs, err)
	}
	s.queue = nil
	s.suspectSlots()
	s.windDownLocked()
}

// probe tests the connection that has been idle longest, so that a check is not the first to find it closed. It does
// nothing unless all connections are idle, so that one stays free for checks.
func (s *server) probe(ctx context.Context) {
	s.mu.Lock()
	if len(s.idle) < connections {
		s.mu.Unlock()
		return
	}
	c := s.idle[0]
	s.idle = slices.Delete(s.idle, 0, 1)
	s.mu.Unlock()
	if err := c.probe(ctx, s.shared.script, s.shared.timeout); err != nil {
		s.discard(c, nil, err)
		return
	}
	s.succeeded()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.releaseLocked(c)
}

// releaseLocked makes a connection available for checks.
func (s *server) releaseLocked(c *conn) {
	s.idle = append(s.idle, c)
	s.dispatchLocked()
	s.windDownLocked()
}

// discard closes a failed connection, which maintain then replaces. Its unsent checks return to the head of the queue,
// or fail with err if new connections have not helped either.
func (s *server) discard(c *conn, unsent []*job, err error) {
	c.close()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.failures++
	s.open--
	if s.open == 0 {
		s.overdue.Reset(s.shared.timeout)
	}
	if s.flappingLocked() || s.closed != nil {
		finishAll(unsent, err)
	} else if len(unsent) > 0 {
		s.queue = slices.Insert(s.queue, 0, unsent)
		s.dispatchLocked()
	}
	notify(s.lost)
	s.suspectSlots()
	s.windDownLocked()
}

// windDownLocked ends maintain and the idle connections, if the server is closed and no check waits.
func (s *server) windDownLocked() {
	if s.closed == nil || len(s.queue) > 0 || s.stop == nil {
		return
	}
	s.stop()
	s.overdue.Stop()
	for _, c := range s.idle {
		s.shared.running.Go(c.close) // in the background, since closing a TLS connection writes to the network
	}
	s.open -= len(s.idle)
	s.idle = nil
}

// succeeded records a round trip that has worked.
func (s *server) succeeded() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.failures = 0
}

// flappingLocked reports whether more connections have failed in a row than one restart of Redis explains.
func (s *server) flappingLocked() bool { return s.failures > connections }

// failing reports whether the server cannot be reached.
func (s *server) failing() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.down != nil && !errors.Is(s.down, errConnecting)
}

// suspectSlots requests a refresh of the cluster's slot map, since a replica may have replaced this node.
func (s *server) suspectSlots() {
	if s.cluster != nil {
		s.cluster.reload()
	}
}
