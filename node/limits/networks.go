package limits

import (
	"cmp"
	"net/netip"
	"slices"
	"strings"
)

// This file finds overrides for networks. A client that is known by its IP address has the address as its
// key, with IPv6 the /64 network of the address. An override for a network holds for each address in it, and
// an override for an IPv6 address holds for the /64 of that address. If several overrides match a key, the
// one with exactly this key counts, and then the one for the smallest network.

// clientBits is how many bits of an IPv6 address identify a client.
const clientBits = 64

// networks are those overrides of a limit that have a network as their key. They never change.
type networks struct {
	rules   map[netip.Prefix]*Rule // by network; holds for an address if no smaller network here contains it
	covers  map[netip.Prefix][]*override
	lengths []int // lengths of all prefixes in covers, longest first
}

// networkOf returns the network that an override with this key holds for. It reports false if the key is not
// an address or a network, or if clients have exactly this key.
func networkOf(key string) (netip.Prefix, bool) {
	p, ok := clientsOf(key)
	if !ok || p.Addr().Is4() && p.IsSingleIP() && p.Addr().String() == key {
		return netip.Prefix{}, false // a client with this address has the same key
	}
	return p, true
}

// clientsOf returns the network of all clients that an override with this key holds for. It is the same for
// all ways to write a network. It reports false if the key is not an address or a network.
func clientsOf(key string) (netip.Prefix, bool) {
	p, ok := addressesOf(key)
	if ok && p.Addr().Is6() {
		p = netip.PrefixFrom(p.Addr(), min(p.Bits(), clientBits))
	}
	return p.Masked(), ok
}

// addressesOf returns the addresses that a key stands for: a network, or a single address.
func addressesOf(key string) (netip.Prefix, bool) {
	if key == "" || strings.Trim(key, "0123456789abcdefABCDEF:./") != "" {
		return netip.Prefix{}, false // saves the time to make an error, since most keys are not addresses
	}
	if !strings.Contains(key, "/") {
		addr, err := netip.ParseAddr(key)
		addr = addr.Unmap()
		return netip.PrefixFrom(addr, addr.BitLen()), err == nil
	}
	p, err := netip.ParsePrefix(key)
	if mapped := 96; err == nil && p.Addr().Is4In6() && p.Bits() >= mapped {
		p = netip.PrefixFrom(p.Addr().Unmap(), p.Bits()-mapped)
	}
	return p, err == nil
}

// networksIn returns the overrides for networks, or nil if there are none, so that checks need not search
// them.
func networksIn(overrides overrideTable) *networks {
	n := &networks{rules: map[netip.Prefix]*Rule{}, covers: map[netip.Prefix][]*override{}}
	for key, o := range overrides.all {
		if p, ok := networkOf(key); ok {
			n.covers[p] = append(n.covers[p], o)
			if !slices.Contains(n.lengths, p.Bits()) {
				n.lengths = append(n.lengths, p.Bits())
			}
		}
	}
	if len(n.covers) == 0 {
		return nil
	}
	slices.SortFunc(n.lengths, func(a, b int) int { return b - a })
	for _, same := range n.covers {
		// Two addresses in one /64 stand for the same client: the newer override counts.
		slices.SortFunc(same, func(a, b *override) int {
			return cmp.Or(cmp.Compare(b.entry.Version, a.entry.Version), strings.Compare(a.entry.Key, b.entry.Key))
		})
	}
	return n
}

// around returns the networks with overrides that contain the addresses of p, the smallest first.
func (n *networks) around(p netip.Prefix) (all []netip.Prefix) {
	for _, bits := range n.lengths {
		if bits > p.Bits() {
			continue
		}
		if larger, err := p.Addr().Prefix(bits); err == nil && n.covers[larger] != nil {
			all = append(all, larger)
		}
	}
	return all
}

// find returns the rule for a key without an override of its own, or nil if no network contains it.
func (n *networks) find(key string) *Rule {
	p, ok := addressesOf(key)
	if !ok {
		return nil
	}
	for _, bits := range n.lengths {
		if bits > p.Bits() {
			continue
		}
		if larger, err := p.Addr().Prefix(bits); err == nil {
			if r := n.rules[larger]; r != nil {
				return r
			}
		}
	}
	return nil
}

// covering returns all overrides that match a key. The first one that is not deleted counts. A network can be
// written in several ways, such as 10.20.0.7/16. Of those, the newest edit counts.
func (l *limit) covering(key string) (all []*override) {
	own := l.overrides.get(key)
	if _, isNetwork := networkOf(key); isNetwork {
		own = nil
	}
	if own != nil {
		all = append(all, own)
	}
	for _, alias := range l.aliasesOf(key) {
		if alias != key {
			all = append(all, l.overrides.get(alias))
		}
	}
	if l.networks == nil {
		return all
	}
	if p, ok := addressesOf(key); ok {
		for _, larger := range l.networks.around(p) {
			for _, o := range l.networks.covers[larger] {
				if o != own {
					all = append(all, o)
				}
			}
		}
	}
	return all
}
