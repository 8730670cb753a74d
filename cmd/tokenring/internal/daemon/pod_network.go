package daemon

import (
	"log/slog"
	"net"
	"net/netip"
	"slices"

	"github.com/tokenring/tokenring/transport/identity"
)

// globalIPv6 has the public IPv6 addresses. The forms that stand for IPv4 addresses, mapped and NAT64, are outside it.
var globalIPv6 = netip.MustParsePrefix("2000::/3")

// podNetworks returns the /64 network of each global IPv6 address in addrs. It ignores the interface's prefix length, which in a
// pod is usually /128. IPv4 is left out, since adjacent public addresses may belong to anyone.
func podNetworks(addrs []net.Addr) (networks []netip.Prefix) {
	for _, a := range addrs {
		p, err := netip.ParsePrefix(a.String())
		if err != nil || !globalIPv6.Contains(p.Addr()) {
			continue
		}
		if network := identity.Network(p.Addr()); !slices.Contains(networks, network) {
			networks = append(networks, network)
		}
	}
	return networks
}

// admitPodNetworks lets Envoys call from the IPv6 networks of this pod, unless the operator has listed the callers.
func (s *Settings) admitPodNetworks(log *slog.Logger) {
	if s.Envoy.Callers != nil {
		return
	}
	addrs, err := net.InterfaceAddrs()
	if err != nil {
		log.Warn("the addresses of this pod cannot be read: if Envoys have global IPv6 addresses, set TOKENRING_ENVOY_CALLERS", "error", err)
		return
	}
	s.Envoy.OwnNetworks = podNetworks(addrs)
	if s.Envoy.OwnNetworks != nil {
		log.Warn("the IPv6 network of this pod counts as private for Envoy's calls: if Envoys run in other subnets too, "+
			"or untrusted hosts in this one, set TOKENRING_ENVOY_CALLERS", "networks", prefixesText(s.Envoy.OwnNetworks))
	}
}
