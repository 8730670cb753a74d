package redisstore

import (
	"context"
	"sync"
)

// A spare keeps an extra connection open for periodic commands, so that they do not delay checks.
type spare struct {
	mu     sync.Mutex // guards what follows
	idle   *conn
	to     address // the server to which idle is connected
	closed bool
}

// use calls f with the kept connection, and again with a new one if that fails. Any error ends the connection, since
// its address may lead to a new primary by now.
func (s *spare) use(ctx context.Context, a address, f func(*conn) error) error {
	try := func(c *conn) error {
		err := c.run(ctx, func() error { return f(c) })
		if err != nil {
			c.close()
		} else if surplus := s.put(c, a); surplus != nil {
			surplus.close()
		}
		return err
	}
	if c := s.take(a); c != nil && try(c) == nil {
		return nil
	}
	c, err := a.dial(ctx)
	if err != nil {
		return err
	}
	return try(c)
}

func (s *spare) take(a address) (c *conn) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.to == a {
		c, s.idle = s.idle, nil
	}
	return c
}

// put keeps a connection for the next call. It returns one that the caller must close, or nil.
func (s *spare) put(c *conn, a address) (surplus *conn) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return c
	}
	surplus, s.idle, s.to = s.idle, c, a
	return surplus
}

// close ends the idle connection in the background, since with TLS that writes to the network.
func (s *spare) close(running *sync.WaitGroup) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.idle != nil {
		running.Go(s.idle.close)
	}
	s.idle, s.closed = nil, true
}
