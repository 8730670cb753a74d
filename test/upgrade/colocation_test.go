//go:build long

package upgrade

import (
	"fmt"
	"net/http"
	"os/exec"
	"strings"
	"testing"

	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/support/harness"
)

// beforeColocation is the last release without colocate_with and max_pause.
const beforeColocation = "72a1f5d"

// Either field is refused beside an old node, keeps that node out once it is in an edit, and is safe from the old CLI.
// After its removal the cluster can be rolled back.
func TestColocationBesideAnOldNode(t *testing.T) {
	release := harness.Released(t, beforeColocation)
	t.Parallel()
	c := harness.New(t, harness.Config{Nodes: 2, Data: true, Limits: fixture.TokensAndRequests("", "")})
	n, old := c.Nodes()[0], c.Nodes()[1]
	old.Program = release
	fixture.StartInRandomOrder(t, c.Nodes())
	c.WaitSettled(true)
	pausing := adminEdit{"/v1/limits/tokens", `{"rate":"1/h","burst":3,"max_pause":"10m"}`}
	colocating := adminEdit{"/v1/limits", fixture.TokensAndRequests("", ", colocate_with: tokens")}
	wantEditsRefused(t, n, old, []adminEdit{pausing, colocating})
	wantEnforced(t, n, "tokens", "before")

	old.Leave()
	c.WaitSettled(false)
	for limit, edit := range map[string]adminEdit{"tokens": pausing, "requests": colocating} {
		n.Operate("PUT", edit.path, edit.body)
		old.Start()
		fixture.WaitForLog(t, old, "it speaks versions")
		if old.Wait() == nil {
			t.Errorf("the old node has exited without an error after %s", edit.body)
		}
		out, err := exec.Command(release, "limits", "set", limit, "--shadow", "--admin", n.Admin).CombinedOutput()
		if err == nil || !strings.Contains(string(out), "would remove") {
			t.Errorf("the old CLI edits %s after %s: %s, %v", limit, edit.body, out, err)
		}
		n.Operate("PUT", "/v1/limits", fixture.TokensAndRequests("", ""))
	}

	old.Start()
	c.WaitSettled(true)
	wantEnforced(t, old, "requests", "after")
	if a := fixture.MustCheck(t, old, harness.Check{Limit: "tokens", Key: "before-0"}, 1); a.Allowed {
		t.Errorf("the limit that never moved has lost its usage: %+v", a)
	}
}

// Beside an old node, a reload with colocate_with is refused, and a node that starts with it leaves that limit to the
// failure policy. A limit with max_pause is enforced, and only pauses wait for the upgrade.
func TestColocationInAFileBesideAnOldNode(t *testing.T) {
	release := harness.Released(t, beforeColocation)
	t.Parallel()
	c, path := harness.New(t, harness.Config{Nodes: 2}), fixture.LimitsFile(t, fixture.TokensAndRequests(", max_pause: 10m", ""))
	n, old := c.Nodes()[0], c.Nodes()[1]
	old.Program = release
	n.Start("--limits", path)
	old.Start("--limits", fixture.LimitsFile(t, fixture.TokensAndRequests("", "")))
	c.WaitSettled(false)
	wantEnforced(t, n, "tokens", "mixed")
	pause := func() harness.Reply {
		reply, err := harness.Do(fixture.InTime(t), "POST", "http://"+n.HTTP+"/v1/check", []byte(`{"limit":"tokens","key":"k","pause_ms":60000}`), nil)
		if err != nil {
			t.Fatal(err)
		}
		return reply
	}
	if reply := pause(); reply.Status != http.StatusBadRequest || !strings.Contains(string(reply.Body), "too old") {
		t.Errorf("a pause beside an old node: status %d, %s", reply.Status, reply.Body)
	}

	fixture.WriteFile(t, path, fixture.TokensAndRequests(", max_pause: 10m", ", colocate_with: tokens"))
	fixture.WaitForLog(t, n, "upgrade "+old.ID+" first")
	wantEnforced(t, n, "requests", "refused")
	n.Leave()
	n.Start("--limits", path)
	c.WaitSettled(false)
	fixture.WaitForLog(t, n, "older="+old.ID)
	wantEnforced(t, n, "tokens", "restarted")
	if a := fixture.MustCheck(t, n, harness.Check{Limit: "requests", Key: "k"}, 1); !a.Degraded {
		t.Errorf("a colocated limit beside an old node: %+v, expected the failure policy", a)
	}

	old.Leave()
	c.WaitSettled(false)
	fixture.AwaitDecided(t, n, harness.Keys("requests", "k", 0, 1, 0))
	wantEnforced(t, n, "requests", "upgraded")
	if reply := pause(); reply.Status != http.StatusOK || !strings.Contains(string(reply.Body), "paused_for_ms") {
		t.Errorf("a pause after the upgrade: status %d, %s", reply.Status, reply.Body)
	}
}

// wantEnforced uses up the 3 tokens of some new keys, which are enough that each node owns one.
func wantEnforced(t *testing.T, n *harness.Node, limit, prefix string) {
	t.Helper()
	for i := range usageKeys {
		check := harness.Check{Limit: limit, Key: fmt.Sprint(prefix, "-", i)}
		first, second := fixture.MustCheck(t, n, check, 3), fixture.MustCheck(t, n, check, 1)
		if !first.Allowed || first.Degraded || second.Allowed || second.Degraded {
			t.Fatalf("%+v got %+v, then %+v", check, first, second)
		}
	}
}
