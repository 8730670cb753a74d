package members

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"sort"
	"strconv"
	"time"
)

// advertised returns the address at which others reach this node. That is the given host, or else the bound
// address, or else the address from which this machine sends to the seeds, to remembered members or to other
// networks, or else any address that it has.
func advertised(ctx context.Context, host, bound string, seeds []string, remembered ...Member) (string, error) {
	if host == "" {
		host = bound
	}
	if ip, err := netip.ParseAddr(host); err == nil && !ip.IsUnspecified() {
		return ip.Unmap().String(), nil
	} else if err != nil && host != "" {
		ips, err := net.DefaultResolver.LookupNetIP(ctx, "ip", host)
		if err != nil {
			return "", fmt.Errorf("resolve advertised host: %w", err)
		}
		if v4 := slices.IndexFunc(ips, func(ip netip.Addr) bool { return ip.Unmap().Is4() }); v4 >= 0 {
			return ips[v4].Unmap().String(), nil
		}
		return ips[0].String(), nil
	}
	own := interfaces()
	if ip := sourceToSeeds(ctx, seeds, len(own) > 1); ip.IsValid() {
		return ip.String(), nil
	}
	var others []string
	if len(seeds) > 0 { // a node without seeds does not try remembered addresses
		for _, m := range remembered {
			others = append(others, m.Gossip)
		}
	}
	// The last two addresses are reserved for documentation.
	for _, far := range append(others, "203.0.113.1:9", "[2001:db8::1]:9") {
		if ip := source(ctx, far); ip.IsValid() {
			return ip.String(), nil
		}
	}
	if len(own) > 0 {
		return own[0].String(), nil
	}
	return "127.0.0.1", nil
}

// source returns the address from which this machine sends to another one. It is not valid if that is a
// loopback address, which others cannot reach.
func source(ctx context.Context, to string) netip.Addr {
	// Connecting a UDP socket sends nothing: it only asks the system for a route.
	var d net.Dialer
	conn, err := d.DialContext(ctx, "udp", to)
	if err != nil {
		return netip.Addr{} // no route for this version of IP
	}
	defer conn.Close()
	from, ok := conn.LocalAddr().(*net.UDPAddr)
	if !ok || from.IP.IsLoopback() {
		return netip.Addr{}
	}
	return from.AddrPort().Addr().Unmap().WithZone("")
}

// sourceToSeeds returns the address from which this machine sends to most seeds. On a machine with several
// addresses the choice matters, so with wait it gives DNS some seconds to resolve a seed.
func sourceToSeeds(ctx context.Context, seeds []string, wait bool) netip.Addr {
	ctx, cancel := context.WithTimeout(ctx, aloneAfter)
	defer cancel()
	for {
		votes := map[netip.Addr]int{}
		most := netip.Addr{}
		resolved := false
		for _, seed := range seeds {
			found, err := resolve(ctx, seed)
			resolved = resolved || err == nil
			for _, addr := range found {
				if ip := source(ctx, addr); ip.IsValid() {
					votes[ip]++
					if votes[ip] > votes[most] {
						most = ip
					}
				}
			}
		}
		if resolved || !wait || len(seeds) == 0 {
			return most
		}
		select {
		case <-ctx.Done():
			return most
		case <-time.After(pollEvery):
		}
	}
}

// interfaces returns the addresses of this machine that others may reach, IPv4 first.
func interfaces() (all []netip.Addr) {
	addrs, err := net.InterfaceAddrs()
	if err != nil {
		return nil // like a machine without any
	}
	for _, a := range addrs {
		if prefix, err := netip.ParsePrefix(a.String()); err == nil && prefix.Addr().IsGlobalUnicast() {
			all = append(all, prefix.Addr().Unmap())
		}
	}
	sort.SliceStable(all, func(i, j int) bool { return all[i].BitLen() < all[j].BitLen() })
	return all
}

// isSelf reports whether an address is that of this node's own gossip port. The address of --advertise is no
// proof: it may be that of the machine around a container or, by mistake, that of another node.
func (m *Members) isSelf(addr string) bool {
	host, port, err := splitPort(addr)
	if err != nil || port != m.port {
		return false
	}
	ip, err := netip.ParseAddr(host)
	if err != nil {
		return false
	}
	ip = ip.Unmap()
	if m.config.Advertise == "" && ip.String() == m.host {
		return true
	}
	bound, _, _ := net.SplitHostPort(m.config.Bind)
	if b, err := netip.ParseAddr(bound); err == nil && !b.IsUnspecified() {
		return ip == b.Unmap()
	}
	// The port is bound on all addresses of this machine, so each of them counts as its own.
	local, _ := net.InterfaceAddrs()
	return slices.ContainsFunc(local, func(a net.Addr) bool {
		prefix, err := netip.ParsePrefix(a.String())
		return err == nil && prefix.Addr().Unmap() == ip
	})
}

// wildcard returns the bind address for all addresses of this machine, IPv4 or IPv6 like the advertised one.
func wildcard(advertised string) string {
	if ip, err := netip.ParseAddr(advertised); err == nil && ip.Is6() {
		return "::"
	}
	return "0.0.0.0"
}

func splitPort(addr string) (host string, port int, err error) {
	host, service, err := net.SplitHostPort(addr)
	if err != nil {
		return "", 0, err
	}
	port, err = strconv.Atoi(service)
	return host, port, err
}
