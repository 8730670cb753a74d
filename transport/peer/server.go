package peer

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"google.golang.org/grpc"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/node/members"
	"github.com/tokenring/tokenring/node/refusals"
	"github.com/tokenring/tokenring/node/report"
	peerv1 "github.com/tokenring/tokenring/proto/peer/v1"
	"github.com/tokenring/tokenring/transport/connlimit"
	"github.com/tokenring/tokenring/transport/frame"
	"github.com/tokenring/tokenring/transport/identity"
	"github.com/tokenring/tokenring/transport/internal/nonblock"
	"github.com/tokenring/tokenring/transport/internal/plainhttp"
	"github.com/tokenring/tokenring/transport/internal/relay"
)

// A Decider decides checks for other nodes: outs[i] is the outcome of takes[i]. Take gives bucket.ErrFrozen for a check whose
// partition is briefly frozen, as during a handover. Later waits for such partitions, and then decides.
type Decider interface {
	Take(ctx context.Context, takes []bucket.Take, outs []bucket.Outcome)
	Later(ctx context.Context, takes []bucket.Take, outs []bucket.Outcome)
}

// ServerConfig configures the server on a node's peer port.
type ServerConfig struct {
	ID      string
	Boot    uint64
	Decider Decider
	Hearer  Hearer      // reads the replication streams; nil refuses them
	TLS     *tls.Config // the same as in PoolConfig
	// AcceptPlain also serves nodes that have no certificate, in plain TCP.
	AcceptPlain bool
	Refused     *refusals.Log         // counts and logs invalid messages; may be nil
	Origin      func() members.Origin // how this node found its cluster, for nodes that are looking for theirs; may be nil
	Reached     func()                // called when another node has connected; may be nil
	// Report returns this node's activity report or, if limit is set, only that limit's most denied keys. With nil, requests
	// are refused.
	Report func(limit string) report.Report
	Usage  UsageReader // nil refuses requests for usage
	// Turn acquires the lock for editing the limit or override that scope names, and returns this node's encoded edits of it. If
	// Turn is nil, such requests are refused.
	Turn func(ctx context.Context, scope limits.ID) (edits []byte, end func(), err error)
	// Query responds to a request that another node has passed to Pool.Query. With nil, requests are refused.
	Query func(request []byte) ([]byte, error)
}

// A Server serves other nodes on the peer port.
type Server struct {
	config       ServerConfig
	running      sync.WaitGroup
	stop         chan struct{}
	pendingConns *connlimit.Limiter // connections whose hello has not arrived yet
	connSlots    chan struct{}      // semaphore for the connections whose hello has arrived
	grpcConns    chan *grpcConn     // accepted connections over HTTP/2, for the gRPC library
	grpcServer   *grpc.Server       // nil until Start
	mesh         *relay.Mesh        // nil without EnableRelay
	reached      atomic.Bool        // another node has connected

	mu     sync.Mutex             // guards what follows
	open   map[io.Closer]struct{} // the listener and all connections
	closed bool
}

// NewServer returns a server that does not listen yet.
func NewServer(c ServerConfig) *Server {
	return &Server{
		config: c, stop: make(chan struct{}), connSlots: make(chan struct{}, maxConns),
		grpcConns: make(chan *grpcConn), open: map[io.Closer]struct{}{},
		pendingConns: connlimit.New(connlimit.Config{Most: maxPendingConns, MostEach: maxPendingPerAddr}),
	}
}

// maxConns limits the open connections whose hello has arrived. A cluster of a thousand nodes needs three quarters of them. A
// further connection waits up to helloTimeout for a free slot.
const maxConns = 4096

// Every connection is accepted at once, and is pending until its hello arrives. It has helloTimeout for that, or only
// shortHelloTimeout if more connections are pending than real nodes would open. So a client with thousands of idle connections
// cannot lock out a node, even one with the same address. No connection is closed at once, because the peer would conclude that
// this node has exited: see Probe.
const (
	maxPendingConns   = 2048 // pending connections that get the full helloTimeout
	maxPendingPerAddr = 512  // the same, per client address
	helloTimeout      = 2 * time.Second
	shortHelloTimeout = 200 * time.Millisecond
)

// Start accepts connections on a listener until Close, which closes the listener too.
func (s *Server) Start(l net.Listener) {
	s.grpcServer = s.newGRPCServer()
	s.running.Go(func() { _ = s.grpcServer.Serve(grpcListener{s.grpcConns, s.stop}) }) // until Close
	s.serve(l, func() {
		for {
			conn, err := l.Accept()
			if err == nil {
				s.serve(conn, func() { s.serveConn(conn) })
			} else if !s.mayRecover(err) {
				return
			}
		}
	})
}

// acquireConnSlot waits for one of the maxConns slots. It returns false after helloTimeout, or if the server is closed.
func (s *Server) acquireConnSlot() bool {
	select {
	case s.connSlots <- struct{}{}:
		return true
	case <-time.After(helloTimeout):
	case <-s.stop:
	}
	return false
}

// mayRecover waits a moment after an error of a listener, such as too many open files. It returns false if
// the listener is closed.
func (s *Server) mayRecover(err error) bool {
	if errors.Is(err, net.ErrClosed) {
		return false
	}
	select {
	case <-s.stop:
		return false
	case <-time.After(50 * time.Millisecond):
		return true
	}
}

