// Package proxy is the front end of `tokenring proxy`: a reverse proxy that checks each request before it reaches the application.
//
//	visitor ─> room? ─> check ─> httputil.ReverseProxy ─> application
//	           503      429      408, 502, 504            its response, with the rate limit headers
//
// The rules of the check are those of /v1/authorize: see packages admission and gateway. To follow a request, start at
// port.ServeHTTP in visit.go.
package proxy

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"log"
	"log/slog"
	"net"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tokenring/tokenring/node"
	"github.com/tokenring/tokenring/transport/connlimit"
	"github.com/tokenring/tokenring/transport/identity"
	"github.com/tokenring/tokenring/transport/internal/admission"
	"github.com/tokenring/tokenring/transport/internal/drain"
	"github.com/tokenring/tokenring/transport/internal/gateway"
	"github.com/tokenring/tokenring/transport/sockets"
)

const (
	// DefaultTimeout is the default of Site.Timeout.
	DefaultTimeout = time.Minute
	// headerTimeout is how long a visitor may take to send the headers of a request.
	headerTimeout = 10 * time.Second
	// maxHeader bounds the request line and the headers, in bytes. Gateways accept 32 KiB or less, and add their own.
	maxHeader = 64 << 10
	// streamGrace is how long Close lets WebSockets and event streams go on. Many never end, and with the default --drain
	// the process must exit within the 30 s that service managers allow.
	streamGrace = 15 * time.Second
)

// A Site is a port on which a node is the reverse proxy of an application.
type Site struct {
	// Listener accepts the connections of visitors, or of the gateway in front. It is required. Turn Multipath TCP
	// off for it, or a shutdown may reset connections that have just been opened.
	Listener net.Listener
	// To is the application: http://host:port, https://host:port or unix:/path. It is required.
	To *url.URL
	// Limits names the limits of each request, as one check. The default is the limit named "default".
	Limits []string
	// Counts reports whether a response with a status counts. The others are refunded. By default, all count.
	Counts func(status int) bool
	// CORSOrigins lists the origins whose pages may read a denial, such as https://shop.example. With "*", any page may,
	// unless it has sent cookies.
	CORSOrigins []string
	// Timeout is how long the proxy waits for the application's response headers, for an upload or a download that has
	// stalled, and at shutdown for running requests. The default is one minute.
	Timeout time.Duration
}

// Config says how a Server is built. All fields are required, except those that admission.Config calls optional.
type Config struct {
	Sites []Site
	admission.Config
	// Wrap adds to a site's listener what all client ports of a node have, such as a bound on connections.
	Wrap func(net.Listener) net.Listener
	// Reserves reports whether a limit has max_wait. Requests then wait for their tokens instead of being denied.
	Reserves func(limit string) bool
	// Refund undoes an allowed check: see node.Node.Refund.
	Refund func(ctx context.Context, checks []node.Check, answers []node.Answer)
	// FailClosed refuses the requests of a limit that is not defined. Otherwise only their other limits apply.
	FailClosed bool
	// MaxRequests bounds the running requests. Each site gets an equal share, so that a hanging application leaves the others theirs.
	MaxRequests int
	MaxSleepers int
	IdleTimeout time.Duration // between two requests of a visitor's connection
	Metrics     prometheus.Registerer
}

// A Server serves all sites of a node.
type Server struct {
	config   Config
	quiet    *identity.Resolver // Config.Identity, which logs and counts nothing
	decider  gateway.Decider
	ports    []*port
	failures *prometheus.CounterVec
	drain    drain.Drain

	limitProblems gateway.Complaints

	streams    context.Context // ends when WebSockets and event streams have to end
	endStreams context.CancelFunc
	closing    atomic.Bool
	running    atomic.Int64 // requests; http.Server does not count those that have become WebSockets
	serving    sync.WaitGroup
}

// A port is a site with its server.
type port struct {
	Site
	*Server
	wrapped     net.Listener // Site.Listener, as the server uses it
	http        http.Server
	application application
	requests    *connlimit.Limiter
	name        string // in the header CDN-Loop
	problems    gateway.Complaints
}

