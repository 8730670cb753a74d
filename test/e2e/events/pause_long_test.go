//go:build linux && long

package events

import (
	"strings"
	"testing"

	"github.com/tokenring/tokenring/test/support/harness"
)

func TestPausesBesideTheLastRelease(t *testing.T) {
	release := harness.Released(t, "72a1f5d")
	c := harness.Start(t, harness.Config{Nodes: 1, Data: true})
	nodes := c.Nodes()
	n := nodes[0]
	n.Operate("PUT", "/v1/limits/tokens", `{"rate":"1/h","burst":10,"max_wait":"1h","max_pause":"1h"}`)
	expectReleased := func(line, part string) {
		t.Helper()
		out, code := run(t, release, n, strings.Fields(line)...)
		if code != 0 || !strings.Contains(out, part) || strings.Contains(out, "locked out") || strings.Contains(out, "reserved") {
			t.Errorf("the released tokenring %s: exit code %d and\n%s\nexpected %q", line, code, out, part)
		}
	}
	pause(t, n, "tokens", "vendor")
	send(t, nodes, 2, harness.Check{Limit: "tokens", Key: "vendor"})
	expectReleased("key show tokens vendor", "0 of 10 left")
	expectReleased("events", "vendor  paused\n")
	expectReleased("key unlock tokens --all", "unlocked 1 key")

	n.Operate("PUT", "/v1/limits/tokens", `{"rate":"1/h","burst":10}`)
	n.Leave()
	n.Restart()
	c.WaitReady()
	expectTally(t, read(t, n, "").Events, "paused tokens vendor: 1", "denied tokens vendor paused: 2")

	n.Leave()
	n.Program = release
	n.Restart()
	c.WaitReady()
	// The release drops the types that it does not know, and has a default for the reasons.
	after := read(t, n, "")
	expectTally(t, after.Events, "denied tokens vendor exhausted: 2")
	if !after.Complete {
		t.Errorf("the feed has the gaps %+v after the rollback", after.Gaps)
	}
}
