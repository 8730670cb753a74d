package node

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/ring"
	"github.com/tokenring/tokenring/test/support/property"
)

// A commandedNode has a limit api, which commands edit.
type commandedNode struct {
	*Node
	*limits.Registry
}

func newCommandedNode(t rapid.TB, fields string) commandedNode {
	set, err := limits.Parse([]byte("limits: [{name: api, "+fields+"}]"), limits.Allow)
	if err != nil {
		t.Fatal(err)
	}
	n := New(Config{ID: "a", Limits: set, Store: Memory(bucket.New(bucket.Config{Shards: ring.Partitions}))})
	return commandedNode{n, limits.NewRegistry(limits.RegistryConfig{Node: "a", Read: set, OnChange: n.SetLimits})}
}

// A keyEdit is one of the four things that can be set for a key of a limit with a quota of 100.
type keyEdit struct {
	name  string
	set   func(commandedNode, limits.ID) error
	undo  func(commandedNode, limits.ID) error
	quota int64 // while it applies; 0 for a ban
}

func layerEdit(kind string, quota int64) keyEdit {
	set := func(n commandedNode, id limits.ID) error {
		_, err := n.PutLayer("", kind, id, 50, time.Time{})
		return err
	}
	undo := func(n commandedNode, id limits.ID) error {
		_, err := n.DeleteLayer("", kind, id)
		return err
	}
	return keyEdit{kind, set, undo, quota}
}

func overrideEdit(name, more string) keyEdit {
	set := func(n commandedNode, id limits.ID) error {
		return n.PutOverride("", id, []byte("{quota: 7/day"+more+"}"))
	}
	return keyEdit{name, set, func(n commandedNode, id limits.ID) error { return n.Delete("", id) }, 7}
}

var (
	layerEdits = []keyEdit{layerEdit(limits.Ban, 0), layerEdit(limits.Grant, 150)}
	keyEdits   = append(layerEdits, overrideEdit("override", ""), overrideEdit("boost", ", expires: 2200-01-01"))
)

// expectApplies sets an edit for one key, and expects it to apply to the checks of another until it is undone, and not to a stranger.
func (e keyEdit) expectApplies(t *rapid.T, n commandedNode, named, sent string) {
	expect := func(when, key string, quota int64) {
		a := n.one(t.Context(), Check{Limit: "api", Key: key, Cost: 1})
		if a.Err != nil || a.Burst != quota || a.Allowed != (quota > 0) || (a.BannedFor != 0) != (quota == 0) {
			t.Fatalf("%s the %s of %q, a check of %q gets %+v, expected a quota of %d", when, e.name, named, key, a, quota)
		}
	}
	id := limits.ID{Limit: "api", Key: named}
	if err := e.set(n, id); err != nil {
		t.Fatal(err)
	}
	expect("under", sent, e.quota)
	for _, stranger := range []string{"stranger", "Bearer stranger", "::ffff:9.9.9.9", "3fff::1%eth0"} {
		expect("under", stranger, 100)
	}
	if err := e.undo(n, id); err != nil {
		t.Fatal(err)
	}
	expect("after", sent, 100)
}

func drawFrom[T any](t *rapid.T, label string, all ...T) T {
	return rapid.SampledFrom(all).Draw(t, label)
}

func drawAddress(t *rapid.T) netip.Addr {
	a, b := rapid.Byte().Draw(t, "network"), rapid.Byte().Draw(t, "host")
	return drawFrom(t, "address", netip.AddrFrom4([4]byte{203, 0, a, b}), netip.AddrFrom16([16]byte{0x20, 1, 0xd, 0xb8, 7: a, 15: b}))
}

// spellingsOf returns keys under which services count the client with an address.
func spellingsOf(addr netip.Addr) []string {
	long := netip.AddrFrom16(addr.As16())
	all := []string{addr.String(), long.String(), long.StringExpanded(), strings.ToUpper(long.String()), long.String() + "/128"}
	if addr.Is4() {
		return append(all, addr.String()+"/32")
	}
	return append(all, addr.String()+"/64", netip.PrefixFrom(addr, 64).Masked().String(), netip.PrefixFrom(addr, 112).Masked().String())
}

func zoned(addr netip.Addr) string { return netip.AddrFrom16(addr.As16()).String() + "%eth0" }

func drawIdentity(t *rapid.T) (fields string, secret bool) {
	secret = rapid.Bool().Draw(t, "secret")
	return fmt.Sprintf("quota: 100/day, secret: %t, identify: %s", secret, drawFrom(t, "identify", "ip", "header:Authorization", "header:X-Api-Key")), secret
}

// An operator names a key as its service sends it, or as responses, top and events show it.
func TestEditOfASpellingAppliesToIt(t *testing.T) {
	property.Check(t, func(t *rapid.T) {
		fields, _ := drawIdentity(t)
		n, addr := newCommandedNode(t, fields), drawAddress(t)
		others := []string{
			zoned(addr), netip.PrefixFrom(addr, 20).String(), netip.PrefixFrom(addr, 24).Masked().String(), "[" + addr.String() + "]:443",
			" " + addr.String(), "Bearer " + addr.String(), "tok.1", "Bearer tok.1", "bEARER \t tok.1 ", "basic dG9r", bucket.Digest("tok.1"), "cafe", "Ünï ✓",
		}
		for _, e := range keyEdits {
			sent := drawFrom(t, "sent", append(spellingsOf(addr), others...)...)
			shown := n.one(t.Context(), Check{Limit: "api", Key: sent}).Key
			e.expectApplies(t, n, drawFrom(t, "named", sent, shown), sent)
		}
	})
}

func TestEditOfAnAddressAppliesToAllItsSpellings(t *testing.T) {
	property.Check(t, func(t *rapid.T) {
		fields, secret := drawIdentity(t)
		n, addr := newCommandedNode(t, fields), drawAddress(t)
		named, sent := append(spellingsOf(addr), netip.PrefixFrom(addr, 20).String()), spellingsOf(addr)
		if !secret { // which would count it under a digest
			sent = append(sent, zoned(addr))
		}
		for _, e := range keyEdits {
			e.expectApplies(t, n, drawFrom(t, "named", named...), drawFrom(t, "sent", sent...))
		}
	})
}

func TestLayerOfATokenAppliesWithAndWithoutBearer(t *testing.T) {
	property.Check(t, func(t *rapid.T) {
		n := newCommandedNode(t, fmt.Sprint("quota: 100/day, identify: header:Authorization, secret: ", rapid.Bool().Draw(t, "secret")))
		token := rapid.StringMatching(`tok[A-Za-z0-9._~+/-]{0,40}=?`).Draw(t, "token")
		spellings := []string{token, "Bearer " + token, "bearer  " + token, token + "\t"}
		for _, e := range layerEdits {
			e.expectApplies(t, n, drawFrom(t, "named", spellings...), drawFrom(t, "sent", spellings...))
		}
	})
}
