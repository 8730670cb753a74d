package httpapi

import (
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node"
	"github.com/tokenring/tokenring/transport/identity"
)

func identify(limit string) string {
	if limit == "per-key" {
		return "X-Api-Key"
	}
	return ""
}

func TestAuthorizeKeys(t *testing.T) {
	for _, c := range []struct {
		name, raw, key string
	}{
		{"IP", get("/v1/authorize/api", "X-Forwarded-For: 203.0.113.9"), "203.0.113.9"},
		{"IP, a header that is another limit's", get("/v1/authorize/api", "X-Api-Key: k", "X-Forwarded-For: 203.0.113.9"), "203.0.113.9"},
		{"any method", raw("DELETE", "/v1/authorize/api", ""), "127.0.0.1"},
		{"with a body", post("/v1/authorize/api", "a=b", "Content-Type: text/plain"), "127.0.0.1"},
		{"with what the gateway's client asked", get("/v1/authorize/api?limit=x&key=%zz"), "127.0.0.1"},
		{"with the path that the gateway's client asked for", get("/v1/authorize/api/some/path,x//%2F?deny_status=200&limit=%zz"), "127.0.0.1"},
		{"with no more than a slash", get("/v1/authorize/api/"), "127.0.0.1"},
		{"header", get("/v1/authorize/per-key", "x-api-key: k 1"), "k 1"},
		{"the same header twice", get("/v1/authorize/per-key", "X-Api-Key: a", "X-Api-Key: a"), "a"},
		{"no header", get("/v1/authorize/per-key", "X-Forwarded-For: 203.0.113.9"), "203.0.113.9"},
		{"empty header", get("/v1/authorize/per-key", "X-Api-Key: "), "127.0.0.1"},
		{"another client's address", get("/v1/authorize/per-key", "X-Api-Key: 198.51.100.1"), "127.0.0.1"},
		{"another client's network", get("/v1/authorize/per-key", "X-Api-Key: 2001:db8::/64"), "127.0.0.1"},
	} {
		l := &limiter{answer: byName}
		_, addr := start(t, Config{Limiter: l, Identify: identify})
		conn := dial(t, addr)
		conn.send(c.raw)
		if res := conn.receive("GET"); res.StatusCode != 200 || res.body != "" || res.Header.Get("X-RateLimit-Remaining") != "19" {
			t.Errorf("%s: %d %q %v", c.name, res.StatusCode, res.body, res.Header)
		}
		if got := l.checks(); len(got) != 1 || got[0].Key != c.key || got[0].Cost != 1 {
			t.Errorf("%s: asked %+v, want the key %q", c.name, got, c.key)
		}
	}
	for _, long := range []string{strings.Repeat("t", 1025), "\xff"} {
		l := &limiter{answer: byName}
		_, addr := start(t, Config{Limiter: l, Identify: identify})
		conn := dial(t, addr)
		conn.send(get("/v1/authorize/per-key", "X-Api-Key: "+long))
		conn.receive("GET")
		if got := l.checks(); len(got) != 1 || !strings.HasPrefix(got[0].Key, "sha256:") || len(got[0].Key) != len("sha256:")+64 {
			t.Errorf("a value that is no key: asked %+v, want its hash", got)
		}
	}
}

func TestAuthorizeBelievesOnlyProxies(t *testing.T) {
	l := &limiter{answer: byName}
	_, addr := start(t, Config{Limiter: l, Identify: identify, Identity: identity.New(identity.Config{
		TrustedProxies: []netip.Prefix{netip.MustParsePrefix("192.0.2.0/24")}, TrustClientID: true,
	})})
	conn := dial(t, addr)
	conn.send(get("/v1/authorize/per-key", "X-Api-Key: k", "X-Forwarded-For: 203.0.113.9"))
	conn.receive("GET")
	if got := l.checks(); !slices.Equal(got, []node.Check{{Limit: "per-key", Key: "127.0.0.1", Cost: 1, Identified: true}}) {
		t.Errorf("asked %+v, want the address of the peer", got)
	}
}

