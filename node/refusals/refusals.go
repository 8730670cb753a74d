// Package refusals counts, for operators, what this node has refused at the ports between nodes: messages,
// connections and members. It logs only the first refusal of each kind from each address, since a program
// that sends nonsense sends much of it.
//
// Stability: this package is a building block of Tokenring. Its exported names keep working, but most programs should start with
// [github.com/tokenring/tokenring/transport/client] to call a cluster, or [github.com/tokenring/tokenring/transport/embedded] to run a node.
package refusals

import (
	"log/slog"
	"net"
	"sync"

	"github.com/prometheus/client_golang/prometheus"
)

// A Kind is the reason why a message, a connection or a node was refused.
type Kind string

// The reasons for a refusal, which are also the values of the metric's label "kind".
const (
	Truncated Kind = "truncated" // the message was cut short
	Oversized Kind = "oversized"
	Malformed Kind = "malformed" // the message cannot be decoded, or has content that no node would send
	Silent    Kind = "silent"    // the sender connected, but sent nothing before the timeout
	Stranger  Kind = "stranger"  // the sender has no certificate of this cluster, or does not use TLS
	Gossip    Kind = "gossip"    // anything that memberlist, the gossip library, has rejected
	Member    Kind = "member"    // a node of another cluster or version
)

var kinds = []Kind{Truncated, Oversized, Malformed, Silent, Stranger, Gossip, Member}

// mostKnown is how many pairs of sender address and Kind are remembered in order to log each only once. It bounds
// memory, since source addresses can be forged. Refusals for further pairs are counted, but not logged.
const mostKnown = 1000

// Log counts and logs refusals. A nil Log does nothing. All methods may be called concurrently.
type Log struct {
	total  *prometheus.CounterVec
	logger *slog.Logger

	mu    sync.Mutex // guards known
	known map[pair]bool
}

type pair struct {
	host string
	kind Kind
}

// New returns a Log and registers its metric.
func New(r prometheus.Registerer, l *slog.Logger) *Log {
	total := prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "tokenring_peer_refused_total",
		Help: "Messages and connections rejected on the gossip and peer ports, by kind.",
	}, []string{"kind"})
	r.MustRegister(total)
	for _, k := range kinds {
		total.WithLabelValues(string(k))
	}
	return &Log{total: total, logger: l, known: map[pair]bool{}}
}

// Add records a refusal. from is the sender's address, with or without a port.
func (l *Log) Add(from string, k Kind, err error) {
	if l == nil {
		return
	}
	l.total.WithLabelValues(string(k)).Inc()
	if host, _, err := net.SplitHostPort(from); err == nil {
		from = host // drop the port, or each connection of one sender would be logged as new
	}
	if !l.isNew(pair{from, k}) {
		return
	}
	advice := "If the sender is one of your nodes, this is expected while you turn encryption on or off, until all nodes have restarted. " +
		"At other times, compare the encryption settings of both nodes, and check the port in the sender's --join. " +
		"Block any other sender with a firewall"
	if k == Member {
		advice = "The sender is a node that cannot join this cluster, and the error says why"
	}
	l.logger.Warn("rejected traffic on the gossip or peer port. Callers are not affected. "+advice+". Repeats are not logged",
		"from", from, "kind", string(k), "error", err)
}

func (l *Log) isNew(p pair) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.known[p] || len(l.known) == mostKnown {
		return false
	}
	l.known[p] = true
	return true
}
