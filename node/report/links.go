package report

import (
	"fmt"
	"strings"
)

// The values of BrokenLink.Port.
const (
	PeerPort   = "peer"
	GossipPort = "gossip"
)

// A BrokenLink is a port of a living member to which a node cannot connect directly, or only too slowly.
type BrokenLink struct {
	From    string `json:"from"`
	To      string `json:"to"`
	Port    string `json:"port"`
	Addr    string `json:"addr"`
	Relayed bool   `json:"relayed"`
	// Via has the nodes that relay it. It is empty if the two nodes use other connections between themselves.
	Via []string `json:"via,omitempty"`
	// Slow says that connections open, but that checks or replication time out on them.
	Slow bool `json:"slow,omitempty"`
}

func (l BrokenLink) String() string {
	way := "no member can relay it"
	switch {
	case len(l.Via) > 0:
		way = "relayed through " + strings.Join(l.Via, ", ")
	case l.Relayed:
		way = "relayed over another connection between the two"
	}
	fault := "broken"
	if l.Slow {
		fault = "slow"
	}
	target := l.To
	if l.Addr != "" {
		target += " at " + l.Addr
	}
	return fmt.Sprintf("the link from %s to the %s port of %s is %s: %s", l.From, l.Port, target, fault, way)
}

// A SlowMember keeps responding late to some nodes, and no relay does better.
type SlowMember struct {
	ID      string   `json:"id"`
	SlowFor []string `json:"slow_for"` // ids of those nodes
}
