package limits

import (
	"cmp"
	"iter"
	"net/netip"
	"slices"
	"strings"

	"github.com/tokenring/tokenring/bucket"
)

// This file matches the key of a check against overrides, temporary overrides, grants and bans. All of them use
// limit.subjects, and differ only in how their keys are stored: an override keeps the spelling in which it was written,
// and the others use limit.layerKey.
//
// A client that is identified by its IP address has the address as its key, or for IPv6 the /64 network of the address.
// What is set for a network applies to each address in it, and what is set for an IPv6 address applies to its whole
// /64.

// clientBits is the length of the IPv6 prefix that identifies one client.
const clientBits = 64

// A subject is something for which an override, a ban or a grant can be set: a key, all equivalent forms of a key, or a
// network.
type subject struct {
	kind      subjectKind
	key       string       // set if kind is exactKey or aliasGroup
	addresses netip.Prefix // set if kind is network or plainAddress
}

type subjectKind uint8

const (
	exactKey     subjectKind = iota // the key exactly as the check has sent it
	aliasGroup                      // all forms of one credential, identified by their digest: see secret.go
	network                         // a network in any spelling, including one IPv4 address written like 10.0.0.1/32
	plainAddress                    // an IPv4 address written like 10.0.0.1, when the check spells it differently
)

// lookup returns the value that the table stores under the canonical spelling of the key or network s, or nil. It does
// not allocate.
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

// keyForms records which forms of key (networks, IP addresses, digests) occur in a table, so that a check can skip the
// lookups for all other forms.
type keyForms struct {
	// lengths has the prefix lengths of the networks, for IPv4 and for IPv6, longest first. It is nil if there are no
	// networks. It is shared between copies, so it is replaced instead of modified.
	lengths   *[2][]int
	plain     bool // some key is a plain IPv4 address, such as 10.0.0.1
	respelled bool // some key is a single IPv4 address in another spelling, such as 10.0.0.1/32
	aliases   bool // some key is a digest, or a non-canonical spelling of a credential
}

// add records the form of a key. It detects digests, but not non-canonical spellings of a credential: those depend on
// the limit's header, so limit.indexAliases detects them.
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

// onlyExact reports whether an exact lookup of the key is enough, because the table has no addresses, networks or
// digests. That is true for most tables, and lets checks skip the slower search.
func (f *keyForms) onlyExact() bool { return !f.aliases && !f.plain && !f.hasNetworks() }

// subjects yields everything that may cover the key of a check, the most specific first: the key, its other forms, and
// the networks that contain it. It skips the forms of key that, according to f, the table does not contain.
func (l *limit) subjects(f *keyForms, key string) iter.Seq[subject] {
	return func(yield func(subject) bool) {
		if !yield(subject{kind: exactKey, key: key}) {
			return
		}
		// Look for other spellings of the key by its digest. A limit that hashes its keys (Secret) can skip this, since
		// its stored keys and those of its checks are digests already.
		if f.aliases && !l.entry.Secret && !yield(subject{kind: aliasGroup, key: l.identity(key)}) {
			return
		}
		f.around(key, yield)
	}
}

// around yields the addresses and networks that contain the address or network in key, the smallest first. It yields
// only prefix lengths that occur in the table.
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
		// The check has spelled an IPv4 address like 10.0.0.1/32. Try the plain 10.0.0.1 after such spellings, so that
		// an override spelled like the check's key wins.
		if !yieldFrom(p.Bits()) || !yield(subject{kind: plainAddress, addresses: p}) {
			return
		}
	}
	yieldFrom(0)
}

// hasNetworkSyntax reports whether a key contains a colon or a slash. Every spelling of an IP address or a network
// does, except a plain IPv4 address.
func hasNetworkSyntax(key string) bool {
	return strings.IndexByte(key, ':') >= 0 || strings.IndexByte(key, '/') >= 0
}

// isPlainAddress reports whether a key is a plain IPv4 address such as 10.0.0.1, the form that gateways use as a
// client's key.
func isPlainAddress(key string) bool {
	_, ok := addressesOf(key)
	return ok && !hasNetworkSyntax(key)
}

// networkOf returns the network that an override with this key applies to. It reports false if the key is a plain IPv4
// address, or is neither an address nor a network.
func networkOf(key string) (netip.Prefix, bool) {
	if !hasNetworkSyntax(key) {
		return netip.Prefix{}, false
	}
	return clientsOf(key)
}

// clientsOf returns the network of all clients that an override with this key applies to, which is the same for every
// spelling. An IPv6 address is widened to its /64. It reports false if the key is neither an address nor a network.
func clientsOf(key string) (netip.Prefix, bool) {
	p, ok := addressesOf(key)
	if ok && p.Addr().Is6() {
		p = netip.PrefixFrom(p.Addr(), min(p.Bits(), clientBits))
	}
	return p.Masked(), ok
}

// addressesOfCheck is like addressesOf, but also accepts an IPv6 address with a zone, such as fe80::1%eth0, which the
// key of a check may be. An override for such a key matches only that exact key, since the same address on another link
// is another client.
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

// mayBeAddress is a cheap filter that rejects most keys that are not IP addresses. It avoids the cost of the error that
// parsing them would create.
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

// layerKey returns the canonical form of a key or a network, under which the limit stores its bans, grants and
// temporary overrides. Nodes compare their entries by this form, so it must not change between releases.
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

// The rest of this file finds the overrides that cover a key, such as those of the networks that contain it. A network
// has several spellings, such as 10.20.0.0/16 and 10.20.0.7/16, and each spelling is stored as a separate override.

// networks indexes the overrides of a limit whose keys are networks. It is immutable once it has been built.
type networks map[netip.Prefix]*networkOverrides

type networkOverrides struct {
	keys []string // all spellings of the network that have an override, the newest edit first
	rule Rule     // the rule for addresses in the network that have no more specific override
}

// networksIn builds the index of the overrides whose keys are networks. The caller fills in the rules.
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
		// Several keys may mean the same network, such as two IPv6 addresses in one /64. The newest override wins.
		slices.SortFunc(same.keys, func(a, b string) int {
			return cmp.Or(cmp.Compare(overrides.get(b).entry.Version, overrides.get(a).entry.Version), strings.Compare(a, b))
		})
	}
	return all
}

// coversOthers reports whether the override with this key may also match other keys, so that editing it requires
// rebuilding their rules.
func (l *limit) coversOthers(key string) bool {
	_, isNetwork := networkOf(key)
	return isNetwork || (l.forms.respelled && isPlainAddress(key))
}

// find returns the rule of the most specific override that matches a key, or else the limit's rule. It ignores expiry,
// which currentRule handles. The first match is enough, since each rule was built from all less specific overrides too.
func (l *limit) find(key string) *Rule {
	if o := l.overrides.get(key); o != nil {
		return &o.rule
	}
	if l.forms.onlyExact() {
		return l.rule
	}
	return l.findAround(key)
}

// findAround is the slow path of find, for a key without an exact override. It tries the key's other spellings and its
// digest, then the networks that contain it.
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

// covering returns all overrides that match a key, each once and the most specific first. The first one that is not
// deleted applies.
func (l *limit) covering(key string) (all []*override) {
	// If the key is a network, its exact override gets no priority: among all spellings of the network, the newest
	// override wins.
	_, isNetwork := networkOf(key)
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
