package admission

import (
	"context"
	"crypto/tls"
	"fmt"
	"math"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/peer"

	"github.com/tokenring/tokenring/node"
	"github.com/tokenring/tokenring/transport/identity"
	"github.com/tokenring/tokenring/transport/internal/checkup"
	"github.com/tokenring/tokenring/transport/internal/refused"
	"github.com/tokenring/tokenring/transport/request"
)

// nearby are the networks that may call Envoy's rate limit service by default: loopback, private and link-local ones.
// Istio's sidecar connects from 127.0.0.6, or from ::6.
var nearby = prefixes("127.0.0.0/8", "::1/128", "::6/128", "10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16", "100.64.0.0/10",
	"169.254.0.0/16", "fc00::/7", "fe80::/10")

func prefixes(list ...string) (all []netip.Prefix) {
	for _, p := range list {
		all = append(all, netip.MustParsePrefix(p))
	}
	return all
}

// EnvoyCallers says which callers Envoy's service accepts, besides those with a token or a client certificate.
type EnvoyCallers struct {
	Networks []netip.Prefix // nil for the default networks: loopback, private ones, and Own
	Own      []netip.Prefix // also accepted if Networks is nil
	// Certified verifies the client certificate of a gRPC call. If it is set, nothing else admits such a call.
	Certified func(tls.ConnectionState) error

	defaults []netip.Prefix
	once     sync.Once // sets defaults
}

// networks returns the networks from which callers are accepted: the configured ones, or else the defaults.
func (c *EnvoyCallers) networks() identity.Networks {
	if c.Networks != nil {
		return identity.Networks{Prefixes: c.Networks, Explicit: true}
	}
	c.once.Do(func() { c.defaults = slices.Concat(nearby, c.Own) })
	return identity.Networks{Prefixes: c.defaults}
}

// ownAddresses has the addresses of this machine, as Envoy writes them.
var ownAddresses = sync.OnceValue(func() map[string]bool {
	own := map[string]bool{}
	addrs, _ := net.InterfaceAddrs() // without them, an Envoy needs --envoy-callers, and the refusal says so
	for _, addr := range addrs {
		host, _, _ := strings.Cut(addr.String(), "/")
		own[host] = true
	}
	return own
})

// withoutOwnAddress removes the X-Forwarded-For with which an Envoy on this machine names itself. Loopback is a trusted proxy by
// default, so on a machine with a public address that Envoy would pass for a stranger behind a proxy.
func withoutOwnAddress(e identity.Evidence) identity.Evidence {
	if e.Peer.IsLoopback() && len(e.ForwardedFor) == 1 && ownAddresses()[e.ForwardedFor[0]] {
		e.ForwardedFor = nil
	}
	return e
}

// ExpectsEnvoy reports whether a gRPC connection is known to be that of an Envoy before its first call: the operator
// has listed its address, or its calls need no credential. The peer of a Unix socket has the zero address.
func (g *Gate) ExpectsEnvoy(callers *EnvoyCallers, peer netip.Addr) bool {
	anonymous, from := g.config.Identity.Anonymous(), callers.networks()
	if !peer.IsValid() {
		return anonymous
	}
	return from.Contains(peer) && (from.Explicit || anonymous && callers.Certified == nil)
}

// AdmitEnvoy identifies the sender of a request to Envoy's rate limit service. Such requests choose their own keys, which
// only trusted callers may do, so any other sender gets an error.
func (g *Gate) AdmitEnvoy(callers *EnvoyCallers, e identity.Evidence) (identity.Client, error) {
	client, err := g.config.Identity.AdmitFrom(withoutOwnAddress(e), callers.networks())
	switch {
	case err != nil:
		err = fmt.Errorf("%w, a client certificate, or an address in --envoy-callers", err)
	case client.Trusted:
		return client, nil
	case client.Doubt != nil:
		err = &request.Error{Code: request.PermissionDenied, Message: "the caller cannot be identified: " + client.Doubt.Error()}
	case client.Bearer:
		err = fmt.Errorf("%w, or an address in --envoy-callers", &identity.RightError{Wanted: identity.MayKey})
	default:
		err = &request.Error{Code: request.PermissionDenied, Message: fmt.Sprintf("%v is not in --envoy-callers", client.Addr)}
	}
	return identity.Client{}, err
}

// TrustsEnvoy reports whether AdmitEnvoy would succeed. It logs and counts nothing.
func (g *Gate) TrustsEnvoy(callers *EnvoyCallers, e identity.Evidence) bool {
	client, err := g.quiet.AdmitFrom(withoutOwnAddress(e), callers.networks())
	return err == nil && client.Trusted
}

// AdmitEnvoyCall is AdmitEnvoy for a gRPC call. It also records refused callers, for the log and tokenring doctor.
func (g *Gate) AdmitEnvoyCall(ctx context.Context, callers *EnvoyCallers) (identity.Client, error) {
	p, connected := peer.FromContext(ctx)
	switch {
	case !connected:
		return InProcess, nil
	case p.Addr.Network() == "unix" && g.config.Identity.Anonymous():
		return identity.Client{Trusted: true}, nil // the permissions of the socket file decide who can connect
	case callers.Certified != nil:
		info, _ := p.AuthInfo.(credentials.TLSInfo)
		if err := callers.Certified(info.State); err != nil {
			g.config.Refusals.Add(refused.Call{From: identity.Peer(p.Addr), API: "Envoy", Reason: checkup.NoCertificate, Err: err})
			return identity.Client{}, &request.Error{Code: request.Unauthenticated, Message: err.Error()}
		}
		return identity.Client{Addr: identity.Peer(p.Addr), Trusted: true}, nil
	}
	e := g.EvidenceOf(ctx)
	client, err := g.AdmitEnvoy(callers, e)
	if err != nil {
		g.RefusedEnvoy(callers, e, err)
	}
	return client, err
}

// A TimedLimiter decides checks within the time that a caller has, as node.Node does.
type TimedLimiter interface {
	CheckWithin(ctx context.Context, budget time.Duration, checks []node.Check, answers []node.Answer)
}

// ForEnvoy returns a limiter that responds before the deadline of a call, since Envoy fails open after it. Other
// front ends do not use it: an untrusted client could force the failure policy with a short deadline.
func ForEnvoy(l TimedLimiter) request.Limiter { return beforeDeadline{l} }

type beforeDeadline struct{ limiter TimedLimiter }

// Check waits for the owners of the keys for half of the time until the deadline. The rest is for the round trip between
// the caller and this node, which is slowest just when the timeout is used up: during a failover.
func (l beforeDeadline) Check(ctx context.Context, waited time.Duration, checks []node.Check, answers []node.Answer) {
	budget := time.Duration(math.MaxInt64)
	if end, ok := ctx.Deadline(); ok {
		budget = time.Until(end) / 2
	}
	l.limiter.CheckWithin(ctx, node.BudgetAfter(waited, budget), checks, answers)
}