func TestAuthorizeSeveralLimits(t *testing.T) {
	l := &limiter{answer: byName}
	_, addr := start(t, Config{Limiter: l, Identify: identify})
	conn := dial(t, addr)
	conn.send(get("/v1/authorize/api,per-key", "X-Api-Key: k", "X-Forwarded-For: 203.0.113.9"))
	conn.receive("GET")
	want := []node.Check{{Limit: "api", Key: "203.0.113.9", Cost: 1, Identified: true, Joint: true, Itemized: true}, {Limit: "per-key", Key: "k", Cost: 1, Identified: true, Itemized: true}}
	if got := l.checks(); !slices.Equal(got, want) {
		t.Errorf("asked %+v, want %+v", got, want)
	}
}

func TestShadowDenied(t *testing.T) {
	_, addr := start(t, Config{})
	for limit, want := range map[string]string{"shadow": "true", "api": ""} {
		conn := dial(t, addr)
		conn.send(get("/v1/check?limit=" + limit))
		res := conn.receive("GET")
		if res.StatusCode != 200 || res.Header.Get("X-RateLimit-Shadow-Denied") != want || strings.Contains(res.body, `"shadow_denied":true`) != (want != "") {
			t.Errorf("%s: %d %v %s", limit, res.StatusCode, res.Header, res.body)
		}
	}
}

func TestAuthorizeStatus(t *testing.T) {
	_, addr := start(t, Config{})
	for _, c := range []struct {
		target     string
		status     int
		retryAfter string
	}{
		{"/v1/authorize/api?deny_status=403", 200, ""},
		{"/v1/authorize/denied", 429, "2"},
		{"/v1/authorize/denied?deny_status=403", 403, "2"},
		{"/v1/authorize/denied?a=%zz&deny_status=404&deny_status=200", 404, "2"},
		{"/v1/authorize/partners", 200, ""},
		{"/v1/authorize/lost", 200, ""},
	} {
		conn := dial(t, addr)
		conn.send(get(c.target))
		res := conn.receive("GET")
		mediaType := map[int]string{404: "text/plain"}[c.status] // an error with this status has JSON
		if res.StatusCode != c.status || res.body != "" || res.Header.Get("Retry-After") != c.retryAfter || res.Header.Get("Content-Type") != mediaType {
			t.Errorf("%s: %d %q %v, want %d without a body, Retry-After %q", c.target, res.StatusCode, res.body, res.Header, c.status, c.retryAfter)
		}
	}
	conn := dial(t, addr)
	conn.send(get("/v1/authorize/apo"))
	conn.receive("GET").wantError(t, "apo", 404, "unknown_limit", (&node.UnknownLimitError{Name: "apo"}).Error())
	for _, target := range []string{"api?deny_status=200", "denied?deny_status=503", "api?deny_status=no"} {
		conn := dial(t, addr)
		conn.send(get("/v1/authorize/" + target))
		conn.receive("GET").wantGoldenError(t, target, 400, "invalid_argument", "deny_status:")
	}
}

// The service behind the gateway may read either header.
func TestAuthorizeCountsBothKeysOfARepeatedHeader(t *testing.T) {
	l := &limiter{answer: byName}
	_, addr := start(t, Config{Limiter: l, Identify: identify})
	conn := dial(t, addr)
	conn.send(get("/v1/authorize/per-key,api", "X-Api-Key: a", "X-Api-Key: b", "X-Api-Key: c"))
	conn.receive("GET")
	if got := l.checks(); len(got) != 3 || got[0].Key != "a" || got[2].Limit != "per-key" || got[2].Key != "c" {
		t.Errorf("asked %+v, expected the keys a and c of per-key", got)
	}
}

// Two values of the header may stand for one key. An error would let the client past a gateway that fails open.
func TestRepeatedHeaderWithOneKey(t *testing.T) {
	long := strings.Repeat("k", bucket.MaxKeyBytes+1)
	for _, values := range [][2]string{{"192.0.2.1", "192.0.2.2"}, {"", "192.0.2.1"}, {long, bucket.KeyOf(long)}, {bucket.KeyOf(long), long}} {
		inBubble(t, "limits: [{name: per-key, rate: 1/s, burst: 1, secret: true}]", Config{}, func(t *testing.T, b *bubble) {
			b.expect(b.send(get("/v1/authorize/per-key", "X-Api-Key: "+values[0], "X-Api-Key: "+values[1])), 200, 0)
			real := slices.MaxFunc(values[:], func(a, b string) int { return len(a) - len(b) })
			b.expect(b.send(get("/v1/authorize/per-key", "X-Api-Key: "+real)), 429, 0)
		})
	}
}
