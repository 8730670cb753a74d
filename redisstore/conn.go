package redisstore

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/maintnotifications"
)

// errLost is the error of a command that was not sent, because its connection had ended before.
var errLost = errors.New("the connection was closed")

// A conn is a go-redis client with exactly one connection. It never dials, since go-redis would do that within
// the deadline of a check: once the connection has ended, commands fail with errLost. One goroutine uses it
// at a time.
type conn struct {
	*redis.Client
	socket      net.Conn
	greeted     bool // Redis has accepted the password and the database
	lacksScript bool // Redis has replied NOSCRIPT, so the next pipeline starts with EVAL
}

// dial opens a connection, with TLS if the address has it. The first command authenticates and selects the
// database.
func (a address) dial(ctx context.Context) (*conn, error) {
	dial := (&net.Dialer{}).DialContext
	if a.tls != nil {
		dial = (&tls.Dialer{Config: a.tlsSettings()}).DialContext
	}
	socket, err := dial(ctx, a.network, a.addr)
	if err != nil {
		return nil, err // it names the operation and the address
	}
	return a.connOver(socket), nil
}

// connOver wraps an open socket in a go-redis client that only sends commands. Retries, backoff and the library's own timeouts are
// off, so only a command's context bounds its time.
func (a address) connOver(socket net.Conn) *conn {
	c := &conn{socket: socket}
	var used atomic.Bool // go-redis has been given the socket; atomic, since it dials in other goroutines
	c.Client = redis.NewClient(&redis.Options{
		Network:  a.network,
		Addr:     a.addr,
		Username: a.user,
		Password: a.password,
		DB:       a.db,
		Dialer: func(context.Context, string, string) (net.Conn, error) {
			if used.Swap(true) {
				return nil, errLost
			}
			return checkReplies(socket), nil
		},
		OnConnect: func(context.Context, *redis.Conn) error {
			c.greeted = true
			return nil
		},
		Protocol:                 2,
		ReadTimeout:              -1,
		WriteTimeout:             -1,
		ConnMaxIdleTime:          -1,
		ContextTimeoutEnabled:    true,
		MaxRetries:               -1,
		DialerRetries:            1,
		PoolSize:                 4, // with a smaller pool, a failed dial would make go-redis keep dialling in the background
		PipelinePoolSize:         -1,
		DisableIdentity:          true,
		MaintNotificationsConfig: &maintnotifications.Config{Mode: maintnotifications.ModeDisabled},
	})
	return c
}

func (c *conn) close() {
	c.Client.Close()
	c.socket.Close() // go-redis closes the socket only if it has sent a command on it
}

// run calls f, and ends the connection if ctx ends meanwhile. go-redis itself heeds only deadlines.
func (c *conn) run(ctx context.Context, f func() error) error {
	stop := context.AfterFunc(ctx, func() { c.socket.Close() })
	err := f()
	if !stop() {
		return fmt.Errorf("wait for a reply: %w", ctx.Err())
	}
	return err
}

// visit calls f with a new connection, and closes that afterwards.
func (a address) visit(ctx context.Context, f func(*conn) error) error {
	c, err := a.dial(ctx)
	if err != nil {
		return err
	}
	defer c.close()
	return c.run(ctx, func() error { return f(c) })
}

// connect returns a connection on which a check takes one round trip.
//
// It loads the script, since a Redis without it could refuse the first checks of a pipeline and decide later
// ones, once another connection has loaded it.
func (a address) connect(ctx context.Context, script *redis.Script) (*conn, error) {
	c, err := a.dial(ctx)
	if err != nil {
		return nil, err
	}
	if err := c.run(ctx, func() error { return c.load(ctx, script) }); err != nil {
		c.close()
		return nil, err
	}
	return c, nil
}

// load loads the script into Redis. It sends SCRIPT EXISTS first, since Redis rejects a large command from an
// unauthenticated client with a protocol error, which hides the cause.
func (c *conn) load(ctx context.Context, script *redis.Script) error {
	known, err := script.Exists(ctx, c).Result()
	if err = c.unusable(err); err != nil || slices.Contains(known, true) {
		return err
	}
	return c.unusable(script.Load(ctx, c).Err())
}

// probe returns an error if the connection no longer works. It loads the script if Redis has lost it. Each
// round trip may take the timeout.
func (c *conn) probe(ctx context.Context, script *redis.Script, timeout time.Duration) error {
	return c.run(ctx, func() error {
		asking, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		known, err := script.Exists(asking, c).Result()
		if slices.Contains(known, false) {
			loading, cancel := context.WithTimeout(ctx, timeout)
			defer cancel()
			err = script.Load(loading, c).Err()
		}
		return c.unusable(err)
	})
}

// unusable returns the error of a SCRIPT command if it makes the connection unusable. It returns nil if Redis has refused only that
// command, since checks can then use EVAL: see send.
func (c *conn) unusable(err error) error {
	if c.greeted && replied(err) && !redis.IsAuthError(err) {
		return nil
	}
	return err
}

// replied reports whether an error is a reply from Redis.
func replied(err error) bool {
	_, ok := errors.AsType[redis.Error](err)
	return ok
}
