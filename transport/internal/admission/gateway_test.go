package admission

import (
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node"
	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/node/report"
	"github.com/tokenring/tokenring/ring"
	"github.com/tokenring/tokenring/transport/identity"
	"github.com/tokenring/tokenring/transport/internal/checkup"
	"github.com/tokenring/tokenring/transport/request"
)

// repeated are the values of the only header that a limit reads.
type repeated []string

func (r repeated) Peek(string) []byte { return []byte(r[0]) }

func (r repeated) PeekAll(string) (all [][]byte) {
	for _, value := range r {
		all = append(all, []byte(value))
	}
	return all
}

func TestBannedKeyAmongTwoHeaders(t *testing.T) {
	set, err := limits.Parse([]byte("limits: [{name: api, rate: 100/s, max_wait: 1s, identify: header:X-Api-Key}]"), limits.Allow)
	if err != nil {
		t.Fatal(err)
	}
	n := node.New(node.Config{ID: "a", Limits: set, Store: node.Memory(bucket.New(bucket.Config{Shards: ring.Partitions}))})
	registry := limits.NewRegistry(limits.RegistryConfig{Read: set, OnChange: n.SetLimits})
	if _, err := registry.PutLayer("", limits.Ban, limits.ID{Limit: "api", Key: "banned"}, 0, time.Time{}); err != nil {
		t.Fatal(err)
	}
	gateway := identity.Evidence{Peer: netip.IPv6Loopback()}
	who := identity.New(identity.Config{TrustedProxies: []netip.Prefix{identity.Network(gateway.Peer)}})
	g := New(Config{Limiter: n, Identity: who, Identify: n.Identify})
	for _, wait := range []*int64{nil, new(int64(500))} {
		for _, c := range []struct {
			sent    repeated
			allowed bool
		}{{repeated{"good", "banned"}, false}, {repeated{"banned", "good"}, false}, {repeated{"good", "other"}, true}} {
			checks, _, err := g.AppendForGateway(nil, gateway, c.sent, GatewayRequest{Limits: []string{"api"}, MaxWaitMS: wait})
			if err != nil {
				t.Fatal(err)
			}
			answers := make([]node.Answer, len(checks))
			g.Decide(t.Context(), identity.Client{}, 0, checks, answers)
			if got, _ := request.FirstResponse(checks, answers); got.Err != nil || got.Allowed != c.allowed {
				t.Errorf("%q, with a wait %t: %+v", c.sent, wait != nil, got.Answer)
			}
		}
	}
}

func TestUntrustedProxyIsReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		trusted, other := netip.MustParseAddr("192.0.2.1"), netip.MustParseAddr("192.0.2.2")
		who := identity.New(identity.Config{TrustedProxies: []netip.Prefix{identity.Network(trusted)}})
		g := New(Config{Identity: who, Identify: func(string) string { return "X-Api-Key" }})
		send := func(n int, peer netip.Addr, forwardedFor ...string) {
			for range n {
				e := identity.Evidence{Peer: peer, ForwardedFor: forwardedFor}
				if _, _, err := g.AppendForGateway(nil, e, repeated{"key"}, GatewayRequest{Limits: []string{"a", "b"}}); err != nil {
					t.Fatal(err)
				}
			}
		}
		findings := func() checkup.Findings {
			return checkup.OfRefused(map[string][]report.RefusedCaller{"a": g.config.Refusals.Recent()})
		}
		wantOne := func(level checkup.Level, text string) {
			t.Helper()
			found := findings()
			if len(found) != 1 || found[0].Level != level || !strings.Contains(found[0].Text, text) {
				t.Fatalf("got %v, want level %d and %q", found, level, text)
			}
		}

		send(checkup.Repeats, trusted, "198.18.0.1")
		send(checkup.Repeats, other)
		if found := findings(); len(found) > 0 {
			t.Fatalf("a trusted proxy and a direct visitor: %v", found)
		}
		send(checkup.Repeats-1, other, "198.18.0.1")
		wantOne(checkup.Hint, other.String())
		send(1, other, "198.18.0.1")
		wantOne(checkup.Fault, other.String())
		wantOne(checkup.Fault, "share one bucket")
		time.Sleep(time.Minute)
		if found := findings(); len(found) > 0 {
			t.Fatalf("a minute after the last request: %v", found)
		}

		for range 2 * checkup.MaxCallers {
			other = other.Next()
			send(checkup.Repeats, other, "198.18.0.1")
		}
		g.RefusedGateway(other, []string{"a"}, identity.ErrToken)
		if found := findings(); len(found) != 2 {
			t.Errorf("many untrusted proxies and a refused caller: %v", found)
		}
	})
}
