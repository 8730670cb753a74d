//go:build long

package cluster

import (
	"slices"
	"testing"

	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/wait"
)

// A StatefulSet goes from six pods with a minimum of four to three with a minimum of two. It stops the surplus pods and the first
// one to replace at once, and each further one only when the one before is ready. That ends, and no usage is lost.
func TestMinNodesLoweredWithAScaleDown(t *testing.T) {
	t.Parallel()
	old := harness.Released(t, "72a1f5d") // the last release that hands nothing over below the minimum
	type programs struct{ before, after string }
	cases := map[string]programs{"rollback to v0.4.0": {"", old}, "upgrade from v0.4.0": {old, ""}}
	if fixture.Chaos {
		cases["this version"] = programs{}
	}
	for name, p := range cases {
		t.Run(name, func(t *testing.T) {
			config, _ := minNodesConfig(6)
			c := harness.New(t, config)
			nodes := c.Nodes()
			for _, n := range nodes {
				n.Program = p.before
				n.Start()
			}
			c.WaitSettled(true)
			useMetered(t, nodes[0])
			for _, n := range nodes[2:] {
				n.BeginLeaving()
			}
			for _, n := range nodes[2:] {
				if err := n.Wait(); err != nil {
					t.Errorf("%s ends with %v", n.ID, err)
				}
			}
			fixture.AwaitBelowMinNodes(t, c, nodes[:2]...)
			for i, n := range slices.Backward(nodes[:3]) {
				if n.Running() {
					n.Leave()
				}
				n.Program = p.after
				n.Restart("--min-nodes", "2")
				wait.For(t, harness.Slow, n.ID+" to be ready", n.Ready)
				if i == 2 {
					fixture.AwaitBelowMinNodes(t, c, nodes[:2]...)
					askMetered(t, n)
				}
			}
			fixture.AwaitBelowMinNodes(t, c)
			wantNoHandoverTimeout(t, nodes...)
			wantMetered(t, c, 2)
		})
	}
}
