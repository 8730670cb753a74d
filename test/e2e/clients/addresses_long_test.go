//go:build linux && long

package clients

import (
	"net/netip"
	"strings"
	"testing"

	"github.com/tokenring/tokenring/test/support/testseed"
	"github.com/tokenring/tokenring/transport/identity"
)

// The middleware finds the same key as a node, for random headers of proxies and of clients that lie.
func TestAddressesAsOnANode(t *testing.T) {
	peers := []string{"10.0.0.7", "::ffff:10.0.0.7", "203.0.113.7", "fd00::1", "::1", "fe80::1%eth0", "2001:db8:1:2:a:b:c:d", "2001::1:a:b:c:d"}
	entries := append([]string{
		"", " ", "unknown", "_hidden", "10.1.2.3", "10.1.2.3:4711", "10.1.2.3:", "10.1.2.3:x", "192.0.2.60", "'192.0.2.61'", `"192.0.2.62"`,
		"[192.0.2.63]", "192.0.2.064", "192.0.2", "192.0.2.1%eth0", "2001:DB8::17", "[2001:db8::17]", `"[2001:db8::17]:4711"`, "[fd00::2]:", "[fd00::2",
		"2001:db8::17:4711", "::ffff:c000:201", "[::ffff:10.9.9.9]:1", "1:2:3:4:5:6:1.2.3.4", "::", "0:0:1::", "fe80::1%", "fe80::1%a:b", "١.٢.٣.٤",
		"2001:db8:1:2:3:4:5:6:443", "2001:db8::17:52001", "2001:db8:1:2:3:4:5:6:", "::ffff:192.0.2.9:80", "10.1.2.3:80:80", "[fd00::2]:1:2", ":80",
		`"`, `"a,b"`, `"a\",b"`, "192.0.2.0/24", "1.2.3.4 5.6.7.8", "172.16.3.4",
	}, peers...)
	forms := []string{"for=$", "For=$;proto=https", "by=10.0.0.1; for = $", "proto=http", "for=1.1.1.1;for=$", "$"}
	proxies := [][]string{{"10.0.0.0/8, fd00::/8", "::1"}, {"::ffff:10.0.0.0/104", "172.16.3.9/12"}, {"::/0"}, {"0.0.0.0/0"}, {}}

	random := testseed.Rand(t)
	cases := make([]command, 3000)
	for i := range cases {
		c := command{Op: "address", Proxies: proxies[random.IntN(len(proxies))], Peer: peers[random.IntN(len(peers))]}
		c.Header = []string{"X-Forwarded-For", "Forwarded", "CF-Connecting-IP"}[random.IntN(3)]
		list := make([]string, random.IntN(4))
		for j := range list {
			if list[j] = entries[random.IntN(len(entries))]; c.Header == "Forwarded" {
				list[j] = strings.Replace(forms[random.IntN(len(forms))], "$", list[j], 1)
			}
		}
		c.Forwarded = strings.Join(list, []string{",", ", "}[random.IntN(2)])
		cases[i] = c
	}
	each(t, []string{"asyncio", "nodejs"}, func(t *testing.T, d *driver) {
		for _, c := range cases {
			trusted, err := identity.ParsePrefixes(c.Proxies...)
			must(t, err)
			node := identity.New(identity.Config{TrustedProxies: trusted, Header: c.Header})
			expected := node.Resolve(netip.MustParseAddr(c.Peer), []string{c.Forwarded}).Key()
			if r := (client{driver: d}).run(c); r.Key != expected {
				t.Fatalf("from %s with %s: %s behind %q: %q %s, expected %s", c.Peer, c.Header, c.Forwarded, c.Proxies, r.Key, r.Failure, expected)
			}
		}
	})
}
