package cluster

import (
	"strings"
	"testing"

	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/wait"
)

func TestSIGHUPReloadsAlsoDuringTheDrain(t *testing.T) {
	t.Parallel()
	n := harness.Start(t, harness.Config{Nodes: 1, Flags: []string{"--drain=1h"}, Limits: billedQuota}).Nodes()[0]
	awaitLines := func(text string, count int) {
		t.Helper()
		wait.For(t, harness.Slow, text, func() bool { return strings.Count(n.Log(), text) == count })
	}
	n.Reload()
	awaitLines("limits file read again", 1)
	n.BeginLeaving()
	awaitLines("msg=leaving", 1)
	n.Reload()
	awaitLines("reload finished", 2)
}
