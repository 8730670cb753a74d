package identity

import (
	"fmt"
	"net/netip"
	"strings"
)

// mappedBits is the number of bits in front of the IPv4 address in an IPv4-mapped IPv6 address.
const mappedBits = 96

// ParsePrefixes reads IP addresses and networks in CIDR notation, such as ::1 or 10.0.0.0/8. An address
// becomes a network with this address alone. Each string may have several entries, separated by commas. The
// error names the entry that is wrong.
func ParsePrefixes(list ...string) ([]netip.Prefix, error) {
	var prefixes []netip.Prefix
	for _, s := range list {
		for entry := range strings.SplitSeq(s, ",") {
			entry = strings.TrimSpace(entry)
			if entry == "" {
				continue
			}
			p, ok := parsePrefix(entry)
			if !ok {
				return nil, fmt.Errorf("%q is not a network: expected IP addresses or networks "+
					"such as 10.0.0.0/8 or 2001:db8::/32, separated by commas", entry)
			}
			prefixes = append(prefixes, p)
		}
	}
	return prefixes, nil
}

func parsePrefix(s string) (netip.Prefix, bool) {
	p, err := netip.ParsePrefix(s)
	if err != nil {
		addr, err := netip.ParseAddr(s)
		if err != nil || addr.Zone() != "" {
			return netip.Prefix{}, false
		}
		p = netip.PrefixFrom(addr, addr.BitLen())
	}
	// Reject ::ffff:10.0.0.0/8, for example: the IPv4-mapped form of 10.0.0.0/8 ends in /104.
	if p.Addr().Is4In6() && p.Bits() < mappedBits {
		return netip.Prefix{}, false
	}
	return p, true
}

// normalizePrefix returns a network in the form that matches the addresses that normalize returns.
func normalizePrefix(p netip.Prefix) netip.Prefix {
	if p.Addr().Is4In6() && p.Bits() >= mappedBits {
		p = netip.PrefixFrom(p.Addr().Unmap(), p.Bits()-mappedBits)
	}
	return p.Masked()
}

func normalizeAll(prefixes []netip.Prefix) []netip.Prefix {
	normal := make([]netip.Prefix, len(prefixes))
	for i, p := range prefixes {
		normal[i] = normalizePrefix(p)
	}
	return normal
}
