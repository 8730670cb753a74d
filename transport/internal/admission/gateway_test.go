package admission

import (
	"net/netip"
	"testing"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node"
	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/ring"
	"github.com/tokenring/tokenring/transport/identity"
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
