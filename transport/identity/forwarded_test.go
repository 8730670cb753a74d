package identity

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"github.com/tokenring/tokenring/test/support/golden"
)

// If a trusted proxy does not name its client in a way that can be read, the client gets none of the trust
// that the proxy has. Unidentified is called with the proxy and the reason.
func TestUnidentifiedClients(t *testing.T) {
	tokens, err := ParseTokens([]byte("anonymous: false\n" + strings.TrimPrefix(tokenFile, "\nanonymous: false\n")))
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		name         string
		forwardedFor []string
		key, cause   string // cause is the entry or header at fault, or "" if the client is known
		trusted      bool
	}{
		{"the proxy itself", nil, "127.0.0.1", "", true},
		{"a client on the proxy's machine", []string{"127.0.0.1"}, "127.0.0.1", "", true},
		{"a caller behind the proxy", []string{"192.0.2.77"}, "192.0.2.77", "", true},
		{"a caller with quotes and a port", []string{`"192.0.2.77:4711"`}, "192.0.2.77", "", true},
		{"unknown", []string{"unknown"}, "127.0.0.1", `"unknown"`, false},
		{"Unix socket", []string{"unix:"}, "127.0.0.1", `"unix:"`, false},
		{"hidden", []string{"_hidden, 127.0.0.1"}, "127.0.0.1", `"_hidden"`, false},
		{"unknown right of a caller", []string{"192.0.2.77, unknown"}, "127.0.0.1", `"unknown"`, false},
		{"unknown left of a caller", []string{"unknown, 192.0.2.77"}, "192.0.2.77", "", true},
		{"nothing", []string{""}, "127.0.0.1", "X-Forwarded-For", false},
		{"commas", []string{" ,", `""`}, "127.0.0.1", "X-Forwarded-For", false},
		{"an address that the client may have written", []string{"192.0.2.77, "}, "192.0.2.77", "X-Forwarded-For", false},
		{"loopback that the client may have written", []string{"127.0.0.1", ""}, "127.0.0.1", "X-Forwarded-For", false},
		{"an empty client behind two proxies", []string{", 127.0.0.1"}, "127.0.0.1", "X-Forwarded-For", false},
		{"an empty line before that of a proxy", []string{"", "127.0.0.1"}, "127.0.0.1", "X-Forwarded-For", false},
		{"a stranger and a comma", []string{"203.0.113.9,"}, "203.0.113.9", "", false},
		{"a very long word", []string{strings.Repeat("x", 5000)}, "127.0.0.1", `xxxx"`, false},
	} {
		config := Config{TrustedProxies: mustPrefixes(t, "127.0.0.0/8"), TrustedCallers: mustPrefixes(t, "127.0.0.0/8,192.0.2.77")}
		told := ""
		config.Unidentified = func(proxy netip.Addr, err error) {
			if told = err.Error(); proxy.String() != "127.0.0.1" || len(told) > 200 {
				t.Errorf("%s: told of %v, %.300v", c.name, proxy, err)
			}
		}
		peer := netip.MustParseAddr("127.0.0.1")
		got := New(config).Resolve(peer, c.forwardedFor)
		if got.Key() != c.key || got.Trusted != c.trusted || !strings.Contains(told, c.cause) || (told == "") != (c.cause == "") {
			t.Errorf("%s: %+v, told %q, want the key %s, trusted %t, told %q", c.name, got, told, c.key, c.trusted, c.cause)
		}
		if c.cause != "" {
			golden.Text(t, c.name, told)
		}
		if c.cause != "" && got.Doubt == nil {
			t.Errorf("%s: nothing says why the client is not trusted", c.name)
		}

		// The certificate of the proxy does not make such a client trusted, either.
		config.Tokens = tokens
		client, err := New(config).Admit(Evidence{Peer: peer, ForwardedFor: c.forwardedFor, Certified: true})
		if own := c.cause == "" && c.key == "127.0.0.1"; own != (err == nil) || own && !client.Trusted {
			t.Errorf("%s: with the certificate of the proxy: %+v, %v", c.name, client, err)
		}

		// The client is still trusted if all clients are, or if it shows a token of its own.
		config.TrustClientID = true
		if !New(config).Resolve(peer, c.forwardedFor).Trusted {
			t.Errorf("%s: is not everybody", c.name)
		}
		config.TrustClientID = false
		if client, err := New(config).Admit(Evidence{Peer: peer, ForwardedFor: c.forwardedFor, Authorization: "Bearer checks-for-others"}); err != nil || !client.Trusted {
			t.Errorf("%s: with a token: %+v, %v", c.name, client, err)
		}
	}
}

