package harness

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/tokenring/tokenring/test/internal/netns"
	"github.com/tokenring/tokenring/test/support/testneed"
)

// A host is a network namespace for one node. A bridge connects the hosts of a cluster, and the nodes talk to
// each other over it. Clients enter the host of a node and ask the node over loopback there, so they reach it
// whatever links are cut.
type host struct {
	netns.Namespace
	addr string // on the bridge
}

// hostOf finds the host of a node's HTTP, gRPC or admin address.
var hostOf sync.Map // host:port to *host

// NeedHosts skips a test on a machine that cannot make hosts, and says why. With CI=true the test fails
// instead.
func NeedHosts(tb testing.TB) {
	tb.Helper()
	testneed.Namespaces(tb)
	testneed.Program(tb, "nft")
}

// addHost puts the n-th host, from 1, on the bridge of a network.
func addHost(tb testing.TB, network netns.Namespace, n int) *host {
	tb.Helper()
	addr := fmt.Sprintf("10.77.0.%d", n)
	h := &host{network.AddHost(tb, addr), addr}
	h.Run(tb, "nft", "add table inet cut")
	h.Run(tb, "nft", "add chain inet cut in { type filter hook input priority 0; }")
	return h
}

// moveTo puts a node on a host.
func (n *Node) moveTo(h *host) {
	n.host = h
	for _, addr := range []*string{&n.Gossip, &n.Peer} {
		*addr = h.addr + strings.TrimPrefix(*addr, "127.0.0.1")
	}
	for _, addr := range []string{n.HTTP, n.GRPC, n.Admin} {
		hostOf.Store(addr, h)
	}
}

// AddInterface gives the host of a node one more interface, which leads nowhere. With a default route the
// host takes it for the way to other networks.
func (n *Node) AddInterface(name, prefix string, defaultRoute bool) {
	n.tb.Helper()
	n.host.Run(n.tb, "ip", "link", "add", name, "type", "veth", "peer", "name", name+"end")
	n.host.Run(n.tb, "ip", "link", "set", name+"end", "up")
	n.host.Run(n.tb, "ip", "addr", "add", prefix, "dev", name)
	n.host.Run(n.tb, "ip", "link", "set", name, "up")
	if defaultRoute {
		n.host.Run(n.tb, "ip", "route", "add", "default", "dev", name)
	}
}

// SetAddress gives the host of a node its address, or takes that away.
func (n *Node) SetAddress(present bool) {
	n.tb.Helper()
	verb := "del"
	if present {
		verb = "add"
	}
	n.host.Run(n.tb, "ip", "addr", verb, n.host.addr+"/24", "dev", "eth0")
}

// BlockUDP drops all UDP packets between hosts, until Heal.
func (c *Cluster) BlockUDP() {
	c.tb.Helper()
	c.rule(c.Nodes(), c.Nodes(), "meta l4proto udp drop")
}

// Dial connects to a node, for clients over gRPC.
func Dial(ctx context.Context, addr string) (net.Conn, error) { return dial(ctx, "tcp", addr) }

// dial connects from within the host that an address belongs to, if there is one.
func dial(ctx context.Context, network, addr string) (net.Conn, error) {
	if h, ok := hostOf.Load(addr); ok {
		return h.(*host).Dial(ctx, network, addr)
	}
	return netns.Own.Dial(ctx, network, addr)
}

// Lose drops this percentage of the packets from some hosts to others, until Heal.
func (c *Cluster) Lose(percent int, from, to []*Node) {
	c.tb.Helper()
	if percent == 100 { // nft refuses a comparison that is always true
		c.rule(from, to, "drop")
		return
	}
	c.rule(from, to, fmt.Sprintf("numgen random mod 100 < %d drop", percent))
}

// LoseLarge drops the packets above a size in bytes from some hosts to others, until Heal, as a path with a wrong MTU does.
func (c *Cluster) LoseLarge(size int, from, to []*Node) {
	c.tb.Helper()
	c.rule(from, to, fmt.Sprintf("meta length > %d drop", size))
}

// rule adds firewall rules for packets from some hosts to others.
func (c *Cluster) rule(from, to []*Node, rules ...string) {
	c.tb.Helper()
	for _, receiver := range to {
		var text strings.Builder
		for _, sender := range from {
			for _, rule := range rules {
				fmt.Fprintf(&text, "add rule inet cut in ip saddr %s %s\n", sender.host.addr, rule)
			}
		}
		receiver.host.Run(c.tb, "nft", text.String())
	}
}

// Split drops all packets between some hosts and all others, until Heal. Several calls split the cluster into
// each of these sides and the rest.
func (c *Cluster) Split(side ...*Node) {
	c.tb.Helper()
	c.between(side, "drop")
}

// Reject is Split by firewalls that reject connections. To each side it looks as if the processes of the
// other side had ended.
func (c *Cluster) Reject(side ...*Node) {
	c.tb.Helper()
	c.between(side, "meta l4proto tcp reject with tcp reset", "drop")
}

func (c *Cluster) between(side []*Node, rules ...string) {
	c.tb.Helper()
	rest := slices.DeleteFunc(c.Nodes(), func(n *Node) bool { return slices.Contains(side, n) })
	c.rule(side, rest, rules...)
	c.rule(rest, side, rules...)
}

// Heal ends all faults of the network at once.
func (c *Cluster) Heal() {
	c.tb.Helper()
	for _, n := range c.Nodes() {
		n.host.Run(c.tb, "nft", "flush chain inet cut in")
	}
	c.hurry()
}
