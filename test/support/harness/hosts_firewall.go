package harness

import (
	"fmt"
	"strings"
)

// A Firewall drops packets on the bridge between the hosts. Each change takes effect on all links at one instant, so a
// test can measure how long nodes need to react. The rules of Split reach one host after another.
type Firewall struct{ c *Cluster }

// A Route is the way of packets from some hosts to others.
type Route struct{ From, To []*Node }

// Firewall returns the firewall of a cluster with hosts. Cluster.Heal does not affect it.
func (c *Cluster) Firewall() Firewall {
	c.tb.Helper()
	f := Firewall{c}
	f.nft("add table bridge cut; add chain bridge cut across { type filter hook forward priority 0; }")
	return f
}

// Drop drops all packets on the routes.
func (f Firewall) Drop(routes ...Route) {
	f.c.tb.Helper()
	f.insert("drop", routes...)
}

// HealLink lets packets pass between two hosts again.
func (f Firewall) HealLink(a, b *Node) {
	f.c.tb.Helper()
	f.insert("accept", Route{[]*Node{a}, []*Node{b}}, Route{[]*Node{b}, []*Node{a}})
}

// Heal lets all packets pass again.
func (f Firewall) Heal() {
	f.c.tb.Helper()
	f.nft("flush chain bridge cut across")
}

func (f Firewall) insert(verdict string, routes ...Route) {
	f.c.tb.Helper()
	var rules strings.Builder
	for _, r := range routes {
		for _, from := range r.From {
			for _, to := range r.To {
				fmt.Fprintf(&rules, "insert rule bridge cut across ip saddr %s ip daddr %s %s\n", from.host.addr, to.host.addr, verdict)
			}
		}
	}
	f.nft(rules.String())
}

func (f Firewall) nft(command string) {
	f.c.tb.Helper()
	f.c.bridge.Run(f.c.tb, "nft", command)
}
