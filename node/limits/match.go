package limits

import (
	"cmp"
	"iter"
	"net/netip"
	"slices"
	"strings"

	"github.com/tokenring/tokenring/bucket"
)

// This file decides what applies to the key of a check. Overrides, boosts, grants and bans all ask limit.subjects, and differ only in
// how they store what it names: an override keeps the spelling in which it was written, and a layer has that of layerKey.
//
// A client that is known by its IP address has the address as its key, with IPv6 the /64 network of the address. What was set for a
// network holds for each address in it, and what was set for an IPv6 address holds for the /64 of that address.

// clientBits is how many bits of an IPv6 address identify a client.
const clientBits = 64

// A subject is something for which an override or a layer can be set.
type subject struct {
	kind      subjectKind
	key       string       // of an exactKey or an aliasGroup
	addresses netip.Prefix // of a network or a plainAddress
}

type subjectKind uint8

const (
	exactKey     subjectKind = iota // the key as the check has it
	aliasGroup                      // all keys with one digest: see aliases.go
	network                         // all spellings of a network, also those of one IPv4 address except the plain one
	plainAddress                    // an IPv4 address in its plain spelling, which the check does not have
)

// lookup returns what a table has under the usual spelling of a subject, or nil. It does not allocate.
func (t table[T]) lookup(s subject) *T {
	var text [len("ffff:ffff:ffff:ffff::/64")]byte
	switch s.kind {
	case network:
		return t.get(string(s.addresses.AppendTo(text[:0])))
	case plainAddress:
		return t.get(string(s.addresses.Addr().AppendTo(text[:0])))
	}
	return t.get(s.key)
}

// keyForms says which forms the keys of a table have, so that a check looks for no others.
type keyForms struct {
	lengths   *[2][]int // of networks, for IPv4 and IPv6; the longest first; nil without any, and never changed in place
	plain     bool      // there is an IPv4 address in its plain spelling
	respelled bool      // there is one in another spelling
	aliases   bool      // there is a digest, or another alias
}

// add notes the form of a key. Only the limit can tell which other spellings of a header are aliases.
func (f *keyForms) add(key string) {
	f.aliases = f.aliases || bucket.IsDigest(key)
	f.plain = f.plain || isPlainAddress(key)
	addresses, isAddress := addressesOfCheck(key)
	isSingleIPv4 := isAddress && addresses.Addr().Is4() && addresses.IsSingleIP()
	if isSingleIPv4 && !isPlainAddress(key) {
		f.respelled = true
	}
	p, ok := networkOf(key)
	if !ok || slices.Contains(f.lengthsFor(p), p.Bits()) {
		return
	}
	next := new([2][]int)
	if f.lengths != nil {
		*next = *f.lengths
	}
	lengths := append(slices.Clone(f.lengthsFor(p)), p.Bits())
	slices.Sort(lengths)
	slices.Reverse(lengths)
	next[familyOf(p)] = lengths
	f.lengths = next
}

// familyOf returns 0 for IPv4, and 1 for IPv6.
func familyOf(p netip.Prefix) int { return p.Addr().BitLen() / 128 }

func (f *keyForms) lengthsFor(p netip.Prefix) []int {
	if f.lengths == nil {
		return nil
	}
	return f.lengths[familyOf(p)]
}

func (f *keyForms) hasNetworks() bool { return f.lengths != nil }

// onlyExact reports whether each key has no subject but itself. Most tables are like that, and their checks skip the search.
func (f *keyForms) onlyExact() bool { return !f.aliases && !f.plain && !f.hasNetworks() }

// subjects yields what covers the key of a check in a table with these forms, the most specific first.
func (l *limit) subjects(f *keyForms, key string) iter.Seq[subject] {
	return func(yield func(subject) bool) {
		if !yield(subject{kind: exactKey, key: key}) {
			return
		}
		// A secret limit stores and checks only digests.
		if f.aliases && !l.entry.Secret && !yield(subject{kind: aliasGroup, key: l.identity(key)}) {
			return
		}
		f.around(key, yield)
	}
}

// around yields the addresses and networks that contain the addresses of a key, the smallest first.
func (f *keyForms) around(key string, yield func(subject) bool) {
	seeksPlain := f.plain && hasNetworkSyntax(key)
	if !seeksPlain && !f.hasNetworks() {
		return
	}
	p, ok := addressesOfCheck(key)
	if !ok {
		return
	}
	lengths := f.lengthsFor(p)
	yieldFrom := func(fewestBits int) bool {
		for ; len(lengths) > 0 && lengths[0] >= fewestBits; lengths = lengths[1:] {
			larger := netip.PrefixFrom(p.Addr(), lengths[0]).Masked()
			if larger.Bits() <= p.Bits() && !yield(subject{kind: network, addresses: larger}) {
				return false
			}
		}
		return true
	}
	if seeksPlain && p.Addr().Is4() && p.IsSingleIP() {
		// The plain spelling comes last of its kind, so that a key keeps an override that was written as the key is.
		if !yieldFrom(p.Bits()) || !yield(subject{kind: plainAddress, addresses: p}) {
			return
		}
	}
	yieldFrom(0)
}

