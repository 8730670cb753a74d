// Package resp is the port of a node that speaks the Redis protocol, RESP. So every Redis client can send checks, and
// applications that use redis-cell or a Lua script need no new library. docs/redis-clients.md lists the commands.
//
//	connection ─ parse ─> command ─┬─ about buckets ─> batch ─ Limiter ─┬─> reply ─> connection
//	                               └─ all others ───────────────────────┘
//
// Commands about buckets that follow each other in a pipeline form a batch, which costs one message to each other
// node. The node decides the checks of one bucket in their order, so DEL and TTL are checks in the same batch. Any
// other answer is written only after the batch is decided: see conn.reply.
//
// The package has its own parser. The usual library for Redis servers, tidwall/redcon, writes only version 2 of the
// protocol, and bounds neither the size of a command nor the time of a write.
//
// Stability: this package is a building block of Tokenring. Its exported names keep working, but most programs should start with
// [github.com/tokenring/tokenring/transport/client] to call a cluster, or [github.com/tokenring/tokenring/transport/embedded] to run a node.
package resp

import (
	"cmp"
	"context"
	"crypto/tls"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"time"

	"github.com/tokenring/tokenring/transport/fairqueue"
	"github.com/tokenring/tokenring/transport/identity"
	"github.com/tokenring/tokenring/transport/internal/admission"
	"github.com/tokenring/tokenring/transport/internal/refused"
	"github.com/tokenring/tokenring/transport/request"
	"github.com/tokenring/tokenring/transport/sockets"
)

// Config says how a Server is built. Limiter, Leases and Identity are required.
type Config struct {
	ID       string // of this node
	Limiter  request.Limiter
	Leases   request.Leaser
	Identity *identity.Resolver
	Others   func() []Node    // returns the other nodes, for clients of Redis Cluster; nil if there are none
	Queue    *fairqueue.Queue // where large batches wait for their turn; may be nil
	TLS      *tls.Config      // nil is plain text
	// Advertise is host:port of a load balancer. If it is set, Redis Cluster clients get it as the only node. If Owners is
	// set too, it replaces only the address of this node.
	Advertise string
	// Owners returns the id of each partition's owner, or "". If it is set, the keys of CL.THROTTLE are placed by their hash slot,
	// and Redis Cluster clients are told the owners. Set it on all nodes or on none, or a key has two buckets.
	Owners func() []string
	// IdleTimeout is the longest time between two commands; 2 min. Trusted callers have no such bound: the pools of
	// Redis clients expect that connections stay open.
	IdleTimeout time.Duration
	Logger      *slog.Logger
	Audit       *slog.Logger // gets a line for each bucket that DEL or UNLINK resets; may be nil

	// Refusals records refused callers. Only package embedded sets it.
	Refusals *refused.Monitor
}

// Server answers Redis clients.
type Server struct {
	config  Config
	gate    *admission.Gate
	ctx     context.Context // of all checks; ends when Close stops waiting
	cancel  context.CancelFunc
	serving context.Context // ends when Close begins
	stop    context.CancelFunc
	running sync.WaitGroup
	maps    mapCache
}

// New returns a server. Start makes it listen.
func New(c Config) *Server {
	c.IdleTimeout = cmp.Or(c.IdleTimeout, 2*time.Minute)
	c.Logger = cmp.Or(c.Logger, slog.New(slog.DiscardHandler))
	if c.Others == nil {
		c.Others = func() []Node { return nil }
	}
	s := &Server{config: c}
	s.gate = admission.New(admission.Config{Limiter: c.Limiter, Leases: c.Leases, Identity: c.Identity, Refusals: c.Refusals, Queue: c.Queue, Logger: c.Logger})
	s.ctx, s.cancel = context.WithCancel(context.Background())
	s.serving, s.stop = context.WithCancel(context.Background())
	return s
}

// Start accepts connections from l in the background until Close, which also closes l.
func (s *Server) Start(l net.Listener) {
	s.running.Go(func() {
		<-s.serving.Done()
		_ = l.Close() // an error means that it is closed
	})
	s.running.Go(func() {
		for id := int64(1); ; id++ {
			socket, err := sockets.Accept(l, s.serving.Done(), func(err error) {
				s.config.Logger.Error("cannot accept connections of Redis clients; retrying", "error", err)
			})
			if err != nil {
				return
			}
			s.running.Go(func() { s.serve(socket, id) })
		}
	})
}

// Close accepts no more connections, and ends each open one with its next replies, or after half a second. If ctx ends first,
// it closes them at once and returns an error. It may be called twice.
func (s *Server) Close(ctx context.Context) error {
	defer s.cancel()
	s.stop()
	graceful := context.AfterFunc(ctx, s.cancel)
	s.running.Wait()
	if !graceful() {
		return fmt.Errorf("close server for Redis clients: %w", context.Cause(ctx))
	}
	return nil
}
