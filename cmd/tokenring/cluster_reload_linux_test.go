package main

import (
	"os"
	"os/exec"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/tokenring/tokenring/test/support/harness"
)

// SIGHUP reaches the nodes, and stops them only if the terminal was closed.
func TestClusterOnSIGHUP(t *testing.T) {
	base := harness.FreePorts(t, 2*portStep)
	master, terminal := openPseudoTerminal(t)
	cluster := exec.CommandContext(t.Context(), succeeds(os.Executable()),
		"cluster", "--nodes=2", "--base-port", strconv.Itoa(base), "--gossip-base-port", strconv.Itoa(base+5))
	var log buffer
	cluster.Env, cluster.Stdout, cluster.Stderr = append(os.Environ(), asChild+"=well"), terminal, &log
	if err := cluster.Start(); err != nil {
		t.Fatal(err)
	}
	log.expect(t, "serve --id node-2") // by then the signal is caught
	_ = cluster.Process.Signal(syscall.SIGHUP)
	log.expect(t, "node-1 | reloads")
	log.expect(t, "node-2 | reloads")

	master.Close()
	_ = cluster.Process.Signal(syscall.SIGHUP)
	log.expect(t, "node-2 | stops")
	if err := cluster.Wait(); err != nil || strings.Count(log.String(), "| reloads") != 2 {
		t.Errorf("the cluster has ended with %v:\n%s", err, &log)
	}
}
