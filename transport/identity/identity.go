// Package identity finds out which client has sent a request, also behind proxies, and what the client may
// ask for. The nodes of Tokenring, a rate limiter, use it for their clients. A service that limits its own
// requests with package client needs it if the requests come through proxies:
//
//	proxies, err := identity.ParsePrefixes("10.0.0.0/8")
//	...
//	who := identity.New(identity.Config{TrustedProxies: proxies})
//	limit := c.Middleware(client.HTTPConfig{Identity: who})
//
// # The address of a client
//
// The client is the other end of the TCP connection, unless that is a trusted proxy. Then the address is read
// from X-Forwarded-For, or from another header that [Config] names. Each proxy appends the address from which
// it was asked to this header:
//
//	X-Forwarded-For: 192.0.2.1, 203.0.113.9, 10.0.0.7
//	                 │          │            └ a trusted proxy, so the address to its left counts
//	                 │          └ no trusted proxy, so this is the client
//	                 └ may have been written by the client, and is ignored
//
// So a client cannot choose its own address. If the address cannot be read, the request counts as the proxy's
// own, but gets none of the trust that the proxy has.
//
// # Trust
//
// The nodes limit most clients by their own address. A trusted caller may do more: it may choose the key that
// is limited, such as a user's id, bring its own rate and burst (an inline limit), and put tokens back into a
// bucket (a negative cost). [Config] and [Tokens] say which clients are trusted callers.
//
// Nodes trust processes on their own machine by default. A loopback address alone does not prove that a
// process is there: see [SameMachine].
//
// Stability: this package is a building block of Tokenring. Its exported names keep working, but most programs should start with
// [github.com/tokenring/tokenring/transport/client] to call a cluster, or [github.com/tokenring/tokenring/transport/embedded] to run a node.
// Such a program needs only [Resolver] from this package, to find the address of a client behind proxies.
package identity

import (
	"cmp"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"

	"github.com/tokenring/tokenring/bucket"
)

// Config says which proxies and clients are trusted. The zero value trusts none.
type Config struct {
	// TrustedProxies are the networks of proxies that are believed when they name their client.
	TrustedProxies []netip.Prefix
	// Header is the header in which trusted proxies name the client. It is X-Forwarded-For if empty. It can
	// be Forwarded (RFC 7239), or any header that has a single address, such as CF-Connecting-IP.
	Header string
	// TrustedCallers are the networks of clients that may send keys, inline limits and negative costs. The
	// networks 127.0.0.0/8 and ::1/128 stand for processes on this machine: see [SameMachine].
	TrustedCallers []netip.Prefix
	// TrustClientID makes every client a trusted caller.
	TrustClientID bool
	// Tokens are the bearer tokens that clients may present. If nil, Authorization headers are ignored.
	Tokens *Tokens
	// Refused is called for each client that is refused because of its token, or because it has none. It may
	// be nil.
	Refused func(peer netip.Addr, err error)
	// Unidentified is called for each request of a trusted proxy that does not name its client properly. It
	// may be nil.
	Unidentified func(proxy netip.Addr, err error)
	// Advise is called with a hint for each request which shows that these settings are probably wrong. It
	// may be nil.
	Advise func(advice string)
}

// A Resolver finds out which client has sent a request. It is safe for concurrent use.
type Resolver struct {
	header       string
	proxies      []netip.Prefix
	callers      []netip.Prefix
	anywhere     []netip.Prefix // the trusted callers' networks except loopback, which is trusted only on this machine
	trustAll     bool
	tokens       *Tokens
	refused      func(netip.Addr, error)
	unidentified func(netip.Addr, error)
	advise       func(string)
	loopbackRuns *loopbackRuns
}

// New returns a resolver for c.
func New(c Config) *Resolver {
	if c.Refused == nil {
		c.Refused = func(netip.Addr, error) {}
	}
	if c.Unidentified == nil {
		c.Unidentified = func(netip.Addr, error) {}
	}
	if c.Advise == nil {
		c.Advise = func(string) {}
	}
	callers := normalizeAll(c.TrustedCallers)
	return &Resolver{
		header:       cmp.Or(c.Header, forwardedFor),
		proxies:      normalizeAll(c.TrustedProxies),
		callers:      callers,
		anywhere:     slices.DeleteFunc(slices.Clone(callers), func(p netip.Prefix) bool { return slices.Contains(loopback, p) }),
		trustAll:     c.TrustClientID,
		tokens:       c.Tokens,
		refused:      c.Refused,
		unidentified: c.Unidentified,
		advise:       c.Advise,
		loopbackRuns: new(loopbackRuns),
	}
}

// Quiet returns a resolver that gives the same results, but calls none of the functions in Config.
func (r *Resolver) Quiet() *Resolver {
	return New(Config{TrustedProxies: r.proxies, Header: r.header, TrustedCallers: r.callers, TrustClientID: r.trustAll, Tokens: r.tokens})
}

// Header returns the name of the header in which trusted proxies name the client.
func (r *Resolver) Header() string { return r.header }

