//go:build long

package upgrade

import (
	"strings"
	"testing"

	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/released"
	"github.com/tokenring/tokenring/test/support/wait"
)

// A feature is refused beside a node that lacks it, and keeps that node out while it is in use. After the feature
// is removed, the node is rolled back, with its data directory if the release has one.
func TestRollbackBesideAnOldNode(t *testing.T) {
	const plain = `{"rate":0,"burst":10}`
	for i, feature := range []string{`{"concurrent":10}`, `{"rate":0,"burst":10,"secret":true}`} {
		commit := released.All(t)[i] // the last release without the feature
		t.Run(commit, func(t *testing.T) {
			c := harness.New(t, harness.Config{Nodes: 3, Data: i > 0})
			n, old, release := c.Nodes()[0], c.Nodes()[2], harness.Released(t, commit)
			old.Program = release
			c.StartAll()
			c.WaitReady()
			reply, err := harness.Do(fixture.InTime(t), "PUT", "http://"+n.Admin+"/v1/limits/ten", []byte(feature), nil)
			if err != nil || !strings.Contains(string(reply.Body), "upgrade "+old.ID+" first") {
				t.Fatalf("beside an old node: %s, %v", reply.Body, err)
			}
			old.Leave()
			old.Program = ""
			old.Start()
			c.WaitReady()
			n.Operate("PUT", "/v1/limits/ten", feature)
			fixture.Spend(t, c.Nodes(), "key", 10, true)
			old.Leave()
			old.Program = release
			old.Start()
			wait.For(t, harness.Slow, "the old node to be refused", func() bool { return strings.Contains(old.Log(), "it speaks versions") })
			if old.Wait() == nil {
				t.Error("the old node has exited without an error")
			}
			old.Program = ""
			old.Start()
			c.WaitReady()

			n.Operate("PUT", "/v1/limits/ten", plain)
			for _, n := range c.Nodes() {
				n.Leave()
				n.Program = release
				n.Start()
				c.WaitReady()
				if len(fixture.Running(c)) < 3 {
					t.Fatal("a node was refused")
				}
				fixture.Spend(t, c.Nodes(), "key", 3, true)
			}
			fixture.Spend(t, c.Nodes(), "key", 1, true)
			fixture.Spend(t, c.Nodes(), "key", 1, false)
		})
	}
}
