package adminapi

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"net"
	"os"
	"time"

	"github.com/tokenring/tokenring/cmd/tokenring/internal/daemon"
)

// lookupTimeout bounds each look at a port of this machine, before a command calls a node.
const lookupTimeout = 3 * time.Second

// Find returns a client for this port if no flag names its address. Without its own variable, a port for callers is that of the
// node whose admin port the other commands call.
func (p Port) Find(ctx context.Context) (*Client, error) {
	addr, err := p.ImpliedAddr()
	c := p.At(addr)
	if err != nil || p == Admin {
		return c, err
	}
	if remote := c.onSecuredAdminHost(ctx); remote != nil {
		return remote, nil
	}
	lacksCredentials := Token() == "" || os.Getenv(daemon.CAVariable) == ""
	if lacksCredentials && c.local() {
		c.useOwnNode(ctx)
	}
	return c, nil
}

// onSecuredAdminHost returns a client for the host in TOKENRING_ADMIN, or nil. That takes a workstation: it has the CA of the cluster,
// and no node of its own.
func (c *Client) onSecuredAdminHost(ctx context.Context) *Client {
	addr := c.onAdminHost()
	if addr == "" || os.Getenv(daemon.CAVariable) == "" || os.Getenv(c.port.Variable) != "" {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	if isNode(ctx, HTTP.Default) || ctx.Err() != nil { // a local node that hangs must not be passed over
		return nil
	}
	return c.port.At(addr)
}

// useOwnNode takes the address and the credentials from the admin port of this machine, if its node needs any.
func (c *Client) useOwnNode(ctx context.Context) {
	type endpoint struct {
		Addr        string
		Certificate []byte
	}
	type access struct {
		HTTP, GRPC endpoint
		Token      string
	}
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	a, found := askOwnAdmin(ctx, "/v1/access", func(a *access) bool { return a.Token != "" || a.GRPC.Certificate != nil })
	own := a.HTTP
	if c.port == GRPC {
		own = a.GRPC
	}
	host, port, err := net.SplitHostPort(own.Addr)
	addr := daemon.Dialable(host, port)
	namesOtherNode := os.Getenv(c.port.Variable) != "" && addr != c.Addr
	if found && err == nil && !namesOtherNode {
		c.Addr, c.ownToken, c.ownCertificate = addr, a.Token, own.Certificate
	}
}

// askOwnAdmin calls a route on the admin port of this host.
func askOwnAdmin[T any](ctx context.Context, path string, valid func(*T) bool) (result T, found bool) {
	addr, err := Admin.ImpliedAddr()
	c := &Client{Addr: addr, port: Admin, own: ownPlain}
	if err != nil || !c.local() {
		return result, false
	}
	result, _, err = call(ctx, c, request{path: path}, valid)
	return result, err == nil
}

// Token returns the access token that the client sends.
func (c *Client) Token() string { return cmp.Or(Token(), c.ownToken) }

// pinned returns TLS settings that accept only the given certificate, and do not verify host names.
func pinned(certificate []byte) *tls.Config {
	return &tls.Config{InsecureSkipVerify: true, VerifyConnection: func(s tls.ConnectionState) error {
		if !bytes.Equal(s.PeerCertificates[0].Raw, certificate) {
			return errors.New("the certificate is not that of the node on this host")
		}
		return nil
	}}
}
