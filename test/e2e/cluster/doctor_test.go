package cluster

import (
	"encoding/json"
	"os/exec"
	"regexp"
	"slices"
	"testing"

	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/redistest"
	"github.com/tokenring/tokenring/test/support/wait"
	"github.com/tokenring/tokenring/transport/admin"
)

// doctor runs tokenring doctor against a node. It returns the exit status, and the findings of the failed checks as "check: text".
func doctor(t *testing.T, n *harness.Node, args ...string) (status int, failed []string) {
	t.Helper()
	cmd := exec.Command(harness.Binary(t), append([]string{"doctor", "-o", "json", "--admin", n.Admin}, args...)...)
	out, err := cmd.Output()
	if cmd.ProcessState == nil {
		t.Fatal(err)
	}
	var d struct {
		Checks []struct {
			Name, Status string
			Findings     []admin.Advice
		}
	}
	_ = json.Unmarshal(out, &d) // there is no output with the status 1
	for _, c := range d.Checks {
		for _, f := range c.Findings {
			if c.Status == "failed" {
				failed = append(failed, c.Name+": "+f.Text)
			}
		}
	}
	return cmd.ProcessState.ExitCode(), failed
}

// awaitDoctor waits until the doctor exits with 2 for a finding that matches a regular expression, and returns that
// finding. With "" it waits until the doctor exits with 0.
func awaitDoctor(t *testing.T, n *harness.Node, finding string, args ...string) string {
	t.Helper()
	var status int
	var failed []string
	matches := regexp.MustCompile(finding).MatchString
	err := wait.Until(harness.Slow, func() bool {
		status, failed = doctor(t, n, args...)
		if finding == "" {
			return status == 0
		}
		return status == 2 && slices.ContainsFunc(failed, matches)
	})
	if err != nil {
		t.Fatalf("the doctor of %s exits with %d and finds %q, want %q", n.ID, status, failed, finding)
	}
	if finding == "" {
		return ""
	}
	return failed[slices.IndexFunc(failed, matches)]
}

// A node without checks does not notice that Redis is down, so the doctor has to call it.
func TestDoctorInRedisMode(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t)
	c := harness.Start(t, harness.Config{Nodes: 2, Flags: fixture.RedisMode(server.URL())})
	asked := c.Nodes()[0]
	awaitDoctor(t, asked, "")
	server.Kill()
	awaitDoctor(t, asked, "redis: Calls to Redis fail on node-1, node-2")
	server.Restart()
	awaitDoctor(t, asked, "")
	server.Do("CONFIG", "SET", "maxmemory", "1gb", "maxmemory-policy", "allkeys-lru")
	awaitDoctor(t, asked, "redis: The Redis of node-1, node-2 evicts keys")
}
