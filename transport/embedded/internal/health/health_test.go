package health

import (
	"fmt"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tokenring/tokenring/node/members"
	"github.com/tokenring/tokenring/node/report"
	"github.com/tokenring/tokenring/test/support/golden"
)

type fakeNode struct {
	backend, envoy     string // why they are not ready
	state              members.State
	alone, guest       bool
	unheard, unreached []string
	links              []report.BrokenLink
	unreadyAlone       bool
}

func (n fakeNode) NotReady() string                 { return n.backend }
func (n fakeNode) Unheard() []string                { return n.unheard }
func (n fakeNode) State() members.State             { return n.state }
func (n fakeNode) Alone() bool                      { return n.alone }
func (n fakeNode) Guest() bool                      { return n.guest }
func (n fakeNode) Unreached() []string              { return n.unreached }
func (n fakeNode) BrokenLinks() []report.BrokenLink { return n.links }
func (fakeNode) Peer() string                       { return "a:7947" }
func (fakeNode) SeedFailures() string               { return "refused" }
func (fakeNode) OverTCP() int                       { return 0 }
func (fakeNode) SlowMembers() []string              { return nil }

func TestReadinessAndWarnings(t *testing.T) {
	matches := func(got, want string) bool { return strings.Contains(got, want) && (got == "") == (want == "") }
	for _, c := range []struct {
		name              string
		node              fakeNode
		notReady, warning string
	}{
		{"healthy", fakeNode{}, "", ""},
		{"leaving", fakeNode{backend: "leaving", envoy: "no rules"}, "leaving", ""},
		{"no rules", fakeNode{envoy: "no rules"}, "no rules", ""},
		{"joining", fakeNode{backend: "joining", state: members.Joining, unreached: []string{"b is silent"}, unheard: []string{"c", "d"}},
			"a:7947", "b is silent; c, d"},
		{"alone", fakeNode{alone: true, guest: true}, "", "reach"},
		{"unready alone", fakeNode{alone: true, guest: true, unreadyAlone: true}, "--unready-alone", "reach"},
		{"unready guest", fakeNode{guest: true, unreadyAlone: true}, "--unready-alone", "connect"},
		{"many broken links", fakeNode{links: make([]report.BrokenLink, maxLinksListed+2)}, "", "2 more"},
	} {
		n := c.node
		h := New(Config{Backend: n, Members: n, Links: n, EnvoyNotReady: func() string { return n.envoy }, UnreadyAlone: n.unreadyAlone})
		if !matches(h.NotReady(), c.notReady) || !matches(h.Warning(), c.warning) {
			t.Errorf("%+v: the reason is %q, and the warning %q", c, h.NotReady(), h.Warning())
		}
		if c.warning != "" {
			golden.Text(t, c.name, fmt.Sprintf("not ready: %q\nwarning: %q", h.NotReady(), h.Warning()))
		}
	}
}

type instantListener struct{ net.Listener }

func (instantListener) Accept() (net.Conn, error) { return nil, nil }

func TestOnlyTheFirstAcceptIsDelayed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const timeout = 999 * time.Millisecond
		l, began := DelayAccept(instantListener{}, func() bool { return true }, timeout), time.Now()
		for range 3 {
			_, _ = l.Accept()
		}
		if waited := time.Since(began); waited < timeout || waited >= 2*timeout {
			t.Errorf("three calls took %v, want about %v", waited, timeout)
		}
	})
}
