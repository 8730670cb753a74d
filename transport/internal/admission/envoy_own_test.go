package admission

import (
	"net/netip"
	"testing"

	"github.com/tokenring/tokenring/transport/identity"
)

func TestEnvoyOnAMachineWithAPublicAddress(t *testing.T) {
	before := ownAddresses
	t.Cleanup(func() { ownAddresses = before })
	ownAddresses = func() map[string]bool { return map[string]bool{"198.51.100.7": true} }
	g := New(Config{Identity: identity.New(identity.Config{TrustedProxies: prefixes("127.0.0.0/8", "10.0.0.5/32")})})
	for _, c := range []struct {
		peer, forwarded string
		admitted        bool
	}{
		{"127.0.0.1", "198.51.100.7", true},
		{"127.0.0.1", "198.51.100.8", false},
		{"127.0.0.1", "198.51.100.7, 198.51.100.8", false},
		{"10.0.0.5", "198.51.100.7", false},
	} {
		e := identity.Evidence{Peer: netip.MustParseAddr(c.peer), ForwardedFor: []string{c.forwarded}}
		if _, err := g.AdmitEnvoy(new(EnvoyCallers), e); (err == nil) != c.admitted || g.TrustsEnvoy(new(EnvoyCallers), e) != c.admitted {
			t.Errorf("%+v: %v", c, err)
		}
	}
}