// serve runs f in a goroutine. The connection or listener that f uses is closed when f returns, or earlier by
// Close, which makes f return.
func (s *Server) serve(open io.Closer, f func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		_ = open.Close() // nothing has used it yet
		return
	}
	s.open[open] = struct{}{}
	s.running.Go(func() {
		f()
		_ = open.Close() // nothing is left to send
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.open, open)
	})
}

// Close closes the peer port and all connections. It may be called twice.
func (s *Server) Close(context.Context) error {
	s.mu.Lock()
	if !s.closed {
		s.closed = true
		close(s.stop)
	}
	for open := range s.open {
		_ = open.Close() // its goroutine then gets an error and ends
	}
	s.mu.Unlock()
	s.running.Wait()
	if s.grpcServer != nil {
		s.grpcServer.Stop()
	}
	return nil
}

// serveConn serves a connection, in frames or over HTTP/2, until it ends. It returns no error, since messages
// that were refused are already counted and logged.
func (s *Server) serveConn(conn net.Conn) {
	timeout := shortHelloTimeout
	greeted, ok := s.pendingConns.Enter(identity.Peer(conn.RemoteAddr()))
	if ok {
		timeout = helloTimeout
		greeted = sync.OnceFunc(greeted)
		defer greeted()
	} else {
		greeted = func() {}
	}
	first, opened := s.detectProtocol(conn, timeout)
	switch {
	case opened == nil:
	case first == http2Preface:
		s.serveGRPC(opened, timeout, greeted)
	default:
		s.serveFrames(opened, greeted)
	}
}

// detectProtocol does the TLS handshake if one is needed, and peeks at the first bytes, which distinguish HTTP/2 from frames.
// The returned connection still yields those bytes. It is nil if the handshake fails.
func (s *Server) detectProtocol(conn net.Conn, timeout time.Duration) (first string, opened net.Conn) {
	if tcp, ok := conn.(*net.TCPConn); ok {
		_ = tcp.SetKeepAliveConfig(keepAlive) // if this fails, gossip notices a dead node, but later
	}
	setAckTimeout(conn)
	if conn.SetDeadline(time.Now().Add(timeout)) != nil {
		return "", nil
	}
	opened = nonblock.Wrap(conn)
	plain := s.config.TLS == nil
	if !plain && s.config.AcceptPlain {
		first, opened = frame.First(opened, len(http2Preface))
		plain = !strings.HasPrefix(first, tlsFirstByte)
	}
	if !plain {
		secured := tls.Server(opened, overHTTP2(s.config.TLS))
		if err := secured.Handshake(); err != nil {
			s.refuse(conn, err)
			plainhttp.RefuseOnPeerPort(conn, err)
			return "", nil
		}
		opened = secured
	}
	return frame.First(opened, len(http2Preface))
}

// serveFrames exchanges hellos on a framed connection, and serves the purpose that the client names. It stops after the hellos
// if the client expects another incarnation.
func (s *Server) serveFrames(conn net.Conn, greeted func()) {
	var hello peerv1.Hello
	c := newFramedConn(conn, s.config.Refused)
	c.Limit(maxHello)
	if c.receive(&hello) != nil {
		return
	}
	greeted()
	if hello.Boot != s.config.Boot {
		s.reached.Store(true)
		if s.config.Reached != nil {
			s.config.Reached()
		}
	}
	if !s.acquireConnSlot() {
		return
	}
	defer func() { <-s.connSlots }()
	response := &peerv1.Hello{Id: s.config.ID, Boot: s.config.Boot, Relay: hello.Relay && s.mesh != nil}
	if hello.Purpose == peerv1.Purpose_MEET && s.config.Origin != nil {
		response.Origin = originToWire(s.config.Origin())
	}
	if c.Send(response) != nil ||
		hello.ToBoot != s.config.Boot || conn.SetReadDeadline(time.Time{}) != nil {
		return
	}
	c.Limit(frame.MaxBytes)
	switch {
	case response.Relay:
		s.serveRelay(hello.Boot, conn, c.remote)
	case hello.Purpose == forChecks:
		_ = s.serveChecks(context.Background(), c)
	case hello.Purpose == forReplication && s.config.Hearer != nil:
		_ = s.config.Hearer.Hear(hello.Boot, incoming{c})
	case hello.Purpose == peerv1.Purpose_INQUIRE && s.config.Report != nil:
		s.serveInquiry(conn, c)
	case hello.Purpose == peerv1.Purpose_USAGE && s.config.Usage != nil:
		s.serveUsage(conn, c)
	case hello.Purpose == peerv1.Purpose_TURN && s.config.Turn != nil:
		s.grantTurn(conn, c)
	case hello.Purpose == peerv1.Purpose_QUERY && s.config.Query != nil:
		s.serveQuery(conn, c)
	default:
		_ = c.countMalformed(fmt.Errorf("read hello: purpose %d is not served", hello.Purpose))
	}
}

// refuse counts and logs a connection whose TLS handshake has failed. If the other end has closed it, nothing
// is counted: it may only have checked whether the port is open.
func (s *Server) refuse(conn net.Conn, err error) {
	switch {
	case errors.Is(err, io.EOF), errors.Is(err, net.ErrClosed), errors.Is(err, syscall.ECONNRESET):
	case errors.Is(err, os.ErrDeadlineExceeded):
		s.config.Refused.Add(conn.RemoteAddr().String(), refusals.Silent, err)
	default:
		s.config.Refused.Add(conn.RemoteAddr().String(), refusals.Stranger, err)
	}
}
