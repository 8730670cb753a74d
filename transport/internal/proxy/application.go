package proxy

import (
	"context"
	"net"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"time"

	"github.com/tokenring/tokenring/transport/internal/nonblock"
)

const (
	dialTimeout = 5 * time.Second
	// idleTimeout is how long an unused connection to the application is kept. It is below the keep-alive time of common
	// servers, such as gunicorn's 2 s. Otherwise a request could be sent just when the application closes, and a POST is not repeated.
	idleTimeout = time.Second
	// grpcWindow is how many bytes of one gRPC response may wait for a slow visitor.
	grpcWindow = 256 << 10
)

// An application has the connections to Site.To.
type application struct {
	scheme, host string
	http1        *http.Transport
	grpc         *http.Transport // HTTP/2, which few applications speak unless they serve gRPC
}

func newApplication(to *url.URL, timeout time.Duration, maxRequests int) application {
	a := application{scheme: to.Scheme, host: to.Host}
	if to.Scheme == "unix" {
		a.scheme, a.host = "http", "localhost"
	}
	dialer := net.Dialer{Timeout: min(dialTimeout, timeout)}
	a.http1 = &http.Transport{
		DialContext: func(ctx context.Context, network, addr string) (net.Conn, error) {
			if to.Scheme == "unix" {
				network, addr = "unix", to.Path
			}
			c, err := dialer.DialContext(ctx, network, addr)
			if err != nil {
				return nil, err
			}
			return &timedConn{nonblock.Wrap(c), timeout}, nil
		},
		DisableCompression:    true, // the visitor's Accept-Encoding decides
		MaxConnsPerHost:       maxRequests,
		MaxIdleConnsPerHost:   maxRequests,
		IdleConnTimeout:       idleTimeout,
		TLSHandshakeTimeout:   dialer.Timeout,
		ExpectContinueTimeout: time.Second,
		ResponseHeaderTimeout: timeout,
	}
	a.grpc = a.http1.Clone()
	a.grpc.Protocols = new(http.Protocols)
	a.grpc.Protocols.SetHTTP2(true)
	a.grpc.Protocols.SetUnencryptedHTTP2(true)
	a.grpc.HTTP2 = &http.HTTP2Config{MaxReceiveBufferPerStream: grpcWindow}
	a.grpc.ResponseHeaderTimeout = 0 // a stream sends its headers with its first message, and calls have deadlines of their own
	return a
}

func (a application) transportFor(r *http.Request) *http.Transport {
	if isGRPC(r) {
		return a.grpc
	}
	return a.http1
}

func (a application) close() {
	a.http1.CloseIdleConnections()
	a.grpc.CloseIdleConnections()
}

func isGRPC(r *http.Request) bool {
	mediaType := r.Header.Get("Content-Type")
	return r.ProtoMajor == 2 && strings.HasPrefix(mediaType, "application/grpc") && !strings.HasPrefix(mediaType, "application/grpc-web")
}

const bufferSize = 32 << 10

// bufferPool is an httputil.BufferPool.
type bufferPool struct{ pool sync.Pool }

var buffers = &bufferPool{sync.Pool{New: func() any { return new([bufferSize]byte) }}}

func (p *bufferPool) Get() []byte  { return p.pool.Get().(*[bufferSize]byte)[:] }
func (p *bufferPool) Put(b []byte) { p.pool.Put((*[bufferSize]byte)(b)) }
