//go:build long

package cluster

import (
	"os/exec"
	"strings"
	"testing"

	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/redistest"
	"github.com/tokenring/tokenring/test/support/wait"
)

// Neither node reaches a seed at first, and a third one brings them together. The first stands for a cluster whose first node has
// taken edits before the others were up. The second stands for a node that has restarted without --data.
func TestEditsThroughIsolatedNodes(t *testing.T) {
	t.Parallel()
	for name, flags := range map[string]func(*testing.T) []string{
		"memory": func(*testing.T) []string { return nil },
		"redis":  func(t *testing.T) []string { return fixture.RedisMode(redistest.Start(t).URL()) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := harness.New(t, harness.Config{Nodes: 3, Limits: fixture.CustomerLimits, Flags: flags(t)})
			first, late, seed := c.Nodes()[0], c.Nodes()[1], c.Nodes()[2]
			first.Seeds, late.Seeds = []string{seed.Gossip}, []string{seed.Gossip}
			edit := func(n *harness.Node, command string, warns bool) {
				t.Helper()
				out, err := exec.Command(harness.Binary(t), append(strings.Fields(command), "--admin", n.Admin)...).CombinedOutput()
				warned := strings.Count(string(out), "warning: this node has not reached its cluster") == 1
				if err != nil || warned != warns {
					t.Fatalf("%s at %s: %v: %s, expected a warning: %t", command, n.ID, err, out, warns)
				}
			}
			first.Start()
			wait.For(t, harness.Slow, "the first node to go on alone", first.Ready)
			edit(first, "limits set api --key acme --plan pro", true)
			edit(first, "key ban api mallory", true)
			late.Start()
			wait.For(t, harness.Slow, "the second node to go on alone", late.Ready)
			edit(late, "limits set api --key acme --quota 5/876000h", true)
			edit(late, "key ban api mallory --for 1h", true)
			edit(late, "key grant api globex 7", true)
			edit(late, "key reset api initech", true)
			out, err := exec.Command(harness.Binary(t), "key", "show", "--all-limits", "initech", "--admin", late.Admin).CombinedOutput()
			if err == nil || !strings.HasPrefix(string(out), "This node has not reached its cluster") {
				t.Errorf("the lookup on an isolated node gives %v: %s", err, out)
			}
			edit(late, "limits rm api", true)

			seed.Start()
			c.WaitReady()
			for _, n := range c.Nodes() {
				wait.For(t, harness.Slow, n.ID+" to have the plan, the ban and the grant", func() bool {
					acme, err := n.Check(fixture.InTime(t), harness.Check{Limit: "api", Key: "acme"})
					if err != nil || acme.Burst != 100_000 {
						return false
					}
					all := n.Operate("GET", "/v1/limits", "")
					return strings.Contains(all, `"bans":[{"key":"mallory","changed"`) && strings.Contains(all, `"key":"globex","amount":7`)
				})
			}
			edit(late, "limits set api --key acme --quota 5/876000h", false)
			if acme, err := first.Check(fixture.InTime(t), harness.Check{Limit: "api", Key: "acme"}); err != nil || acme.Burst != 5 {
				t.Errorf("%+v, %v: want the edit that the node has made after it joined", acme, err)
			}
		})
	}
}