// A Client is the sender of a request.
type Client struct {
	Addr    netip.Addr // never an IPv4-mapped IPv6 address, and without a zone
	Trusted bool       // it is a trusted caller: it may send keys, inline limits and negative costs
	Bearer  bool       // it has presented a valid token
	// Doubt is why the client is not trusted although its address is that of a trusted caller. It is nil in
	// all other cases.
	Doubt error
}

// Key returns the client's address as a key to limit it by. All addresses in the same /64 network of IPv6
// share a key, such as 2001:db8:1:2::/64, since one subscriber gets all of them.
func (c Client) Key() string {
	if !c.Addr.Is6() {
		return c.Addr.String()
	}
	return Network(c.Addr).String()
}

// Network returns the network that one subscriber gets: a single IPv4 address, or the /64 network of an IPv6
// address.
func Network(addr netip.Addr) netip.Prefix {
	addr = normalize(addr)
	return netip.PrefixFrom(addr, min(addr.BitLen(), 64)).Masked()
}

// Peer returns the IP address of one end of a TCP connection. It returns the zero value if addr belongs to no
// TCP connection.
func Peer(addr net.Addr) netip.Addr {
	if tcp, ok := addr.(*net.TCPAddr); ok {
		return tcp.AddrPort().Addr()
	}
	return netip.Addr{}
}

// Resolve returns the client that has sent a request. peer is the other end of the connection. forwardedFor
// has the values of the header that [Resolver.Header] names. If the request has this header more than once,
// the values count as one list.
func (r *Resolver) Resolve(peer netip.Addr, forwardedFor []string) Client {
	c, _ := r.resolve(Evidence{Peer: peer, ForwardedFor: forwardedFor})
	return c
}

// ResolveFor returns the client about which a gateway asks. If the gateway names a client without being a
// trusted proxy, all of its clients count as one, so Config.Advise is called.
func (r *Resolver) ResolveFor(e Evidence) Client {
	if len(e.ForwardedFor) > 0 && !r.IsProxy(e.Peer) {
		r.advise(fmt.Sprintf("%v forwards client addresses but is not a trusted proxy, so all its clients share one bucket: if it is your gateway, "+
			"add it to --trusted-proxies", normalize(e.Peer)))
	}
	c, _ := r.resolve(e)
	r.watchLoopback(e, c)
	return c
}

// resolve returns the client that has sent a request, and why its address is uncertain, or nil.
func (r *Resolver) resolve(e Evidence) (c Client, uncertain error) {
	peer := normalize(e.Peer)
	o := origin{addr: peer, known: true, here: SameMachine(e.Peer, e.Local)}
	switch proxied := contains(r.proxies, peer); {
	case proxied && len(e.ForwardedFor) > 0:
		o = r.walk(o, e.ForwardedFor)
	case proxied && e.Passed:
		o.known, o.doubt = false, doubt{r.header, missing}
	}
	c = Client{Addr: o.addr, Trusted: r.trustAll}
	caller := contains(r.callers, o.addr)
	if !o.known || o.doubt != nil && caller {
		r.unidentified(peer, o.doubt)
	}
	switch {
	case c.Trusted || !caller:
	case o.doubt != nil:
		c.Doubt = o.doubt
	case !o.here && !contains(r.anywhere, o.addr):
		c.Doubt = errElsewhere
	default:
		c.Trusted = true
	}
	return c, o.doubt
}

// Trusts reports whether a TCP peer has the address of a trusted proxy or of a trusted caller.
func (r *Resolver) Trusts(peer netip.Addr) bool {
	addr := normalize(peer)
	return contains(r.proxies, addr) || contains(r.callers, addr)
}

// IsProxy reports whether a TCP peer is a trusted proxy.
func (r *Resolver) IsProxy(peer netip.Addr) bool { return contains(r.proxies, normalize(peer)) }

// WantsTokens reports whether [Resolver.Admit] looks at Authorization headers.
func (r *Resolver) WantsTokens() bool { return r.tokens != nil }

// TokenName returns the name of the token in an Authorization header, or "" if there is no such token.
func (r *Resolver) TokenName(authorization string) string {
	if r.tokens == nil {
		return ""
	}
	return r.tokens.NameOf(authorization)
}

// Anonymous reports whether clients without a token may send checks.
func (r *Resolver) Anonymous() bool { return r.tokens == nil || r.tokens.Anonymous() }

// Evidence is what a request shows about its sender.
type Evidence struct {
	Peer          netip.Addr // the other end of the connection
	Local         netip.Addr // this end of the connection; the zero value if it is not known
	ForwardedFor  []string   // the values of the header that Resolver.Header names
	Passed        bool       // the request came through a proxy, yet ForwardedFor is empty: see Resolver.PassedOn
	Authorization string     // the value of this header; only needed if Resolver.WantsTokens
	Certified     bool       // the peer has presented a client certificate that makes it a trusted caller
}

