package embedded

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"net"

	"github.com/pires/go-proxyproto"

	"github.com/tokenring/tokenring/transport/identity"
)

// forClients returns a listener for clients. With Config.ProxyProtocol, trusted proxies may begin a
// connection with the PROXY protocol, which names their client. They need not, for example when they check
// whether the node is ready. The node does not read the protocol from other peers, or without this setting.
// The requests of such a peer fail, and the log says which flag is missing.
func (c *Config) forClients(l net.Listener, who *identity.Resolver, log *slog.Logger) net.Listener {
	if l == nil {
		return nil
	}
	advise := adviseOnce(log)
	l = &sniffingListener{l, func(peer net.Addr) {
		from := identity.Peer(peer)
		switch {
		case !c.ProxyProtocol:
			advise(fmt.Sprintf("%s speaks the PROXY protocol, so its requests cannot be read: if it is your load balancer, "+
				"start all nodes with --proxy-protocol and with its address in --trusted-proxies", from))
		case !who.IsProxy(from):
			advise(fmt.Sprintf("%s speaks the PROXY protocol and is no trusted proxy, so its requests cannot be read: "+
				"if it is your load balancer, add its address to --trusted-proxies", from))
		}
	}}
	if !c.ProxyProtocol {
		return l
	}
	return &proxyproto.Listener{Listener: l, ConnPolicy: func(o proxyproto.ConnPolicyOptions) (proxyproto.Policy, error) {
		if who.IsProxy(identity.Peer(o.Upstream)) {
			return proxyproto.USE, nil
		}
		return proxyproto.SKIP, nil
	}}
}

// A sniffingListener looks at the first bytes of each connection, and reports peers that begin with the PROXY
// protocol.
type sniffingListener struct {
	net.Listener
	report func(peer net.Addr)
}

func (l *sniffingListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return &sniffingConn{Conn: c, report: l.report}, nil
}

type sniffingConn struct {
	net.Conn
	report func(peer net.Addr) // nil after the first bytes; only one goroutine reads at a time
}

func (c *sniffingConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if c.report != nil && n > 0 {
		if bytes.HasPrefix(b[:n], []byte("PROXY ")) || bytes.HasPrefix(b[:n], proxyproto.SIGV2) {
			c.report(c.RemoteAddr())
		}
		c.report = nil
	}
	return n, err
}

// NetConn returns the wrapped connection.
func (c *sniffingConn) NetConn() net.Conn { return c.Conn }

// CloseWrite closes the sending side of the connection alone.
func (c *sniffingConn) CloseWrite() error {
	if half, ok := c.Conn.(interface{ CloseWrite() error }); ok {
		return half.CloseWrite()
	}
	return errors.ErrUnsupported
}
