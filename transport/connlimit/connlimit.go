// Package connlimit bounds how many connections, and how many streams on them, may be open at once, so that
// no client can use up the file descriptors and the memory that others need.
//
//	listener ── Accept ──> room left, for all and for this address? ──> server
//	                       └ no: closed, counted, logged now and then
//
// All listeners of a limiter share one total, of which each address may use a fraction. A trusted proxy or caller, such
// as a load balancer, serves many clients, so it may use the whole total. A tenth of the total is reserved for trusted
// addresses, so that they can connect during a flood from others.
//
// A server can lift the per-address cap for further callers: by their address (Exempt), or once they have presented a credential (Vouch).
//
// Stability: this package is a building block of Tokenring. Its exported names keep working, but most programs should start with
// [github.com/tokenring/tokenring/transport/client] to call a cluster, or [github.com/tokenring/tokenring/transport/embedded] to run a node.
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
	Most     int                // maximum number of open connections or streams
	MostEach int                // maximum per untrusted address; by default a tenth of Most
	Identity *identity.Resolver // says which addresses are trusted; nil trusts none
	Metrics  prometheus.Registerer
	Logger   *slog.Logger
}

// logPause is the minimum time between two log lines, so that a flood of connections does not fill the disk.
const logPause = 10 * time.Second

// Limiter counts the connections that are open. It is safe for concurrent use.
type Limiter struct {
	config Config
	exempt func(peer netip.Addr) bool // may be nil
	// capped has the *seat of each connection that counts towards the per-address cap. The key is the pointer that its
	// RemoteAddr returns, which no other connection has.
	capped sync.Map

	mu       sync.Mutex // guards what follows
	open     int
	from     map[netip.Prefix]int // open untrusted connections, by identity.Network; entries are deleted at 0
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
				Name: "tokenring_connections", Help: "Open connections by port (http, grpc, resp, proxy, operators, metrics), open gRPC check streams (streams), and running requests of each port of the proxy (requests ADDRESS).", ConstLabels: labels,
			}, func() float64 { return limiter.count(&limiter.open) }),
			prometheus.NewCounterFunc(prometheus.CounterOpts{
				Name: "tokenring_connections_refused_total", Help: "Connections and streams refused because too many were open, by port.", ConstLabels: labels,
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
		if admitted := l.limiter.admit(nc); admitted != nil {
			return admitted, nil
		}
		_ = nc.Close() // nothing has used it yet
	}
}

// admit counts a connection until it is closed. It returns nil if there is no room.
func (c *Limiter) admit(nc net.Conn) *conn {
	remote := nc.RemoteAddr()
	s := c.enter(identity.Peer(remote))
	if s == nil {
		return nil
	}
	listed := s.capped && isPointer(remote)
	if listed {
		c.capped.Store(remote, s)
	}
	return &conn{Conn: nc, remote: remote, leave: sync.OnceFunc(func() {
		if listed {
			c.capped.Delete(remote)
		}
		c.leave(s)
	})}
}

// isPointer reports whether addr is of a known pointer type, and so can be a key of the map Limiter.capped. Other
// implementations of net.Addr may not be comparable, and would panic there.
func isPointer(addr net.Addr) bool {
	switch addr.(type) {
	case *net.TCPAddr, *net.UnixAddr:
		return true
	}
	return false
}

// Exempt lets further addresses count as trusted. The peer of a Unix socket has the zero address. Unlike the other
// methods, it must be called before the limiter is used.
func (c *Limiter) Exempt(trusted func(peer netip.Addr) bool) { c.exempt = trusted }

// Vouch exempts a connection from the per-address cap, since its caller has presented a credential. It still counts
// towards the total. remote must be the value that RemoteAddr returns, not a copy. Vouch takes no lock if the
// connection is already exempt, so it can be called for every request.
func (c *Limiter) Vouch(remote net.Addr) {
	if !isPointer(remote) {
		return
	}
	if s, ok := c.capped.LoadAndDelete(remote); ok {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.uncap(s.(*seat))
	}
}

// Enter counts a connection from a TCP peer, until leave is called, which must happen only once. It returns
// false if there is no room.
func (c *Limiter) Enter(peer netip.Addr) (leave func(), ok bool) {
	s := c.enter(peer)
	if s == nil {
		return nil, false
	}
	return func() { c.leave(s) }, true
}

// A seat records how one open connection is counted.
type seat struct {
	from   netip.Prefix
	capped bool // set if the connection counts towards the per-address cap, in Limiter.from
}

// enter counts a connection, or returns nil if that would exceed the total or the per-address cap.
func (c *Limiter) enter(peer netip.Addr) *seat {
	trusted := c.config.Identity.Trusts(peer) || c.exempt != nil && c.exempt(peer)
	from := identity.Network(peer)
	most := c.config.Most
	if !trusted {
		most -= most / 10
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case c.open >= most:
		c.refuse(peer, "all", most)
		return nil
	case trusted:
	case c.from[from] >= c.config.MostEach:
		c.refuse(peer, "one address that is not a trusted proxy or caller", c.config.MostEach)
		return nil
	default:
		c.from[from]++
	}
	c.open++
	return &seat{from: from, capped: !trusted}
}

func (c *Limiter) leave(s *seat) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.open--
	c.uncap(s)
}

// uncap stops counting a connection towards the per-address cap. The caller holds the lock.
func (c *Limiter) uncap(s *seat) {
	if !s.capped {
		return
	}
	s.capped = false
	c.from[s.from]--
	if c.from[s.from] == 0 {
		delete(c.from, s.from)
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
	c.config.Logger.Warn("too many connections or streams are open, so new ones are refused. If these are your clients, raise --max-conns, "+
		"or add their load balancer to --trusted-proxies, or your Envoys to --envoy-callers",
		"what", c.config.Of, "peer", peer, "of", whose, "most", most, "refused", c.unlogged)
	c.unlogged, c.logged = 0, time.Now()
}

type conn struct {
	net.Conn
	remote net.Addr
	leave  func()
}

// RemoteAddr returns the same pointer each time, by which Vouch finds the connection.
func (c *conn) RemoteAddr() net.Addr { return c.remote }

// NetConn returns the wrapped connection.
func (c *conn) NetConn() net.Conn { return c.Conn }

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
