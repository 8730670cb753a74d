package admin

import (
	"bufio"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tokenring/tokenring/transport/internal/handshake"
	"github.com/tokenring/tokenring/transport/secure"
	"github.com/tokenring/tokenring/transport/sockets"
)

// Server serves one handler on one listener.
type Server struct {
	tls     *tls.Config // with nil, all requests come in plain text
	http    *http.Server
	unused  *sync.Map // has each net.Conn on which no request has arrived
	running sync.WaitGroup

	draining atomic.Bool
}

// NewServer returns a server that does not run yet. If it has settings for TLS, it accepts plain text from
// this machine alone.
func NewServer(h http.Handler, settings *tls.Config, l *slog.Logger) *Server {
	s := &Server{tls: settings, unused: new(sync.Map), http: &http.Server{
		ConnContext:       func(ctx context.Context, c net.Conn) context.Context { return context.WithValue(ctx, connKey{}, c) },
		ReadHeaderTimeout: 5 * time.Second,
		IdleTimeout:       2 * time.Minute,
		ErrorLog:          slog.NewLogLogger(l.Handler(), slog.LevelWarn),
	}}
	s.http.Handler = s.closeWhenDraining(checkTransport(h))
	s.http.ConnState = func(c net.Conn, state http.ConnState) {
		if state == http.StateNew {
			s.unused.Store(c, nil)
		} else {
			s.unused.Delete(c)
		}
	}
	return s
}

// bodyTimeout is how long the body of a request may take to arrive. A read timeout of the whole server would
// also end requests for profiles, which last longer.
const bodyTimeout = 10 * time.Second

// receive refuses requests that should have come over TLS, and sets the timeout of bodies. Bodies that no
// handler reads need it too, since net/http reads them to their end.
func checkTransport(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.ContentLength != 0 {
			// This fails only in tests, which have no connection.
			_ = http.NewResponseController(w).SetReadDeadline(time.Now().Add(bodyTimeout))
		}
		if lacksTLS(r) {
			respond(w, http.StatusBadRequest, errorBody("tls_required", "this port speaks TLS with other machines: expected https"))
			return
		}
		next.ServeHTTP(w, r)
	})
}

// Start serves requests in the background, until Close. The server closes the listener.
func (s *Server) Start(l net.Listener) {
	if s.tls != nil {
		l = listener{l, s.tls}
	}
	s.running.Go(func() {
		// Serve returns after Close. If the listener fails before, operators notice it, since the port does
		// not answer.
		_ = s.http.Serve(l)
	})
}

// Close waits for open requests until ctx ends, and then closes their connections. It may be called twice.
func (s *Server) Close(ctx context.Context) error {
	defer time.AfterFunc(sockets.SilentGrace, s.closeUnused).Stop()
	err := s.http.Shutdown(ctx)
	if err != nil {
		err = errors.Join(fmt.Errorf("wait for open requests: %w", err), s.http.Close())
	}
	s.running.Wait()
	return err
}

// closeUnused closes the connections without a request. During a shutdown, net/http would not serve one any more.
func (s *Server) closeUnused() {
	for c := range s.unused.Range {
		_ = c.(net.Conn).Close() // it was not used
	}
}

// Drain makes responses end their connections from now on, so that callers behind a load balancer move to other nodes before Close.
func (s *Server) Drain() { s.draining.Store(true) }

// closeWhenDraining carries out Drain. SetKeepAlivesEnabled would also close idle connections, on which a request may be on its way.
func (s *Server) closeWhenDraining(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if s.draining.Load() {
			w.Header().Set("Connection", "close")
		}
		next.ServeHTTP(w, r)
	})
}

// A listener accepts connections that speak TLS or plain HTTP, and tells them apart by their first byte. It
// hides TLS from net/http, which would log each failed handshake: any client could fill the disk.
type listener struct {
	net.Listener
	settings *tls.Config
}

func (l listener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	plain := &bufferedConn{secure.Patient(c), bufio.NewReader(c)}
	return &conn{bufferedConn: plain, tls: tls.Server(plain, l.settings), stream: plain}, nil
}

// A buffered connection allows to look at the next bytes without reading them.
type bufferedConn struct {
	net.Conn
	in *bufio.Reader
}

func (b *bufferedConn) Read(into []byte) (int, error) { return b.in.Read(into) }

// NetConn returns the wrapped connection.
func (b *bufferedConn) NetConn() net.Conn { return b.Conn }

// A conn speaks TLS or plain HTTP, as the client does.
type conn struct {
	*bufferedConn
	tls      *tls.Conn // speaks TLS over buffered
	detected bool      // the client has sent its first byte
	stream   net.Conn  // buffered or tls; final once begun is set
}

// Read finds out at its first call whether the client speaks TLS. The handshake is part of that call, so it
// is bound by the timeout for the headers of a request.
func (c *conn) Read(into []byte) (int, error) {
	if c.detected {
		return c.stream.Read(into)
	}
	first, err := c.in.Peek(1)
	if err != nil {
		return 0, err
	}
	c.detected = true
	if handshake.Begins(first) {
		c.stream = c.tls
	}
	n, err := c.stream.Read(into)
	handshake.FirstRead(c.stream, err)
	return n, err
}

func (c *conn) Write(from []byte) (int, error) { return c.stream.Write(from) }

// Close also tells the client that TLS ends, if there was a handshake. The server may call it at any time.
func (c *conn) Close() error { return c.tls.Close() }

type connKey struct{}

// lacksTLS reports whether a request has come from another machine in plain text, although this port has a
// certificate.
func lacksTLS(r *http.Request) bool {
	c, ok := r.Context().Value(connKey{}).(*conn)
	return ok && c.stream != c.tls && !isLoopback(r)
}
