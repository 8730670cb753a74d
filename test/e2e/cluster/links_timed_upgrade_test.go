//go:build long

package cluster

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/support/certs"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/released"
)

// An older node takes part in a cluster with a broken link, and is reached through a relay.
func TestBrokenLinkBesideAnOldNode(t *testing.T) {
	harness.NeedHosts(t)
	for _, commit := range released.Commits(t) {
		t.Run(commit, func(t *testing.T) {
			c := harness.New(t, harness.Config{Nodes: 4, Hosts: true, Limits: fixture.Twenty, Flags: fixture.Secured(t, t.TempDir(), certs.New(t), "a")})
			n := c.Nodes()
			n[3].Program = harness.Released(t, commit)
			fixture.StartInRandomOrder(t, n)
			c.WaitSettled(true)
			links := append(harness.Between(n[:1], n[1:2]), harness.Link{From: n[0], To: n[3], Ports: harness.PeerPort})
			c.Break(false, links...)
			awaitBrokenLinks(t, c, links)
			for _, n := range n {
				fixture.AwaitDecided(t, n, harness.Keys("twenty", "any-", 0, 100, 0))
			}
			c.WaitSettled(true)
			wantExactEdit(t, c, "edited")
			if log := n[3].Log(); strings.Contains(log, "refused") {
				t.Errorf("the older node has refused something:\n%s", log)
			}
		})
	}
}

// An older node is reached through a detour, and refuses none of the probes and questions that it gets.
func TestSlowLinkBesideAnOldNode(t *testing.T) {
	harness.NeedHosts(t)
	for _, commit := range released.Commits(t) {
		t.Run(commit, func(t *testing.T) {
			c := harness.New(t, harness.Config{Nodes: 3, Hosts: true, Hasty: true, Limits: fixture.Twenty})
			n := c.Nodes()
			n[1].Program = harness.Released(t, commit)
			fixture.StartInRandomOrder(t, n)
			c.WaitSettled(true)
			c.Delay(150*time.Millisecond, n[:1], n[1:2])
			takes := harness.Keys("twenty", "any-", 0, 100, 1)
			fixture.AwaitDecided(t, n[0], takes)
			if links := n[0].BrokenLinks(); !slices.Contains(links, "node-2 peer") {
				t.Errorf("node-1 reports the links %v, want that to node-2", links)
			}
			if log := n[1].Log(); strings.Contains(log, "refused") {
				t.Errorf("the older node has refused something:\n%s", log)
			}
		})
	}
}
