//go:build long

package cluster

import (
	"regexp"
	"strings"
	"testing"

	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/redistest"
)

const shadowTopLimits = "limits: [{name: trial, rate: 1/h, shadow: true}]"

// sendToTrial sends five checks of one key to each node.
func sendToTrial(t *testing.T, nodes ...*harness.Node) {
	t.Helper()
	for _, n := range nodes {
		for range 5 {
			if a, err := n.Check(t.Context(), harness.Check{Limit: "trial", Key: "acme"}); err != nil || !a.Allowed || a.Degraded {
				t.Fatalf("%s: %+v, %v", n.ID, a, err)
			}
		}
	}
}

func TestShadowTopWithRedis(t *testing.T) {
	flags := fixture.RedisMode(redistest.Start(t).URL())
	nodes := harness.Start(t, harness.Config{Nodes: 2, Limits: shadowTopLimits, Flags: flags}).Nodes()
	sendToTrial(t, nodes...)
	if got := nodes[0].Command("top", "trial"); !regexp.MustCompile(`SHADOW DENIED\nacme +9\n$`).MatchString(got) {
		t.Errorf("top lists:\n%s", got)
	}
}

// An older node does not take shadow denials for real ones, and a newer one says that the older one's are missing.
func TestShadowTopBesideAnOlderNode(t *testing.T) {
	c := harness.New(t, harness.Config{Nodes: 2, Limits: shadowTopLimits})
	older, newer := c.Nodes()[0], c.Nodes()[1]
	older.Program = harness.Released(t, "e8f5857")
	older.Start()
	newer.Start()
	c.WaitReady()
	sendToTrial(t, older, newer)
	if got := newer.Command("top", "trial"); !regexp.MustCompile(`SHADOW DENIED\nacme +5\nShadow denials on ` + older.ID + ` are missing`).MatchString(got) {
		t.Errorf("the newer node lists:\n%s", got)
	}
	if got := older.Command("top", "trial"); strings.Contains(got, "acme") || !strings.Contains(got, "too old to report shadow denials") {
		t.Errorf("the older node lists:\n%s", got)
	}
}
