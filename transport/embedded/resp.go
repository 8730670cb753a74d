package embedded

import (
	"net"
	"net/netip"
	"strconv"

	"github.com/tokenring/tokenring/node/members"
	"github.com/tokenring/tokenring/ring"
	"github.com/tokenring/tokenring/transport/resp"
)

// respNodes returns the other active members that answer Redis clients.
func respNodes(view []members.Member) (all []resp.Node) {
	for _, m := range view {
		listen, err := netip.ParseAddrPort(m.RESP)
		if err != nil || m.Self || m.State != members.Active {
			continue
		}
		if host, port, err := net.SplitHostPort(m.RESPAdvertise); err == nil {
			number, _ := strconv.Atoi(port) // that node has checked its setting
			all = append(all, resp.Node{ID: m.ID, Host: host, Port: number})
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

// owners returns the id of each partition's owner, or "" if it has none.
func (n *Node) owners() []string {
	ids := map[uint64]string{}
	for _, m := range n.members.View() {
		ids[m.Boot] = m.ID
	}
	owners := make([]string, ring.Partitions)
	for partition := range owners {
		owners[partition] = ids[n.keeper.Route(partition).To]
	}
	return owners
}

// addrOf returns the address of a listener, or "" if it is nil.
func addrOf(l net.Listener) string {
	if l == nil {
		return ""
	}
	return l.Addr().String()
}
