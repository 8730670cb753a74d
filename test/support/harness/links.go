package harness

import (
	"encoding/json"
	"net"
	"net/http"
	"slices"
)

// Ports is a set of the ports between nodes.
type Ports int

// The ports.
const (
	PeerPort Ports = 1 << iota
	GossipPort
	BothPorts = PeerPort | GossipPort
)

// A Link is the way from a node to some ports of another.
type Link struct {
	From, To *Node
	Ports    Ports
}

// Between returns the links between two groups of nodes, in both directions.
func Between(some, others []*Node) (links []Link) {
	for _, a := range some {
		for _, b := range others {
			links = append(links, Link{a, b, BothPorts}, Link{b, a, BothPorts})
		}
	}
	return links
}

// Into returns the links from all other nodes to some ports of one.
func (c *Cluster) Into(n *Node, ports Ports) (links []Link) {
	for _, other := range c.Nodes() {
		if other != n {
			links = append(links, Link{other, n, ports})
		}
	}
	return links
}

// Break drops the packets of links until Heal, or with reject answers those of TCP with a reset. Connections in the other
// direction are not affected.
func (c *Cluster) Break(reject bool, links ...Link) {
	c.tb.Helper()
	verdict, rules := " drop\n", map[*Node]string{} // by receiver
	if reject {
		verdict = " reject with tcp reset\n"
	}
	for _, l := range links {
		rule := "add rule inet cut in ip saddr " + l.From.host.addr
		if _, port, _ := net.SplitHostPort(l.To.Peer); l.Ports&PeerPort != 0 {
			rules[l.To] += rule + " tcp dport " + port + verdict
		}
		if _, port, _ := net.SplitHostPort(l.To.Gossip); l.Ports&GossipPort != 0 {
			rules[l.To] += rule + " tcp dport " + port + verdict + rule + " udp dport " + port + " drop\n"
		}
	}
	for n, text := range rules {
		n.host.Run(c.tb, "nft", text)
	}
}

// BrokenLinks returns the relayed links that the node reports of itself, sorted, as in "node-2 peer".
func (n *Node) BrokenLinks() (links []string) {
	n.tb.Helper()
	var list struct {
		Links []struct {
			To, Port string
			Relayed  bool
		} `json:"broken_links"`
	}
	if err := json.Unmarshal([]byte(n.Operate(http.MethodGet, "/v1/members", "")), &list); err != nil {
		n.tb.Fatal(err)
	}
	for _, l := range list.Links {
		if l.Relayed {
			links = append(links, l.To+" "+l.Port)
		}
	}
	slices.Sort(links)
	return links
}
