// Package xds gets rate limits from an xDS server, such as the one of Envoy Gateway.
//
// The client opens one stream. Each response has the complete set of rules. The client accepts it, or refuses it with a
// reason and keeps the rules that it has.
//
// Stability: this package is a building block of Tokenring. Its exported names keep working, but most programs should start with
// [github.com/tokenring/tokenring/transport/client] to call a cluster, or [github.com/tokenring/tokenring/transport/embedded] to run a node.
package xds

import (
	"cmp"
	"context"
	"crypto/tls"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net"
	"sync"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/tokenring/tokenring/transport/envoy/rules"
)

// Defaults of a Config.
const (
	DefaultMaxBytes   = 32 << 20
	DefaultMinBackoff = 10 * time.Second
	DefaultMaxBackoff = time.Minute
)

// Config says where the rules come from and where they go.
type Config struct {
	Addr string // host:port of the server
	// TLS is used for the connection, which is plain if it is nil. To renew certificates, set GetClientCertificate.
	TLS *tls.Config

	NodeID   string            // the xDS node id, by which the server selects the rules
	Metadata map[string]string // the xDS node metadata, sent along with NodeID; may be nil
	Headers  map[string]string // are sent with the call; may be nil

	// Apply puts the complete set of rules into force, which may be empty. If it returns an error, the server is told
	// that the rules are refused, and the old ones must still be in force. There is one call at a time.
	Apply func([]*rules.Domain) error

	MaxBytes int // of one response; 0 is DefaultMaxBytes
	// MinBackoff is about how long the client waits after it has lost the connection. The time doubles with each
	// failure up to MaxBackoff. Each wait is up to a half longer or shorter, so that nodes do not connect at once.
	MinBackoff, MaxBackoff time.Duration // 0 is the default

	Logger *slog.Logger // nil is slog.Default()

	// dial replaces the network in tests.
	dial func(ctx context.Context, addr string) (net.Conn, error)
}

// A Client gets rules from one server.
type Client struct {
	config Config
	node   *corev3.Node
	log    *slog.Logger

	once   sync.Once       // consumed by Start, or by Close if that comes first
	ctx    context.Context // ends with Close
	cancel context.CancelFunc
	done   chan struct{} // is closed when nothing runs any more

	// Only the goroutine of run uses what follows.
	version string // of the rules in force; "" if there are none
	refused string // the reason that was logged for the last response; "" if it was accepted
	link    linkLog
}

// New returns a client. It connects after Start.
func New(c Config) *Client {
	c.MaxBytes = cmp.Or(c.MaxBytes, DefaultMaxBytes)
	c.MinBackoff = cmp.Or(c.MinBackoff, DefaultMinBackoff)
	c.MaxBackoff = max(c.MinBackoff, cmp.Or(c.MaxBackoff, DefaultMaxBackoff))
	if c.dial == nil {
		c.dial = dial
	}
	log := cmp.Or(c.Logger, slog.Default()).With("server", c.Addr)
	client := &Client{config: c, node: &corev3.Node{Id: c.NodeID}, log: log, link: linkLog{log: log}, done: make(chan struct{})}
	if len(c.Metadata) > 0 {
		client.node.Metadata = &structpb.Struct{Fields: make(map[string]*structpb.Value, len(c.Metadata))}
		for k, v := range c.Metadata {
			client.node.Metadata.Fields[k] = structpb.NewStringValue(v)
		}
	}
	client.ctx, client.cancel = context.WithCancel(context.Background())
	return client
}

// Start connects in the background, and again whenever the connection is lost, until Close.
func (c *Client) Start() { c.once.Do(func() { go c.run() }) }

// Close ends the connection and waits until Apply is not running any more. The rules stay in force. Close may be
// called twice.
func (c *Client) Close(ctx context.Context) error {
	c.cancel()
	c.once.Do(func() { close(c.done) })
	select {
	case <-c.done:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("close xDS client: %w", ctx.Err())
	}
}

func (c *Client) run() {
	defer close(c.done)
	backoff := c.config.MinBackoff
	for {
		answered, err := c.connect(c.ctx)
		if c.ctx.Err() != nil {
			return
		}
		if answered {
			backoff = c.config.MinBackoff
		}
		next := backoff/2 + rand.N(backoff)
		c.link.lost(err, next)
		if !pause(c.ctx, next) {
			return
		}
		backoff = min(2*backoff, c.config.MaxBackoff)
	}
}

// pause sleeps for d. It returns false if ctx ends first.
func pause(ctx context.Context, d time.Duration) bool {
	select {
	case <-ctx.Done():
		return false
	case <-time.After(d):
		return true
	}
}