// New returns a server. Start makes it listen.
func New(c Config) *Server {
	c.IsGateway = true
	s := &Server{config: c, quiet: c.Identity.Quiet(), limitProblems: gateway.Complaints{Log: c.Logger}}
	s.streams, s.endStreams = context.WithCancel(context.Background())
	s.decider = gateway.Decider{
		Gate:     admission.New(c.Config),
		Sleepers: gateway.NewSleepers(min(c.MaxSleepers, max(1, c.MaxRequests/2)), c.Metrics),
		Reserves: c.Reserves,
		DidNotWait: func(reason string, about ...any) {
			s.limitProblems.Warn("a limit of the proxy has max_wait, but its request did not wait"+reason, about...)
		},
	}
	s.failures = prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "tokenring_proxy_failures_total",
		Help: "Requests to which tokenring proxy has responded with an error of its own, by status. Denials are not included.",
	}, []string{"status"})
	for _, f := range failures {
		s.failures.WithLabelValues(strconv.Itoa(f.status)) // start at 0, since PromQL's increase() misses the first value of a series
	}
	c.Metrics.MustRegister(s.failures)
	for _, site := range c.Sites {
		s.ports = append(s.ports, s.newPort(site, max(1, c.MaxRequests/len(c.Sites))))
	}
	return s
}

func (s *Server) newPort(site Site, maxRequests int) *port {
	site.Timeout = cmp.Or(site.Timeout, DefaultTimeout)
	if len(site.Limits) == 0 {
		site.Limits = []string{node.DefaultLimit}
	}
	from := site.Listener.Addr().String()
	p := &port{Site: site, Server: s, application: newApplication(site.To, site.Timeout, maxRequests), name: "tokenring-" + rand.Text()[:8]}
	p.wrapped = visitorListener{s.config.Wrap(site.Listener), site.Timeout}
	p.problems.Log = s.config.Logger.With("from", from, "to", site.To.String())
	p.requests = connlimit.New(connlimit.Config{
		Of: "requests " + from, Most: maxRequests, Identity: s.config.Identity, Metrics: s.config.Metrics, Logger: s.config.Logger,
	})
	p.http = http.Server{
		Handler:           p,
		Protocols:         new(http.Protocols),
		ReadHeaderTimeout: headerTimeout,
		IdleTimeout:       s.config.IdleTimeout,
		MaxHeaderBytes:    maxHeader,
		ConnContext:       withVisitorConn,
		ConnState:         noteState,
		ErrorLog:          log.New(libraryLog{&p.problems}, "", 0),
	}
	p.http.Protocols.SetHTTP1(true)
	p.http.Protocols.SetUnencryptedHTTP2(true)
	return p
}

// libraryLog passes on the messages of net/http, which visitors can cause at any rate.
type libraryLog struct{ to *gateway.Complaints }

func (l libraryLog) Write(line []byte) (int, error) {
	l.to.Warn("a request through the proxy has failed", "error", strings.TrimSpace(string(line)))
	return len(line), nil
}

// Start serves all sites in the background until Close, which also closes their listeners.
func (s *Server) Start() {
	for _, p := range s.ports {
		p.problems.Log.Info("proxying", slog.String("limits", strings.Join(p.Limits, ",")))
		s.serving.Go(func() {
			if err := p.http.Serve(p.wrapped); !s.closing.Load() {
				p.problems.Log.Error("the proxy accepts no more connections", "error", err)
			}
		})
	}
}

// Drain makes responses end their connections from now on, while the server keeps accepting new ones.
func (s *Server) Drain() { s.drain.Begin() }

// Close accepts no more connections, and waits for the running requests of each site for its timeout, or until ctx ends.
// It returns an error if it had to cut some off. Their slots and refunds are settled when it returns.
func (s *Server) Close(ctx context.Context) error {
	s.closing.Store(true)
	defer time.AfterFunc(streamGrace, s.endStreams).Stop()
	defer context.AfterFunc(ctx, s.endStreams)()
	errs := make([]error, len(s.ports))
	var closing sync.WaitGroup
	for i, p := range s.ports {
		closing.Go(func() { errs[i] = p.close(ctx) })
	}
	closing.Wait()
	for s.running.Load() > 0 { // WebSockets, and requests that were cut off
		time.Sleep(10 * time.Millisecond)
	}
	s.endStreams()
	for _, p := range s.ports {
		p.application.close()
	}
	return errors.Join(errs...)
}

func (p *port) close(ctx context.Context) error {
	// Shutdown drops a request whose first bytes arrive after it has begun. So let those in flight arrive.
	drain.StopHandshakes(p.Listener)
	time.Sleep(sockets.SilentGrace)
	_ = p.wrapped.Close() // fails only if it is closed
	p.serving.Wait()
	ctx, cancel := context.WithTimeout(ctx, p.Timeout)
	defer cancel()
	if err := p.http.Shutdown(ctx); err != nil {
		return errors.Join(err, p.http.Close())
	}
	return nil
}
