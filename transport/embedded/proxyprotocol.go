package embedded

import (
	"bytes"
	"fmt"
	"net"

	"github.com/pires/go-proxyproto"

	"github.com/tokenring/tokenring/transport/identity"
	"github.com/tokenring/tokenring/transport/internal/handshake"
)

// forClients returns a listener for clients. With Config.ProxyProtocol, trusted proxies may begin a
// connection with the PROXY protocol, which names their client. They need not, for example when they check
// whether the node is ready. The node does not read the protocol from other peers, or without this setting.
// The requests of such a peer fail, and the log says which flag is missing.
func (n *Node) forClients(l net.Listener, port handshake.Port, who *identity.Resolver) net.Listener {
	if l == nil {
		return nil
	}
	c, advise := &n.config, adviseOnce(n.log)
	onFirst := func(peer net.Addr, first []byte) {
		if !bytes.HasPrefix(first, []byte("PROXY ")) && !bytes.HasPrefix(first, proxyproto.SIGV2) {
			return
		}
		from := identity.Peer(peer)
		switch {
		case !c.ProxyProtocol:
			advise(fmt.Sprintf("%s speaks the PROXY protocol, so its requests cannot be read: if it is your load balancer, "+
				"start all nodes with --proxy-protocol and with its address in --trusted-proxies", from))
		case !who.IsProxy(from):
			advise(fmt.Sprintf("%s speaks the PROXY protocol and is no trusted proxy, so its requests cannot be read: "+
				"if it is your load balancer, add its address to --trusted-proxies", from))
		}
	}
	if !c.ProxyProtocol {
		port.OnFirst = onFirst
		return n.activity.handshakes.Listen(l, port)
	}
	proxied := &proxyproto.Listener{Listener: handshake.Sniff(l, onFirst), ConnPolicy: func(o proxyproto.ConnPolicyOptions) (proxyproto.Policy, error) {
		if who.IsProxy(identity.Peer(o.Upstream)) {
			return proxyproto.USE, nil
		}
		return proxyproto.SKIP, nil
	}}
	return n.activity.handshakes.Listen(proxied, port) // the handshake follows the PROXY header
}
