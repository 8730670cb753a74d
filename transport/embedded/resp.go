package embedded

import (
	"net"
	"net/netip"

	"github.com/tokenring/tokenring/node/members"
	"github.com/tokenring/tokenring/transport/resp"
)

// respNodes returns the other active members that answer Redis clients.
func respNodes(view []members.Member) (all []resp.Node) {
	for _, m := range view {
		listen, err := netip.ParseAddrPort(m.RESP)
		if err != nil || m.Self || m.State != members.Active {
			continue
		}
		host, _, err := net.SplitHostPort(m.Peer)
		if err != nil || listen.Addr().IsLoopback() && !net.ParseIP(host).IsLoopback() {
			continue // the port is for another machine alone
		}
		if !listen.Addr().IsUnspecified() {
			host = listen.Addr().String()
		}
		all = append(all, resp.Node{ID: m.ID, Host: host, Port: int(listen.Port())})
	}
	return all
}

// addrOf returns the address of a listener, or "" if it is nil.
func addrOf(l net.Listener) string {
	if l == nil {
		return ""
	}
	return l.Addr().String()
}
