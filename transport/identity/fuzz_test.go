package identity

import (
	"net/netip"
	"slices"
	"testing"
	"unicode/utf8"

	"github.com/tokenring/tokenring/bucket"
)

// Any header value by which a gateway identifies a client gives a valid key, or none, and never the key of an
// address.
func FuzzNamed(f *testing.F) {
	for _, seed := range []string{"", "user:123", "203.0.113.9", "2001:db8:1:2::/64", "::ffff:10.0.0.1", "\xff", "10.0.0.1 ", "2001:db8::1%x"} {
		f.Add(seed)
	}
	r := resolver(f)
	proxy, client := netip.MustParseAddr("10.0.0.1"), netip.MustParseAddr("203.0.113.9")
	f.Fuzz(func(t *testing.T, value string) {
		if got := r.Named(client, value); got != "" {
			t.Errorf("%q: a peer that is no proxy has named %q", value, got)
		}
		got := r.Named(proxy, value)
		if len(got) > bucket.MaxKeyBytes || !utf8.ValidString(got) {
			t.Errorf("%q became the key %q", value, got)
		}
		_, noAddress := netip.ParseAddr(got)
		if _, noNetwork := netip.ParsePrefix(got); noAddress == nil || noNetwork == nil {
			t.Errorf("%q became the key of an address, %q", value, got)
		}
	})
}

// Networks that are accepted can be printed and read again as the same ones, and contain their own address.
func FuzzPrefixes(f *testing.F) {
	for _, seed := range []string{"", "10.0.0.0/8, ::1", "::ffff:10.0.0.0/104", "::ffff:0:0/95", "2001:db8::/32,,", "fe80::1%eth0", "0.0.0.0/0"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, list string) {
		all, err := ParsePrefixes(list)
		if err != nil {
			if all != nil {
				t.Errorf("%q is refused (%v), and read as %v", list, err, all)
			}
			return
		}
		var texts []string
		for _, p := range all {
			texts = append(texts, p.String())
			if addr := normalize(p.Addr()); !contains(normalizeAll([]netip.Prefix{p}), addr) {
				t.Errorf("%v of %q does not hold %v", p, list, addr)
			}
		}
		if again, err := ParsePrefixes(texts...); err != nil || !slices.Equal(again, all) {
			t.Errorf("%q is read as %v, and that as %v (%v)", list, all, again, err)
		}
	})
}
