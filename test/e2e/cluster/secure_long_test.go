//go:build long

package cluster

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/support/certs"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/wait"
)

// A node without the gossip key, with another key, or with a certificate of another authority never becomes a
// member and never decides. A node with the right key and certificate does.
func TestStrangersStayOutside(t *testing.T) {
	t.Parallel()
	a := certs.New(t)
	c := harness.Start(t, harness.Config{Nodes: 3, Flags: fixture.Secured(t, t.TempDir(), a, "a"), Limits: loadLimits})
	c.WaitSettled(true)
	var g generations
	l := fixture.StartLoad(t, fixture.LoadClients, c.Nodes(), g.check)

	for _, stranger := range []struct {
		name  string
		flags []string
		said  string // in its log
	}{
		{"without a key", nil, fixture.ShutOut},
		{"with another key", fixture.Secured(t, t.TempDir(), a, "b"), fixture.ShutOut},
		{"with a foreign certificate", fixture.Secured(t, t.TempDir(), certs.New(t), "a"), "started"},
	} {
		t.Run(stranger.name, func(t *testing.T) {
			others := harness.New(t, harness.Config{Nodes: 1, Flags: append(stranger.flags, "--join", c.Nodes()[0].Gossip, "--id", "stranger")})
			n := others.Nodes()[0]
			n.Start()
			wait.For(t, harness.Slow, "the stranger to try", func() bool { return strings.Contains(n.Log(), stranger.said) })
			l.Await(t, 4000)
			for _, member := range c.Nodes() {
				if list := member.Operate("GET", "/v1/members", ""); strings.Contains(list, "stranger") {
					t.Errorf("%s lists %s", member.ID, list)
				}
			}
			if n.Ready() {
				t.Error("the stranger says that it is ready")
			}
		})
	}
	allowed := map[string]int{}
	for _, s := range l.End() {
		if s.Err != nil || s.Answer.Degraded {
			t.Errorf("%s answered %+v, %v", s.Asked, s.Answer, s.Err)
		}
		if s.Answer.Node == "stranger" {
			t.Errorf("a stranger decided %s", s.Key)
		}
		if s.Answer.Allowed {
			allowed[s.Key]++
		}
	}
	for key, n := range allowed {
		if n > fixture.TwentyBurst {
			t.Errorf("%s gave %d, want at most %d", key, n, fixture.TwentyBurst)
		}
	}
	c.Add().Start() // a node with the right key and certificate can still join
	c.WaitReady()
}

// Gossip keys and certificates are replaced under load. No caller sees an error, and a node that joins later
// needs the new key.
func TestRotationUnderLoad(t *testing.T) {
	a, dir := certs.New(t), t.TempDir()
	a.Lasts = 12 * time.Hour
	flags := fixture.Secured(t, dir, a, "a")
	c := harness.Start(t, harness.Config{Nodes: 3, Flags: flags, Limits: loadLimits})
	c.WaitSettled(true)
	var g generations
	l := fixture.StartLoad(t, fixture.LoadClients, c.Nodes(), g.check)
	l.Await(t, 1000)

	keyring := func(node int, args ...string) string {
		t.Helper()
		return c.Nodes()[node].Command(append([]string{"keyring"}, args...)...)
	}
	old, _, _ := strings.Cut(strings.Split(keyring(0, "list"), "\n")[1], " ")
	keyring(0, "install", fixture.GossipKey(t, "b"))
	next := strings.Fields(strings.Split(keyring(1, "list"), "\n")[2])[0]
	keyring(1, "use", next)
	keyring(2, "remove", old)
	for i := range c.Nodes() {
		if list := keyring(i, "list"); strings.Contains(list, old) || !strings.Contains(list, next) {
			t.Errorf("node %d has the keys\n%s", i+1, list)
		}
	}
	l.Await(t, 1000)

	expiry := func(n *harness.Node) float64 {
		return n.Metric(`tokenring_certificate_expiry_timestamp_seconds{to="nodes"}`)
	}
	before := expiry(c.Nodes()[0])
	a.Lasts = 18 * time.Hour
	a.Issue(t, dir, "node")
	wait.For(t, harness.Slow, "the new certificates to be in use", func() bool {
		return !slices.ContainsFunc(c.Nodes(), func(n *harness.Node) bool { return expiry(n) <= before })
	})
	// With the CA file of another authority, a node would trust no other one.
	ca := filepath.Join(dir, "ca.crt")
	ours, err := os.ReadFile(ca)
	if err != nil {
		t.Fatal(err)
	}
	_, _, others := certs.New(t).Issue(t, t.TempDir(), "node")
	if err := os.Rename(others, ca); err != nil {
		t.Fatal(err)
	}
	wait.For(t, harness.Slow, "the other authority to be refused", func() bool {
		return !slices.ContainsFunc(c.Nodes(), func(n *harness.Node) bool { return !strings.Contains(n.Log(), "other nodes would refuse it") })
	})
	if err := os.WriteFile(ca, ours, 0o600); err != nil {
		t.Fatal(err)
	}
	fixture.KeyFile(t, dir, "b")
	c.Add().Start()
	c.WaitReady()
	l.Await(t, 1000)
	for _, s := range l.End() {
		if s.Err != nil || s.Answer.Degraded {
			t.Errorf("%s answered %+v, %v", s.Asked, s.Answer, s.Err)
		}
	}
}

// A node stands still while the others replace the gossip key, and is found dead. It is a member again once
// its key file has the new key, and it does not bring the old key back.
func TestKeysReplacedWithoutANode(t *testing.T) {
	t.Parallel()
	a, dir := certs.New(t), t.TempDir()
	c := harness.Start(t, harness.Config{Nodes: 3, Flags: fixture.Secured(t, dir, a, "a")})
	n, away := c.Nodes()[0], c.Nodes()[2]
	away.Stop()
	wait.For(t, harness.Slow, "the node to be found dead", func() bool { return len(n.Active()) == 2 })
	names := func(n *harness.Node) []string {
		var all []string
		for _, line := range strings.Split(strings.TrimSpace(n.Command("keyring", "list")), "\n")[1:] {
			all = append(all, strings.Fields(line)[0])
		}
		return all
	}
	old := names(n)[0]
	n.Command("keyring", "install", fixture.GossipKey(t, "b"))
	next := names(n)[1]
	n.Command("keyring", "use", next)
	n.Command("keyring", "remove", old)
	fixture.KeyFile(t, dir, "b")
	away.Continue()
	wait.For(t, harness.Slow, "three members with the new key", func() bool {
		return !slices.ContainsFunc(c.Nodes(), func(n *harness.Node) bool {
			return len(n.Active()) != 3 || !slices.Equal(names(n), []string{next})
		})
	})
}
