//go:build long

package compose

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/support/wait"
)

// more are services of docker-compose.yml that run only when asked for.
var more = []string{"node-4", "node-5"}

// waitForMembers waits until a node lists that many active members.
func waitForMembers(t *testing.T, d *deployment, node string, want int) {
	t.Helper()
	id := d.container(t, node)
	wait.For(t, waitLimit, "the members to be known", func() bool {
		var body struct{ Members []struct{ ID, State string } }
		tell(t, id, "members", &body)
		active := 0
		for _, m := range body.Members {
			if m.State == "active" {
				active++
			}
		}
		return active == want
	})
}

// tell reads what a node reports of its members or of the ring.
func tell(t *testing.T, id, what string, body any) {
	t.Helper()
	out := docker(t, "exec", id, "/tokenring", what, "-o", "json")
	if err := json.Unmarshal([]byte(out), body); err != nil {
		t.Fatalf("read %s %q: %v", what, out, err)
	}
}

// waitForCopies waits until everything that a node holds has a copy on another node.
func waitForCopies(t *testing.T, id string) {
	t.Helper()
	wait.For(t, waitLimit, "what a node holds to be copied", func() bool {
		var ring struct {
			Partitions []struct {
				Role   string
				Copied bool
			}
		}
		tell(t, id, "ring", &ring)
		held, copied := 0, 0
		for _, p := range ring.Partitions {
			if p.Role == "holding" {
				held++
			}
			if p.Copied {
				copied++
			}
		}
		return held > 0 && held == copied
	})
}

// spend takes all tokens that are left in a bucket that never refills.
func spend(t *testing.T, c callers) {
	t.Helper()
	for a := (answer{allowed: true}); a.allowed; {
		var err error
		if a, err = c.asks["HTTP"](t.Context(), check{limit: "trial"}); err != nil || a.degraded {
			t.Fatalf("got %+v, %v", a, err)
		}
	}
}

// wantSpent wants the bucket that spend has emptied to be still empty.
func wantSpent(t *testing.T, c callers) {
	t.Helper()
	for protocol, ask := range c.asks {
		if a, err := ask(t.Context(), check{limit: "trial"}); err != nil || a.allowed || a.degraded {
			t.Errorf("%s check of an empty bucket got %+v, %v", protocol, a, err)
		}
	}
}

func testKill(t *testing.T, d *deployment, c callers) {
	const victim = "node-2"
	id := d.container(t, victim)
	spend(t, c)
	l := startLoad(t, c)
	defer l.end(t)
	l.waitForNodes(t, victim)
	waitForCopies(t, id)
	l.kill(t, id)
	waitForMembers(t, d, "node-1", len(nodes)-1)
	waitForMembers(t, d, "node-3", len(nodes)-1)
	l.waitForNodes(t, "node-1", "node-3")
	wantSpent(t, c)
	docker(t, "start", id)
	l.waitForNodes(t, victim)
	waitForMembers(t, d, "node-1", len(nodes))
}

func testStop(t *testing.T, d *deployment, c callers) {
	const victim = "node-3"
	id := d.container(t, victim)
	spend(t, c)
	l := startLoad(t, c)
	defer l.end(t)
	l.waitForNodes(t, victim)
	stop(t, id)
	waitForMembers(t, d, "node-1", len(nodes)-1)
	wantSpent(t, c)
	docker(t, "start", id)
	l.waitForNodes(t, victim)
}

// stop stops containers of nodes, whose exit code must be 0.
func stop(t *testing.T, ids ...string) {
	t.Helper()
	if _, err := command(t.Context(), upLimit, nil, append([]string{"docker", "stop", "--time", "30"}, ids...)...); err != nil {
		t.Fatal(err)
	}
	for _, id := range ids {
		if code := docker(t, "inspect", "--format", "{{.State.ExitCode}}", id); code != "0" {
			t.Errorf("container %s ended with exit code %s", id, code)
		}
	}
}

// testMore adds two nodes to the three, and removes them again.
func testMore(t *testing.T, d *deployment, c callers) {
	spend(t, c)
	l := startLoad(t, c)
	defer l.end(t)
	d.run(t, upLimit, append([]string{"up", "--detach", "--no-deps"}, more...)...)
	l.waitForNodes(t, append(more, nodes...)...)
	waitForMembers(t, d, "node-1", len(nodes)+len(more))
	wantSpent(t, c)
	stop(t, d.container(t, more[0]), d.container(t, more[1]))
	waitForMembers(t, d, "node-1", len(nodes))
	wantSpent(t, c)
}

// testUpdate replaces the containers one by one, to give the nodes another setting.
func testUpdate(t *testing.T, d *deployment, c callers) {
	const setting = "TOKENRING_MAX_KEYS=500000"
	d.env = append(d.env, setting)
	spend(t, c)
	l := startLoad(t, c)
	defer l.end(t)
	for _, node := range nodes {
		begin := time.Now()
		d.run(t, upLimit, "up", "--detach", "--no-deps", node)
		replaced := time.Now()
		l.waitForNodes(t, node)
		t.Logf("%s was replaced in %v, and asked again %v later",
			node, replaced.Sub(begin).Round(time.Millisecond), time.Since(replaced).Round(time.Millisecond))
		waitForMembers(t, d, node, len(nodes))
		if env := docker(t, "inspect", "--format", "{{.Config.Env}}", d.container(t, node)); !strings.Contains(env, setting) {
			t.Errorf("%s runs with %s", node, env)
		}
		wantSpent(t, c)
	}
}
