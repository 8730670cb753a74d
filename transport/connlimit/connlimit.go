// Package connlimit bounds how many connections, and how many streams on them, may be open at once, so that
// no client can use up the file descriptors and the memory that others need.
//
//	listener ── Accept ──> room left, for all and for this address? ──> server
//	                       └ no: closed, counted, logged now and then
//
// All listeners of a limiter share its room, and each address may take a part of it. A trusted proxy or
// caller, such as a load balancer, stands for many clients, so it may take all of the room. A tenth of the
// room is kept for trusted addresses, so that they can connect while there are many connections from others.
package connlimit

import (
	"cmp"
	"errors"
	"log/slog"
	"net"
	"net/netip"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tokenring/tokenring/transport/identity"
)

// Config says how many connections are allowed.
type Config struct {
	Of       string             // name of what is bounded, for logs and metrics, such as "http"
	Most     int                // connections or streams at once
	MostEach int                // of them, from one address that is not trusted; by default a tenth of Most
	Identity *identity.Resolver // says which addresses are trusted; nil trusts none
	Metrics  prometheus.Registerer
	Logger   *slog.Logger
}

// logPause is how long nothing more is logged after a line, so that a flood of connections does not fill the
// disk.
const logPause = 10 * time.Second

// Limiter counts the connections that are open. All its methods may be called at once.
type Limiter struct {
	config Config

	mu       sync.Mutex // guards what follows
	open     int
	from     map[netip.Prefix]int // connections that are not trusted, by identity.Network; no count is 0
	refused  int                  // connections refused so far
	unlogged int                  // connections refused since the last line in the log
	logged   time.Time            // when the last line was logged
}

// New returns a limiter without connections.
func New(c Config) *Limiter {
	if c.Identity == nil {
		c.Identity = identity.New(identity.Config{})
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	c.MostEach = cmp.Or(c.MostEach, max(1, c.Most/10))
	limiter := &Limiter{config: c, from: map[netip.Prefix]int{}}
	if c.Metrics != nil {
		labels := prometheus.Labels{"of": c.Of}
		c.Metrics.MustRegister(
			prometheus.NewGaugeFunc(prometheus.GaugeOpts{
				Name: "tokenring_connections", Help: "What is open at once, by what it is (http, grpc, resp, operators, metrics: connections; streams: of checks over gRPC).", ConstLabels: labels,
			}, func() float64 { return limiter.count(&limiter.open) }),
			prometheus.NewCounterFunc(prometheus.CounterOpts{
				Name: "tokenring_connections_refused_total", Help: "What was refused since there was too much of it at once, by what it is.", ConstLabels: labels,
			}, func() float64 { return limiter.count(&limiter.refused) }),
		)
	}
	return limiter
}

func (c *Limiter) count(n *int) float64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return float64(*n)
}

// Listen returns a listener that counts its connections, and closes those for which there is no room.
func (c *Limiter) Listen(l net.Listener) net.Listener { return &listener{l, c} }

type listener struct {
	net.Listener
	limiter *Limiter
}

func (l *listener) Accept() (net.Conn, error) {
	for {
		nc, err := l.Listener.Accept()
		if err != nil {
			return nil, err
		}
		if leave, ok := l.limiter.Enter(identity.Peer(nc.RemoteAddr())); ok {
			return &conn{Conn: nc, leave: sync.OnceFunc(leave)}, nil
		}
		_ = nc.Close() // nothing has used it yet
	}
}

// Enter counts a connection from a TCP peer, until leave is called, which must happen only once. It returns
// false if there is no room.
func (c *Limiter) Enter(peer netip.Addr) (leave func(), ok bool) {
	trusted, from, most := c.config.Identity.Trusts(peer), identity.Network(peer), c.config.Most
	if !trusted {
		most -= most / 10
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case c.open >= most:
		c.refuse(peer, "all", most)
		return nil, false
	case trusted:
		c.open++
		return func() { c.leave(trustedPeers) }, true
	case c.from[from] >= c.config.MostEach:
		c.refuse(peer, "one address that is no trusted proxy or caller", c.config.MostEach)
		return nil, false
	}
	c.open++
	c.from[from]++
	return func() { c.leave(from) }, true
}

// trustedPeers takes the place of the address for connections of trusted peers, which are not counted by
// address.
var trustedPeers netip.Prefix

func (c *Limiter) leave(from netip.Prefix) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.open--
	if from == trustedPeers {
		return
	}
	if c.from[from]--; c.from[from] == 0 {
		delete(c.from, from)
	}
}

// refuse counts a connection that was refused, and logs it unless there was a line a short time ago. The
// caller holds the lock.
func (c *Limiter) refuse(peer netip.Addr, whose string, most int) {
	c.refused++
	c.unlogged++
	if time.Since(c.logged) < logPause {
		return
	}
	c.config.Logger.Warn("too many at once: further ones are refused until some have ended. If these are clients of yours, raise --max-conns, or name their load balancer in --trusted-proxies",
		"what", c.config.Of, "peer", peer, "of", whose, "most", most, "refused", c.unlogged)
	c.unlogged, c.logged = 0, time.Now()
}

type conn struct {
	net.Conn
	leave func()
}

func (c *conn) Close() error {
	err := c.Conn.Close()
	c.leave()
	return err
}

// CloseWrite ends sending, while receiving goes on.
func (c *conn) CloseWrite() error {
	if half, ok := c.Conn.(interface{ CloseWrite() error }); ok {
		return half.CloseWrite()
	}
	return errors.ErrUnsupported
}
