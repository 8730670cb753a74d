//go:build long

package resp

import (
	"context"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tokenring/tokenring/test/internal/packages"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/testneed"
	"github.com/tokenring/tokenring/test/support/wait"
)

// Case 40 with the clients of Debian, or the newest ones of TEST_LIBRARIES.
// Each script asks as a plain client, in a transaction, and ten times as a cluster client.
func TestClientsOfDebian(t *testing.T) {
	host, port, _ := net.SplitHostPort(harness.Start(t, config(3)).Nodes()[0].RESP)
	for name, c := range map[string]struct {
		command []string
		answers int
	}{
		"redis-tools":   {[]string{"sh", "testdata/client.sh"}, 3},
		"python3-redis": {[]string{"python3", "testdata/client.py"}, 12},
		"node-redis":    {[]string{"node", "testdata/client.js"}, 12},
		"php-redis":     {[]string{"php", "testdata/client.php"}, 12},
	} {
		t.Run(name, func(t *testing.T) {
			program, modules := c.command[0], "/usr/share/nodejs"
			if newest := os.Getenv("TEST_LIBRARIES"); newest != "" && program == "node" {
				modules = filepath.Join(newest, "node_modules")
			} else if program == "python3" {
				program = packages.Python(t, "redis")
			} else if _, err := os.Stat("/usr/share/doc/" + name); err != nil {
				testneed.Missing(t, "the Debian package %s", name)
			}
			ctx, cancel := context.WithTimeout(t.Context(), harness.Slow)
			defer cancel()
			cmd := exec.CommandContext(ctx, testneed.Program(t, program), c.command[1], host, port)
			cmd.Env, cmd.Stderr = append(os.Environ(), "NODE_PATH="+modules), t.Output()
			if got, err := cmd.Output(); err != nil || string(got) != strings.Repeat("0,16,15,-1,2\n", c.answers) {
				t.Errorf("%v:\n%s", err, got)
			}
		})
	}
}

// What was used by changing figures outlives a kill, a handover and a stop of all nodes.
func TestUsedTimeIsKept(t *testing.T) {
	settings := config(3)
	settings.Data = true
	c := harness.Start(t, settings)
	c.WaitSettled(true)
	nodes := c.Nodes()
	dial(t, nodes[0]).Expect(forKeys("CL.THROTTLE KEY 4 1 3600 4 -> [0 5 1 …")...)   // 4 hours
	dial(t, nodes[1]).Expect(forKeys("CL.THROTTLE KEY 19 2 3600 6 -> [0 20 6 …")...) // and 3 more
	kept := forKeys("CL.THROTTLE KEY 1 1 3600 -> [1 2 0 …", "EXISTS KEY -> 1", "CL.THROTTLE KEY 9 1 3600 0 -> [0 10 3 …")
	dial(t, nodes[2]).Expect(kept...)
	c.WaitSettled(true)
	wait.For(t, harness.Slow, "the copies to be up to date", func() bool {
		return nodes[2].Metric("tokenring_replication_unacknowledged_seconds") == 0
	})
	nodes[2].Kill()
	c.WaitReady()
	c.WaitSettled(true)
	dial(t, nodes[0]).Expect(kept...)
	nodes[1].Leave()
	dial(t, nodes[0]).Expect(kept...)
	nodes[0].Leave()
	for _, n := range nodes {
		n.Restart()
	}
	c.WaitReady()
	c.WaitSettled(true)
	dial(t, nodes[1]).Expect(kept...)
}
