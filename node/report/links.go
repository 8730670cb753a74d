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

// A BrokenLink says that the node From cannot connect directly to a port of the live member To, or that the connection is slow.
type BrokenLink struct {
	From    string `json:"from"`
	To      string `json:"to"`
	Port    string `json:"port"`
	Addr    string `json:"addr"`
	Relayed bool   `json:"relayed"`
	// Via has the nodes that relay the link's traffic. It is empty if none can, or if From and To use another direct connection.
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

// A SlowMember is a member that keeps responding late to some nodes, even if they route their requests through other members.
type SlowMember struct {
	ID      string   `json:"id"`
	SlowFor []string `json:"slow_for"` // ids of the nodes to which the member responds late
}