// Admit returns the client that has sent a request. If it may not send checks, the error wraps [ErrToken] or is a
// [*RightError]. An unknown token is refused even where none is needed, since its sender relies on the token's
// permissions. A certificate makes only the peer itself a trusted caller, and not the clients of a proxy.
func (r *Resolver) Admit(e Evidence) (Client, error) {
	c, doubt := r.resolve(e)
	c, err := r.authenticate(c, e, doubt == nil && e.certifies(c))
	if !c.Trusted { // a trusted caller sends its own keys, so its address does not matter
		r.watchLoopback(e, c)
	}
	return c, err
}

// certifies reports whether the peer has presented a client certificate and is the client itself.
func (e *Evidence) certifies(c Client) bool { return e.Certified && c.Addr == normalize(e.Peer) }

// authenticate gives a client the rights of its certificate and its token.
func (r *Resolver) authenticate(c Client, e Evidence, certified bool) (Client, error) {
	c.Trusted = c.Trusted || certified
	if r.tokens == nil || certified && e.Authorization == "" {
		return c, nil
	}
	if err := r.tokens.Verify(e.Authorization, MayCheck); err != nil {
		r.refused(c.Addr, err)
		return c, err
	}
	c.Bearer = e.Authorization != ""
	c.Trusted = c.Trusted || r.tokens.Allow(e.Authorization, MayKey)
	return c, nil
}

// Networks are the addresses that one service trusts, in place of Config.TrustedCallers.
type Networks struct {
	Prefixes []netip.Prefix
	// Explicit says that an operator has listed them. Then they need no token, and a listed proxy may forward the
	// calls of any client.
	Explicit bool
}

// Contains reports whether an address is in one of the networks.
func (n Networks) Contains(addr netip.Addr) bool { return contains(n.Prefixes, normalize(addr)) }

// AdmitFrom is [Resolver.Admit] for a service with its own trusted networks. A client is a trusted caller by its
// certificate, by a token with the right MayKey, or by an address in these networks. A client that a proxy has
// failed to identify has no such address.
func (r *Resolver) AdmitFrom(e Evidence, from Networks) (Client, error) {
	listedPeer := from.Explicit && from.Contains(e.Peer)
	if listedPeer {
		e.Passed = false // a peer that the operator has listed is trusted even if it forwards a call without naming the client
	}
	c, doubt := r.resolve(e)
	inside := doubt == nil && (listedPeer || contains(from.Prefixes, c.Addr))
	if inside && from.Explicit {
		return Client{Addr: c.Addr, Trusted: true}, nil
	}
	// Unless an operator has listed the networks, an address in them does not replace a required token. The client must
	// then also be a trusted caller by Config, as on the other ports.
	c.Trusted, c.Doubt = inside && (c.Trusted || r.Anonymous()), doubt
	return r.authenticate(c, e, doubt == nil && e.certifies(c))
}

// AdmitGateway returns an error if a gateway may not ask about its clients. If clients need a token, the
// gateway has to be a trusted proxy. It cannot show a token, since the Authorization headers that it forwards
// are those of its clients, for the application behind it.
func (r *Resolver) AdmitGateway(gateway netip.Addr) error {
	if r.Anonymous() || r.IsProxy(gateway) {
		return nil
	}
	r.refused(normalize(gateway), ErrToken)
	return ErrToken
}

// NamedBy is [Resolver.Named] for the value of the given header. If the value is an IP address, Config.Header
// should probably name this header, so Config.Advise is called.
func (r *Resolver) NamedBy(header string, gateway netip.Addr, value string) string {
	name := r.Named(gateway, value)
	if name == "" && value != "" && r.IsProxy(gateway) && !strings.EqualFold(header, r.header) {
		r.advise(fmt.Sprintf("a limit identifies clients by the header %s, but its value is an IP address and is ignored: "+
			"if your proxies set it, start all nodes with --client-ip-header %s", header, header))
	}
	return name
}

// Named returns the key of a client that a gateway identifies by the value of a header, such as an API key.
// It returns "" if the client has to be limited by its address instead. That is so if the gateway is not a
// trusted proxy, and if the value is an IP address or a network: a client could otherwise use up the tokens
// of another one. A value that is no valid key is replaced by its SHA-256 digest.
func (r *Resolver) Named(gateway netip.Addr, value string) string {
	if value == "" || !r.IsProxy(gateway) {
		return ""
	}
	if isAddress(value) {
		return ""
	}
	return bucket.KeyOf(value) // signed tokens, for example, can be longer than keys may be
}

// isAddress reports whether overrides and bans would interpret key as an IP address or network. Unlike ParsePrefixes,
// they also accept an IPv6 zone, for example.
func isAddress(key string) bool {
	if !strings.ContainsAny(key, ".:") {
		return false // fast path: the parsers would allocate errors
	}
	if _, err := netip.ParseAddr(key); err == nil {
		return true
	}
	_, err := netip.ParsePrefix(key)
	return err == nil
}

// normalize returns an address in the form in which addresses are compared and printed.
func normalize(addr netip.Addr) netip.Addr { return addr.Unmap().WithZone("") }

func contains(prefixes []netip.Prefix, addr netip.Addr) bool {
	for _, p := range prefixes {
		if p.Contains(addr) {
			return true
		}
	}
	return false
}