// The loopback networks in TrustedCallers only count if the client and the node are on the same machine.
// Other networks there always count, even for a loopback address.
func TestLocalCallers(t *testing.T) {
	const byDefault = "127.0.0.0/8,::1/128"
	for _, c := range []struct {
		callers, peer, local, forwardedFor string
		trusted                            bool
	}{
		{byDefault, "127.0.0.1", "127.0.0.1", "", true},
		{byDefault, "127.0.0.1", "127.0.0.53", "", true},
		{byDefault, "::1", "::1", "", true},
		{byDefault, "::ffff:127.0.0.1", "::ffff:127.0.0.1", "", true},
		{byDefault, "127.0.0.1", "10.1.2.3", "", false}, // from a sidecar, asked at the pod's address
		{byDefault, "::1", "2001:db8::1", "", false},
		{byDefault, "127.0.0.6", "127.0.0.1", "", false},
		{byDefault, "127.0.0.6", "10.1.2.3", "", false},
		{byDefault, "::ffff:127.0.0.6", "::ffff:127.0.0.1", "", false},
		{byDefault, "127.0.0.1", "127.0.0.1", "127.0.0.1", true},
		{byDefault, "127.0.0.6", "127.0.0.1", "127.0.0.1", false},
		{byDefault, "127.0.0.1", "10.1.2.3", "127.0.0.1", false},
		{byDefault, "127.0.0.1", "127.0.0.1", "127.0.0.6", false},            // nginx behind a sidecar
		{byDefault, "127.0.0.1", "127.0.0.1", "127.0.0.1, 127.0.0.6", false}, // the client wrote the first one
		{byDefault, "127.0.0.1", "127.0.0.1", "127.0.0.1, 10.0.0.2", false},  // a client on the machine of another proxy
		{byDefault, "10.0.0.2", "10.1.2.3", "127.0.0.1", false},
		{byDefault + ",10.9.9.9", "127.0.0.6", "127.0.0.1", "", false}, // as people add a caller to the default
		{byDefault + ",10.9.9.9", "10.9.9.9", "10.1.2.3", "", true},
		{byDefault + ",127.0.0.6", "127.0.0.6", "10.1.2.3", "", true}, // named by itself
		{"127.0.0.1", "127.0.0.1", "10.1.2.3", "", true},
		{"0.0.0.0/0", "127.0.0.6", "10.1.2.3", "", true},
		{"", "127.0.0.1", "127.0.0.1", "", false},
	} {
		r := New(Config{TrustedProxies: mustPrefixes(t, "127.0.0.0/8,10.0.0.2"), TrustedCallers: mustPrefixes(t, c.callers)})
		e := Evidence{Peer: netip.MustParseAddr(c.peer), Local: netip.MustParseAddr(c.local)}
		if c.forwardedFor != "" {
			e.ForwardedFor = []string{c.forwardedFor}
		}
		client, err := r.Admit(e)
		if err != nil || client.Trusted != c.trusted {
			t.Errorf("callers %q: from %s to %s for %q: %+v, %v, want trusted %t", c.callers, c.peer, c.local, c.forwardedFor, client, err, c.trusted)
		}
		if doubt := !c.trusted && c.callers != ""; doubt != (client.Doubt != nil) {
			t.Errorf("callers %q: from %s to %s for %q: doubt %v", c.callers, c.peer, c.local, c.forwardedFor, client.Doubt)
		}
	}
}

