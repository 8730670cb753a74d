package main

import (
	"io"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/tokenring/tokenring/cmd/tokenring/internal/daemon"
	"github.com/tokenring/tokenring/cmd/tokenring/internal/fixture"
	"github.com/tokenring/tokenring/test/support/harness"
)

var (
	issueInto  = fixture.IssueInto
	file       = fixture.File
	message    = fixture.Message
	domainFile = fixture.DomainFile
	directory  = fixture.Directory
	configMap  = fixture.ConfigMap
	unusedAddr = harness.FreeAddr
)

// completions returns the words that the shell gets for a command line. The virtual clock stands still while the command
// waits for a socket, so completionTimeout cannot pass on a busy machine.
func completions(t *testing.T, args ...string) string {
	var out strings.Builder
	synctest.Test(t, func(t *testing.T) { run(t.Context(), append([]string{"__complete"}, args...), &out, io.Discard) })
	return strings.Join(strings.Fields(out.String()), " ")
}

// loadFrom loads settings as serve does, on a machine called host.
func loadFrom(t *testing.T, args, environ []string) (daemon.Settings, error) {
	t.Helper()
	flags := serveFlags()
	if err := flags.Parse(args); err != nil {
		t.Fatal(err)
	}
	return daemon.Load(flags, environ, func() (string, error) { return "host", nil })
}
