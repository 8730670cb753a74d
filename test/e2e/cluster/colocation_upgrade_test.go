package cluster

import (
	"encoding/json"
	"fmt"
	"net/http"
	"os/exec"
	"strings"
	"testing"

	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/long"
	"github.com/tokenring/tokenring/transport/admin"
)

// beforeColocation is the last release without colocate_with and max_pause.
const beforeColocation = "72a1f5d"

// tokensAndRequests returns a file with two limits of 3 tokens, each with further fields.
func tokensAndRequests(ofTokens, ofRequests string) string {
	return fmt.Sprintf("limits:\n- {name: tokens, rate: 1/h, burst: 3%s}\n- {name: requests, quota: 3/876000h%s}\n", ofTokens, ofRequests)
}

// Either field is refused beside an old node, keeps that node out once it is in an edit, and is safe from the old CLI.
// After its removal the cluster can be rolled back.
func TestColocationBesideAnOldNode(t *testing.T) {
	long.Only(t)
	release := harness.Released(t, beforeColocation)
	t.Parallel()
	c := harness.New(t, harness.Config{Nodes: 2, Data: true, Limits: tokensAndRequests("", "")})
	n, old := c.Nodes()[0], c.Nodes()[1]
	old.Program = release
	inRandomOrder(t, c.Nodes())
	c.WaitSettled(true)
	pausing := adminEdit{"/v1/limits/tokens", `{"rate":"1/h","burst":3,"max_pause":"10m"}`}
	colocating := adminEdit{"/v1/limits", tokensAndRequests("", ", colocate_with: tokens")}
	wantEditsRefused(t, n, old, []adminEdit{pausing, colocating})
	wantEnforced(t, n, "tokens", "before")

	old.Leave()
	c.WaitSettled(false)
	for limit, edit := range map[string]adminEdit{"tokens": pausing, "requests": colocating} {
		n.Operate("PUT", edit.path, edit.body)
		old.Start()
		waitForLog(t, old, "it speaks versions")
		if old.Wait() == nil {
			t.Errorf("the old node has exited without an error after %s", edit.body)
		}
		out, err := exec.Command(release, "limits", "set", limit, "--shadow", "--admin", n.Admin).CombinedOutput()
		if err == nil || !strings.Contains(string(out), "would remove") {
			t.Errorf("the old CLI edits %s after %s: %s, %v", limit, edit.body, out, err)
		}
		n.Operate("PUT", "/v1/limits", tokensAndRequests("", ""))
	}

	old.Start()
	c.WaitSettled(true)
	wantEnforced(t, old, "requests", "after")
	if a := mustCheck(t, old, harness.Check{Limit: "tokens", Key: "before-0"}, 1); a.Allowed {
		t.Errorf("the limit that never moved has lost its usage: %+v", a)
	}
}

// Beside an old node, a reload with colocate_with is refused, and a node that starts with it leaves that limit to the
// failure policy. A limit with max_pause is enforced, and only pauses wait for the upgrade.
func TestColocationInAFileBesideAnOldNode(t *testing.T) {
	long.Only(t)
	release := harness.Released(t, beforeColocation)
	t.Parallel()
	c, path := harness.New(t, harness.Config{Nodes: 2}), limitsFile(t, tokensAndRequests(", max_pause: 10m", ""))
	n, old := c.Nodes()[0], c.Nodes()[1]
	old.Program = release
	n.Start("--limits", path)
	old.Start("--limits", limitsFile(t, tokensAndRequests("", "")))
	c.WaitSettled(false)
	wantEnforced(t, n, "tokens", "mixed")
	pause := func() harness.Reply {
		reply, err := harness.Do(inTime(t), "POST", "http://"+n.HTTP+"/v1/check", []byte(`{"limit":"tokens","key":"k","pause_ms":60000}`), nil)
		if err != nil {
			t.Fatal(err)
		}
		return reply
	}
	if reply := pause(); reply.Status != http.StatusBadRequest || !strings.Contains(string(reply.Body), "too old") {
		t.Errorf("a pause beside an old node: status %d, %s", reply.Status, reply.Body)
	}

	write(t, path, tokensAndRequests(", max_pause: 10m", ", colocate_with: tokens"))
	waitForLog(t, n, "upgrade "+old.ID+" first")
	wantEnforced(t, n, "requests", "refused")
	n.Leave()
	n.Start("--limits", path)
	c.WaitSettled(false)
	waitForLog(t, n, "older="+old.ID)
	wantEnforced(t, n, "tokens", "restarted")
	if a := mustCheck(t, n, harness.Check{Limit: "requests", Key: "k"}, 1); !a.Degraded {
		t.Errorf("a colocated limit beside an old node: %+v, expected the failure policy", a)
	}

	old.Leave()
	c.WaitSettled(false)
	awaitDecided(t, n, harness.Keys("requests", "k", 0, 1, 0))
	wantEnforced(t, n, "requests", "upgraded")
	if reply := pause(); reply.Status != http.StatusOK || !strings.Contains(string(reply.Body), "paused_for_ms") {
		t.Errorf("a pause after the upgrade: status %d, %s", reply.Status, reply.Body)
	}
}

// A quota that moves starts full. Its report lists each key once, and has a gap that an operator can accept.
func TestUsageOfAQuotaThatHasMoved(t *testing.T) {
	t.Parallel()
	c := harness.Start(t, harness.Config{Nodes: 1, Limits: tokensAndRequests("", "")})
	n := c.Nodes()[0]
	report := func() (r admin.UsagePage) {
		if err := json.Unmarshal([]byte(n.Operate("GET", "/v1/usage/requests", "")), &r); err != nil {
			t.Fatal(err)
		}
		return r
	}
	n.Operate("PUT", "/v1/limits/new", `{"quota":"3/day","colocate_with":"tokens"}`)
	mustCheck(t, n, harness.Check{Limit: "requests", Key: "moved"}, 3)
	mustCheck(t, n, harness.Check{Limit: "requests", Key: "left"}, 3)
	if r := report(); !r.Complete || len(r.Usage) != 2 {
		t.Fatalf("before the move: %+v", r)
	}
	n.Operate("PUT", "/v1/limits", tokensAndRequests("", ", colocate_with: tokens"))
	mustCheck(t, n, harness.Check{Limit: "requests", Key: "moved"}, 1)
	r := report()
	if r.Complete || len(r.Usage) != 1 || r.Usage[0].Used != 1 || len(r.Gaps) != 1 {
		t.Fatalf("after the move: %+v", r)
	}
	n.Command("gaps", "accept", r.Gaps[0].ID, "--reason", "moved")
	if r := report(); !r.Complete {
		t.Errorf("after the gap was accepted: %+v", r)
	}
	if other := n.Operate("GET", "/v1/usage/new", ""); !strings.Contains(other, `"complete":true`) {
		t.Errorf("a quota that was colocated from its start: %s", other)
	}
}

// wantEnforced uses up the 3 tokens of some new keys, which are enough that each node owns one.
func wantEnforced(t *testing.T, n *harness.Node, limit, prefix string) {
	t.Helper()
	for i := range usageKeys {
		check := harness.Check{Limit: limit, Key: fmt.Sprint(prefix, "-", i)}
		first, second := mustCheck(t, n, check, 3), mustCheck(t, n, check, 1)
		if !first.Allowed || first.Degraded || second.Allowed || second.Degraded {
			t.Fatalf("%+v got %+v, then %+v", check, first, second)
		}
	}
}