// Each header names the client in its own form, and a client cannot choose its address in any of them.
func TestClientHeaders(t *testing.T) {
	for _, c := range []struct {
		header string
		values []string
		passed bool
		want   string // key
		cause  string // the entry or header at fault, or "" if the client is identified
	}{
		{"CF-Connecting-IP", []string{"203.0.113.9"}, false, "203.0.113.9", ""},
		{"cf-connecting-ip", []string{"2001:db8:1:2::3"}, false, "2001:db8:1:2::/64", ""},
		{"True-Client-IP", []string{"somebody"}, false, "10.0.0.1", `"somebody"`},
		{"CF-Connecting-IP", nil, true, "10.0.0.1", "CF-Connecting-IP"},
		{"CF-Connecting-IP", nil, false, "10.0.0.1", ""}, // the proxy itself asks, as for the node's health

		{"Forwarded", []string{"for=203.0.113.9;proto=http;by=203.0.113.43"}, false, "203.0.113.9", ""},
		{"forwarded", []string{`proto=https; For="[2001:db8:1:2::3]:4711"`}, false, "2001:db8:1:2::/64", ""},
		{"Forwarded", []string{`for=1.1.1.1, for="203.0.113.9:80";proto="a,b;c", for=10.0.0.2`}, false, "203.0.113.9", ""},
		{"Forwarded", []string{"for=1.1.1.1", "for=203.0.113.9"}, false, "203.0.113.9", ""},
		{"Forwarded", []string{"for=203.0.113.9, for=unknown"}, false, "10.0.0.1", `"unknown"`},
		{"Forwarded", []string{"for=_hidden"}, false, "10.0.0.1", `"_hidden"`},
		{"Forwarded", []string{"for=203.0.113.9, proto=https"}, false, "10.0.0.1", "Forwarded"},
		{"Forwarded", []string{"for=203.0.113.9,"}, false, "203.0.113.9", ""},
		{"Forwarded", []string{""}, false, "10.0.0.1", "Forwarded"},
		{"Forwarded", []string{"203.0.113.9"}, false, "10.0.0.1", "Forwarded"},
		// The client has written an open quote, and the proxy appends the rest.
		{"Forwarded", []string{`for=1.1.1.1;x=", for=203.0.113.9`}, false, "10.0.0.1", "quote"},
		{"Forwarded", []string{`for=1.1.1.1;x=", for="[2001:db8::1]"`}, false, "10.0.0.1", "quote"},
		{"Forwarded", []string{`for=1.1.1.1;x="\", for=203.0.113.9`}, false, "10.0.0.1", "quote"},
		{"Forwarded", []string{`for=1.1.1.1;x="`, "for=203.0.113.9"}, false, "203.0.113.9", ""},
	} {
		told := ""
		r := New(Config{
			TrustedProxies: mustPrefixes(t, "10.0.0.0/8"), TrustedCallers: mustPrefixes(t, "10.0.0.1"), Header: c.header,
			Unidentified: func(_ netip.Addr, err error) { told = err.Error() },
		})
		got, err := r.Admit(Evidence{Peer: netip.MustParseAddr("10.0.0.1"), ForwardedFor: c.values, Passed: c.passed})
		if err != nil || got.Key() != c.want || !strings.Contains(told, c.cause) || (told == "") != (c.cause == "") {
			t.Errorf("%s: %q is %s, told %q, %v; want %s, told %q", c.header, c.values, got.Key(), told, err, c.want, c.cause)
		}
		if c.cause != "" {
			golden.Text(t, fmt.Sprint(c.header, c.values), told)
		}
		if got.Trusted != (c.want == "10.0.0.1" && c.cause == "") {
			t.Errorf("%s: %q makes the client trusted: %t", c.header, c.values, got.Trusted)
		}
	}
}

// If a request of a gateway shows that a setting is missing, Advise is called.
func TestAdvice(t *testing.T) {
	var advice string
	r := New(Config{TrustedProxies: mustPrefixes(t, "10.0.0.1"), Advise: func(s string) { advice = s }})
	proxy, other := netip.MustParseAddr("10.0.0.1"), netip.MustParseAddr("10.0.0.2")
	for _, c := range []struct {
		ask  func()
		want string
	}{
		{func() { r.ResolveFor(Evidence{Peer: proxy, ForwardedFor: []string{"203.0.113.9"}}) }, ""},
		{func() { r.ResolveFor(Evidence{Peer: other}) }, ""},
		{func() { r.ResolveFor(Evidence{Peer: other, ForwardedFor: []string{"203.0.113.9"}}) }, "10.0.0.2"},
		{func() { r.NamedBy("X-Api-Key", proxy, "secret") }, ""},
		{func() { r.NamedBy("X-Real-Ip", other, "203.0.113.9") }, ""},
		{func() { r.NamedBy("x-forwarded-for", proxy, "203.0.113.9") }, ""},
		{func() { r.NamedBy("X-Real-Ip", proxy, "203.0.113.9") }, "--client-ip-header X-Real-Ip"},
	} {
		advice = ""
		if c.ask(); !strings.Contains(advice, c.want) || (advice == "") != (c.want == "") {
			t.Errorf("advised %q, want %q", advice, c.want)
		}
		if c.want != "" {
			golden.Text(t, c.want, advice)
		}
	}
}
