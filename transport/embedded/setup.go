package embedded

import (
	"context"
	"crypto/x509"
	"net"
	"net/netip"
	"slices"
	"time"

	"github.com/tokenring/tokenring/input"
	"github.com/tokenring/tokenring/node/report"
	"github.com/tokenring/tokenring/redisstore"
	"github.com/tokenring/tokenring/transport/internal/checkup"
	"github.com/tokenring/tokenring/transport/internal/survey"
	"github.com/tokenring/tokenring/transport/secure"
)

const (
	setupTimeout      = 3 * time.Second // for the response of another node
	redisProbeTimeout = 2 * time.Second // a part of that
)

// Setups asks all members how they are set up.
func (r reports) Setups(ctx context.Context) survey.Result[checkup.Setup] {
	return r.activity.setups.Ask(ctx, struct{}{})
}

// setup returns how this node is set up. It calls Redis, since a node without checks would not notice that it is down.
func (n *Node) setup() checkup.Setup {
	n.recorder.Record() // the doctor asks for the report next, which could otherwise be seconds old
	c := &n.config
	s := checkup.Setup{
		OpenToStrangers: c.isOpenToStrangers(),
		AcceptPlain:     c.AcceptPlain,
		ClientTLS:       c.ClientCerts != nil,
		PlainPorts:      c.plainPorts(),
		AnyProxy:        slices.ContainsFunc(c.TrustedProxies, hasEverybody),
		Data:            c.Data != nil,
		Seeds:           len(slices.Compact(slices.Sorted(slices.Values(c.Join)))),
	}
	if c.Tokens != nil {
		s.Tokens = c.Tokens.Digest()
	}
	if c.ClientCerts != nil {
		own, _ := c.ClientCerts.ForClients().GetCertificate(nil) // cannot fail
		s.NamelessCert = len(own.Leaf.DNSNames)+len(own.Leaf.IPAddresses) == 0
		s.NonServerCert = !isForServers(own.Leaf)
	}
	if n.redis == nil {
		return s
	}
	ctx, cancel := context.WithTimeout(context.Background(), redisProbeTimeout)
	defer cancel()
	servers, err := n.redis.Memories(ctx)
	if err != nil {
		s.RedisError = input.Cut(err.Error(), 300)
	}
	s.RedisEvicts = slices.ContainsFunc(servers, redisstore.Memory.Drops)
	return s
}

func isForServers(cert *x509.Certificate) bool {
	uses := cert.ExtKeyUsage
	return len(uses) == 0 || slices.Contains(uses, x509.ExtKeyUsageServerAuth) || slices.Contains(uses, x509.ExtKeyUsageAny)
}

// isOpenToStrangers reports whether any host that reaches this node can join its cluster.
func (c *Config) isOpenToStrangers() bool {
	return c.Keyring == nil && (input.Exposed(c.Gossip) || input.Exposed(tcpAddr(c.Ports.Peer)))
}

func hasEverybody(p netip.Prefix) bool { return p.Bits() == 0 }

// plainPorts returns the flags of the client ports that other hosts reach without TLS.
func (c *Config) plainPorts() (flags []string) {
	add := func(flag string, port net.Listener) {
		if input.Exposed(tcpAddr(port)) {
			flags = append(flags, flag)
		}
	}
	if c.ClientCerts == nil {
		add("--grpc", c.Ports.GRPC)
	}
	if c.ClientCerts == nil || c.PlainHTTP {
		add("--http", c.Ports.HTTP)
		add("--resp", c.Ports.RESP)
		add("--admin", c.Ports.Admin)
	}
	return flags
}

// certificates returns when the certificates in use expire.
func (c *Config) certificates() (all []report.Certificate) {
	add := func(flag string, e secure.Expiry) {
		if !e.At.IsZero() {
			all = append(all, report.Certificate{Flag: flag, Expires: e.At, Ending: e.Ending, Expired: time.Now().After(e.At)})
		}
	}
	if c.PeerCerts != nil {
		own, ca := c.PeerCerts.Expiries()
		add("peer-cert", own)
		add("peer-ca", ca)
	}
	if c.ClientCerts != nil {
		own, ca := c.ClientCerts.Expiries()
		add("tls-cert", own)
		add("tls-client-ca", ca)
	}
	return all
}
