//go:build long

package upgrade

import (
	"fmt"
	"strings"
	"testing"

	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/released"
	"github.com/tokenring/tokenring/test/support/wait"
)

// Beside a node of a release that knows only rates, a new kind of limit is refused or not decided, and says
// so. The limits with a rate go on. Once all nodes are new, it works, and no old node comes back.
func TestKindsBesideAnOldNode(t *testing.T) {
	const file = "limits: [{name: ten, rate: 0, burst: 10}, {name: daily, quota: 20/day}, {name: reports, concurrent: 2}]"
	for _, commit := range released.Before(t, firstWithQuotas) {
		t.Run(commit, func(t *testing.T) {
			c := harness.New(t, harness.Config{Nodes: 3})
			old := c.Nodes()[2]
			old.Program = harness.Released(t, commit)
			path := fixture.LimitsFile(t, file)
			c.Nodes()[0].Start("--limits", path)
			c.Nodes()[1].Start("--limits", path)
			old.Start("--limits", fixture.LimitsFile(t, "limits: [{name: ten, rate: 0, burst: 10}]"))
			c.WaitReady()
			c.WaitSettled(true)
			n := c.Nodes()[0]
			reply, err := harness.Do(fixture.InTime(t), "PUT", "http://"+n.Admin+"/v1/limits/new", []byte(`{"quota":"5/day"}`), nil)
			refusal := &limits.OlderNodesError{Limit: "new", Nodes: []string{old.ID}}
			want := fmt.Sprintf("%q", refusal)
			if err != nil || !strings.Contains(string(reply.Body), want) {
				t.Errorf("a quota by a command: %s, %v, want %s", reply.Body, err, want)
			}
			for _, limit := range []string{"daily", "reports"} {
				if a, err := n.Check(fixture.InTime(t), harness.Check{Limit: limit, Key: "k"}); err != nil || !a.Degraded || !a.Allowed {
					t.Errorf("%s beside an old node: %+v, %v, want the answer of its failure policy", limit, a, err)
				}
			}
			n.WaitLogged(`level=WARN .*quota.*concurrent.* older=` + old.ID)
			fixture.Spend(t, c.Nodes(), "plain", 10, true)
			fixture.Spend(t, c.Nodes(), "plain", 1, false)

			old.Leave()
			wait.For(t, harness.Slow, "quotas to be decided", func() bool {
				a, err := n.Check(fixture.InTime(t), harness.Check{Limit: "daily", Key: "k", Cost: new(int64)})
				return err == nil && !a.Degraded && a.Remaining == 20
			})
			for _, n := range c.Nodes()[:2] {
				wait.For(t, harness.Slow, "the new nodes to refuse old ones", func() bool {
					return strings.Contains(n.Log(), "cluster now requires v0.2.0")
				})
			}
			old.Start("--limits", fixture.LimitsFile(t, "limits: []"))
			wait.For(t, harness.Slow, "the old node to say why it is refused", func() bool {
				return strings.Contains(old.Log(), "it speaks versions 4 to ")
			})
			if a, err := n.Check(fixture.InTime(t), harness.Check{Limit: "reports", Key: "k"}); err != nil || a.Degraded || a.Lease == "" {
				t.Errorf("a place once all nodes are new: %+v, %v", a, err)
			}
		})
	}
}
