package main

import "testing"

// The nodes of the command cluster end with it, even if it is killed.
func TestClusterDoesNotLeaveNodesBehind(t *testing.T) {
	local := freeCluster(t, 3)
	cmd, log := startParent(t, local, "well")
	log.expect(t, lastWords)
	held := hold(t, local)
	if err := cmd.Process.Kill(); err != nil {
		t.Fatal(err)
	}
	_ = cmd.Wait() // the error only says that the command was killed
	awaitEnd(t, held)
}
