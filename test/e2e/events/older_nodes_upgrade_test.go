//go:build linux && long

package events

import (
	"strings"
	"testing"

	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/wait"
)

func TestEventsBesideAnOldNode(t *testing.T) {
	release := harness.Released(t, "56d3547")
	c := harness.New(t, harness.Config{Nodes: 2, Flags: patient, Limits: "limits: [{name: q, quota: 20/876000h}]"})
	n, old := c.Nodes()[0], c.Nodes()[1]
	old.Program = release
	old.Start()
	n.Start()
	c.WaitSettled(true)
	send(t, c.Nodes()[:1], 30, harness.Check{Limit: "q", Key: "ann"})
	const tooOld = ": its version is too old"
	expectOutput(t, n, "events", 2, "denied 10 times", old.ID+tooOld)
	expectOutput(t, n, "limits suggest q", 2, old.ID+tooOld)
	expectOutput(t, n, "top q --by checks", 0, "ann", old.ID+" are missing"+tooOld)
	expectOutput(t, n, "limits set q --notify-at 80", 1, "upgrade "+old.ID)
	expectOutput(t, old, "key show q ann", 0, "0 of 20 left")
	for _, line := range []string{"events", "limits suggest q", "top q --by checks", "key ban q ann"} {
		expectOutput(t, old, line, 1, "is too old")
	}
	old.Leave()
	wait.For(t, harness.Slow, "notify_at to be accepted", func() bool {
		_, code := run(t, harness.Binary(t), n, "limits", "set", "q", "--notify-at", "80")
		return code == 0
	})
	if out, code := run(t, release, n, "limits", "set", "q", "--quota", "30/876000h"); code == 0 || !strings.Contains(out, "would remove notify_at") {
		t.Errorf("the released CLI: exit code %d, %s", code, out)
	}
	expectOutput(t, n, "limits set q --quota 30/876000h", 0, "notify_at: [80]")
}

func TestSuggestBesideAnOldNode(t *testing.T) {
	release := harness.Released(t, "72a1f5d")
	c := harness.New(t, harness.Config{Nodes: 2, Flags: patient, Limits: "limits: [{name: api, unlimited: true, secret: true}, {name: q, quota: 99/second}]"})
	n, old := c.Nodes()[0], c.Nodes()[1]
	old.Program = release
	old.Start()
	n.Start()
	c.WaitSettled(true)
	spend(t, old, "api", 4)
	spend(t, n, "api", -3)
	spend(t, n, "q", 1)
	for _, through := range c.Nodes() {
		all := decode[struct{ Peaks []struct{ Checks, Keys int } }](t, through.Command("limits", "suggest", "api", "-o", "json")).Peaks
		if hour := all[2]; hour.Checks != 1000 || hour.Keys != 40 {
			t.Errorf("through %s: %+v, expected 1000 checks by 40 keys", through.ID, hour)
		}
	}
	expectOutput(t, n, "limits suggest api", 0, "subtracts all refunds", old.ID+" does not sample refunds", "--secret")
	expectOutput(t, old, "limits suggest api", 0, "is older: it ignores refunds", "--secret")
	if out, code := run(t, release, n, "limits", "suggest", "q"); code != 0 || !strings.Contains(out, "a rate does not suit") {
		t.Errorf("the released command: exit code %d and\n%s", code, out)
	}
	old.Leave()
	wait.For(t, harness.Slow, "the old node to be gone", func() bool { return !strings.Contains(n.Operate("GET", "/v1/members", ""), old.ID) })
	expectOutput(t, n, "limits suggest q", 2, "QUOTA", old.ID+": it left or restarted")
}