// hasNetworkSyntax reports whether a key has what every spelling of an address or a network has, except that of a plain IPv4 address.
func hasNetworkSyntax(key string) bool {
	return strings.IndexByte(key, ':') >= 0 || strings.IndexByte(key, '/') >= 0
}

// isPlainAddress reports whether a key is an IPv4 address as a client of a gateway has it.
func isPlainAddress(key string) bool {
	_, ok := addressesOf(key)
	return ok && !hasNetworkSyntax(key)
}

// networkOf returns the network that an override with this key holds for. It reports false if the key is not an address or a
// network, or if it is a plain IPv4 address.
func networkOf(key string) (netip.Prefix, bool) {
	if !hasNetworkSyntax(key) {
		return netip.Prefix{}, false
	}
	return clientsOf(key)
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

// addressesOfCheck is addressesOf for the key of a check, whose IPv6 address may have a zone. What is set for such a key holds for it
// alone, since the same address is another client on another link.
func addressesOfCheck(key string) (netip.Prefix, bool) {
	address, zone, _ := strings.Cut(key, "%")
	if zone != "" && strings.Contains(address, ":") && !strings.Contains(address, "/") {
		key = address
	}
	return addressesOf(key)
}

// addressesOf returns the addresses that a key stands for: a network, or a single address.
func addressesOf(key string) (netip.Prefix, bool) {
	if !mayBeAddress(key) {
		return netip.Prefix{}, false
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

// mayBeAddress saves the time to make an error, since most keys are not addresses.
func mayBeAddress(key string) bool {
	separators := 0
	for i := range len(key) {
		switch c := key[i]; {
		case c == '.', c == ':':
			separators++
		case c == '/', '0' <= c && c <= '9', 'a' <= c && c <= 'f', 'A' <= c && c <= 'F':
		default:
			return false
		}
	}
	return separators >= len("::")
}

// layerKey returns the one spelling under which the limit stores the layers of a key or a network. Nodes compare their layers with
// it, so it must stay as released.
func (l *limit) layerKey(key string) string {
	p, ok := networkOf(key)
	switch {
	case !ok:
		return storedKey(l.entry.Identify, l.entry.Secret, key)
	case p.Addr().Is4() && p.IsSingleIP():
		return p.Addr().String()
	}
	return p.String()
}

// This file finds the overrides of the subjects that match.go names. A network can be written in several ways, such as
// 10.20.0.7/16, and each way is an override of its own.

// networks are those overrides of a limit that have a network as their key. They never change.
type networks map[netip.Prefix]*networkOverrides

type networkOverrides struct {
	keys []string // the newest edit first
	rule Rule     // of an address that has nothing more specific
}

// networksIn returns the overrides for networks, without their rules.
func networksIn(overrides overrideTable) networks {
	all := networks{}
	for key := range overrides.all {
		if p, ok := networkOf(key); ok {
			if all[p] == nil {
				all[p] = new(networkOverrides)
			}
			all[p].keys = append(all[p].keys, key)
		}
	}
	for _, same := range all {
		// Two addresses in one /64 stand for the same client: the newer override counts.
		slices.SortFunc(same.keys, func(a, b string) int {
			return cmp.Or(cmp.Compare(overrides.get(b).entry.Version, overrides.get(a).entry.Version), strings.Compare(a, b))
		})
	}
	return all
}

// coversOthers reports whether the override with this key may be part of the rule of another one.
func (l *limit) coversOthers(key string) bool {
	_, isNetwork := networkOf(key)
	return isNetwork || (l.forms.respelled && isPlainAddress(key))
}

// find returns the rule for a key before any override has expired. That of each subject includes all less specific ones.
func (l *limit) find(key string) *Rule {
	if o := l.overrides.get(key); o != nil {
		return &o.rule
	}
	if l.forms.onlyExact() {
		return l.rule
	}
	return l.findAround(key)
}

// findAround is find for a key without an override of its own.
func (l *limit) findAround(key string) *Rule {
	for s := range l.subjects(&l.forms, key) {
		switch s.kind {
		case aliasGroup:
			if keys := l.aliases[s.key]; keys != nil {
				return &l.overrides.get(keys[0]).rule
			}
		case network:
			if same := l.networks[s.addresses]; same != nil {
				return &same.rule
			}
		case plainAddress:
			if o := l.overrides.lookup(s); o != nil {
				return &o.rule
			}
		}
	}
	return l.rule
}

// covering returns all overrides that match a key, each once. The first one that is not deleted counts.
func (l *limit) covering(key string) (all []*override) {
	_, isNetwork := networkOf(key) // its own override then ranks among the other spellings
	for s := range l.subjects(&l.forms, key) {
		switch {
		case s.kind == aliasGroup:
			for _, alias := range l.aliases[s.key] {
				if alias != key {
					all = append(all, l.overrides.get(alias))
				}
			}
		case s.kind == network && l.networks[s.addresses] != nil:
			for _, spelling := range l.networks[s.addresses].keys {
				all = append(all, l.overrides.get(spelling))
			}
		case s.kind == plainAddress, s.kind == exactKey && !isNetwork:
			if o := l.overrides.lookup(s); o != nil {
				all = append(all, o)
			}
		}
	}
	return all
}
