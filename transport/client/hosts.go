package client

import (
	"context"
	"crypto/x509"
	"fmt"
	"net"
	"net/netip"
	"os"
	"slices"
	"sort"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/resolver"
	"google.golang.org/grpc/resolver/manual"
)

// How often a DNS name is resolved: while all its nodes are healthy, and otherwise.
const (
	resolveEvery       = 30 * time.Second
	resolveUnwellEvery = time.Second
)

// A host is an entry of Config.Addrs. If its DNS name has several IP addresses, each gets its own connection (link). gRPC
// alone would pick one address, and keep using it even while that node stalls.
type host struct {
	name string // "" if the entry is an IP address, or a target that only gRPC can resolve
	port uint16

	links     atomic.Pointer[[]*link]
	resolving atomic.Bool
	resolved  time.Time // time of the last DNS lookup; needs no lock, since only Client.watch uses it
}

func newHost(addr string, first *link) *host {
	h := new(host)
	h.links.Store(&[]*link{first})
	name, portText, _ := net.SplitHostPort(strings.TrimPrefix(addr, "dns:///")) // after an error, ParseUint fails too
	port, err := strconv.ParseUint(portText, 10, 16)
	if _, notIP := netip.ParseAddr(name); err == nil && notIP != nil {
		h.name, h.port = name, uint16(port)
	}
	return h
}

// allLinks returns the links of all hosts. The slice never changes.
func (c *Client) allLinks() []*link {
	if all := c.links.Load(); all != nil {
		return *all
	}
	return nil
}

func (c *Client) publishLinks() {
	c.publishing.Lock()
	defer c.publishing.Unlock()
	var all []*link
	for _, h := range c.hosts {
		all = append(all, *h.links.Load()...)
	}
	c.links.Store(&all)
}

// refreshHosts resolves the names that are due, in the background.
func (c *Client) refreshHosts() {
	for _, h := range c.hosts {
		if h.name == "" {
			continue
		}
		every := resolveEvery
		if slices.ContainsFunc(*h.links.Load(), func(l *link) bool { return !l.well() }) {
			every = resolveUnwellEvery
		}
		if time.Since(h.resolved) < every || h.resolving.Swap(true) {
			continue
		}
		h.resolved = time.Now()
		c.background.Go(func() {
			defer h.resolving.Store(false)
			if ips, err := net.DefaultResolver.LookupNetIP(c.life, "ip", h.name); err == nil { // after an error, keep the old addresses
				c.setAddresses(h, ips)
			}
		})
	}
}

func (c *Client) setAddresses(h *host, ips []netip.Addr) {
	for i := range ips {
		ips[i] = ips[i].Unmap()
	}
	sort.Slice(ips, func(i, j int) bool { return ips[i].Less(ips[j]) })
	ips = slices.Compact(ips)
	before := *h.links.Load()
	if !before[0].ip.IsValid() && isOneMachine(ips) {
		return
	}
	var after []*link
	for _, ip := range ips {
		if at := slices.IndexFunc(before, func(l *link) bool { return l.ip == ip }); at >= 0 {
			after = append(after, before[at])
		} else if l, err := c.linkAt(h, ip); err == nil { // no error is expected: New has used the same dial options
			l.Start()
			after = append(after, l)
		}
	}
	if len(after) == 0 {
		return
	}
	h.links.Store(&after)
	c.publishLinks()
	for _, l := range before {
		if !slices.Contains(after, l) {
			l.retired.Store(true)
			c.background.Go(func() { c.retire(l) })
		}
	}
}

// isOneMachine reports whether there is at most one IPv4 and one IPv6 address, as for localhost.
func isOneMachine(ips []netip.Addr) bool {
	return len(ips) < 2 || len(ips) == 2 && ips[0].Is4() != ips[1].Is4()
}

// linkAt returns a link to one IP address of a host. TLS still verifies the certificate against the host name.
func (c *Client) linkAt(h *host, ip netip.Addr) (*link, error) {
	fixed := manual.NewBuilderWithScheme("tokenring")
	fixed.InitialState(resolver.State{Addresses: []resolver.Address{{Addr: netip.AddrPortFrom(ip, h.port).String()}}})
	addr := net.JoinHostPort(h.name, strconv.Itoa(int(h.port)))
	l, err := c.newLink("tokenring:///"+addr, append([]grpc.DialOption{grpc.WithResolvers(fixed)}, c.dial...))
	if err != nil {
		return nil, err
	}
	l.addr, l.ip = addr+" at "+ip.String(), ip
	return l, nil
}

// retire closes a link that gets no new calls, after giving the calls in flight one timeout to finish.
func (c *Client) retire(l *link) {
	_ = sleep(c.life, c.timeout)
	_ = l.Close(context.Background()) // neither Close can fail
	_ = l.conn.Close()
}

// defaultCredentials returns TLS with the CA that TOKENRING_CA names, as the commands use it, or else plain text.
func defaultCredentials() (credentials.TransportCredentials, error) {
	path := os.Getenv("TOKENRING_CA")
	if path == "" {
		return insecure.NewCredentials(), nil
	}
	pem, err := os.ReadFile(path)
	if err != nil {
		return nil, fmt.Errorf("TOKENRING_CA: %w: expected a file with a CA certificate in PEM", err)
	}
	roots := x509.NewCertPool()
	if !roots.AppendCertsFromPEM(pem) {
		return nil, fmt.Errorf("TOKENRING_CA: there is no certificate in %s: expected a file with a CA certificate in PEM", path)
	}
	return credentials.NewClientTLSFromCert(roots, ""), nil
}

// hasCredentials reports whether the dial options include transport credentials. Options cannot be inspected, so it tries
// to create a client with them, which gRPC refuses without credentials.
func hasCredentials(options []grpc.DialOption) bool {
	unused, err := grpc.NewClient("passthrough:///unused", options...) // does not connect
	return err == nil && unused.Close() == nil
}
