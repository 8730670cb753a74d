package identity

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
)

// An origin is where a request comes from, as far as trusted proxies have named it.
type origin struct {
	addr  netip.Addr
	known bool  // addr is the client's; if false, it is the last address that could be read
	here  bool  // the client and all proxies are on this machine
	doubt error // why addr does not make the client a trusted caller, or nil
}

// A doubt is an error in the header that should name the client. It is a value type, so that Clients can be compared with ==.
type doubt struct{ header, what string }

func (d doubt) Error() string { return d.header + " " + d.what }

const (
	missing    = "is missing, though a proxy has passed the request on"
	allEmpty   = "is empty"
	firstEmpty = "begins with an empty entry, where the client should be"
	gapped     = "has an empty entry behind the address, which a client may have written itself"
)

// These headers are lists, to which each proxy appends the address of its own peer. All other headers have one address.
const (
	forwardedFor = "X-Forwarded-For"
	forwarded    = "Forwarded"
)

// passedOn are headers that show that a request came through a proxy, even if another header names the
// client.
var passedOn = []string{forwardedFor, forwarded, "Via"}

// PassedOn reports whether other headers show that a request came through a proxy. It is for requests without
// the header that [Resolver.Header] names, and always false if that is X-Forwarded-For. has reports whether
// the request has a header.
func (r *Resolver) PassedOn(has func(header string) bool) bool {
	return !strings.EqualFold(r.header, forwardedFor) && slices.ContainsFunc(passedOn, has)
}

// forwardedNodes returns the for= addresses in Forwarded headers (RFC 7239):
//
//	Forwarded: for=192.0.2.60;proto=http, for="[2001:db8::17]:4711"
//
// Each element of the list gives one entry, which is an invalid address if the element has none. A header value with an unclosed
// quote gives a single invalid entry, since a client may have written the quote to hide what the proxies append.
func forwardedNodes(values []string) (nodes []string) {
	for _, value := range values {
		if _, _, _, open := cutUnquoted(value, 0); open {
			nodes = append(nodes, "an open quote")
			continue
		}
		for more := true; more; {
			var element string
			element, value, more, _ = cutUnquoted(value, ',')
			node := "-"
			if strings.TrimSpace(element) == "" {
				node = ""
			}
			for pairs := true; pairs; {
				var pair string
				pair, element, pairs, _ = cutUnquoted(element, ';')
				if name, v, ok := strings.Cut(pair, "="); ok && strings.EqualFold(strings.TrimSpace(name), "for") {
					node = strings.ReplaceAll(strings.Trim(v, " \t\""), ",", " ") // walk splits at commas
				}
			}
			nodes = append(nodes, node)
		}
	}
	return nodes
}

// cutUnquoted cuts s at the first separator outside of quotes. quoted reports whether s ends within quotes.
func cutUnquoted(s string, separator byte) (before, after string, found, quoted bool) {
	for i := 0; i < len(s); i++ {
		switch c := s[i]; {
		case c == '\\' && quoted:
			i++
		case c == '"':
			quoted = !quoted
		case c == separator && !quoted:
			return s[:i], s[i+1:], true, false
		}
	}
	return s, "", false, quoted
}

// walk reads the list of addresses from the right, beginning with the peer o, and returns the first one that
// is no trusted proxy. If there is none, the leftmost address counts. An entry that is no address ends the
// walk. Then the address to its right counts, which is that of the proxy that wrote the entry.
func (r *Resolver) walk(o origin, forwardedFor []string) origin {
	if strings.EqualFold(r.header, forwarded) {
		forwardedFor = forwardedNodes(forwardedFor)
	}
	o.known, o.doubt = false, doubt{r.header, allEmpty}
	gap, empty := false, false // whether any entry so far is empty, and whether the last one is
	for i := len(forwardedFor) - 1; i >= 0; i-- {
		rest, more := forwardedFor[i], true
		for more {
			var entry string
			if comma := strings.LastIndexByte(rest, ','); comma >= 0 {
				rest, entry = rest[:comma], rest[comma+1:]
			} else {
				entry, more = rest, false
			}
			entry = strings.Trim(entry, " \t\"'")
			empty = entry == ""
			if empty {
				gap = true
				continue
			}
			next, ok := parseEntry(entry)
			if !ok {
				o.known, o.doubt = false, doubt{r.header, fmt.Sprintf("has %.40q where an address should be", entry)}
				return o
			}
			o.addr = next
			o.known = true
			o.doubt = nil
			o.here = o.here && onLoopback(next)
			if gap {
				o.doubt = doubt{r.header, gapped}
			}
			if !contains(r.proxies, next) {
				return o
			}
		}
	}
	if empty && o.doubt == nil {
		o.doubt = doubt{r.header, firstEmpty}
	}
	return o
}

// parseEntry reads an address as proxies write it: alone, in brackets, or with a colon and a port. The port
// may be missing after its colon, unless it follows an IPv6 address without brackets, as CloudFront sends it.
func parseEntry(s string) (netip.Addr, bool) {
	if addr, err := netip.ParseAddr(s); err == nil {
		return normalize(addr), true
	}
	host, port := s, ""
	if colon := strings.LastIndexByte(s, ':'); colon > strings.LastIndexByte(s, ']') {
		host, port = s[:colon], s[colon+1:]
	}
	inner, bracketed := strings.CutPrefix(host, "[")
	if bracketed {
		inner, bracketed = strings.CutSuffix(inner, "]")
	}
	addr, err := netip.ParseAddr(inner)
	wellFormed := bracketed == addr.Is6() || !bracketed && port != ""
	return normalize(addr), err == nil && wellFormed && strings.Trim(port, "0123456789") == ""
}
