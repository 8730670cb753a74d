package main

import (
	"io"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/tokenring/tokenring/cmd/tokenring/internal/daemon"
	"github.com/tokenring/tokenring/cmd/tokenring/internal/fixture"
	"github.com/tokenring/tokenring/test/support/golden"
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

// ellipsis stands for prose in an expected text. The data around it is asserted in order, so that GENERATE=1 cannot
// accept a wrong result, and the wording is in the test's golden file.
const ellipsis = "…"

// expectText checks that a text equals want, which may have ellipses. The label and the replacements are those of golden.Text.
func expectText(t *testing.T, label, text, want string, replacements ...string) {
	t.Helper()
	parts := strings.Split(regexp.QuoteMeta(want), ellipsis)
	if !regexp.MustCompile("(?s)^" + strings.Join(parts, ".*") + "$").MatchString(text) {
		t.Errorf("%s: got\n%s\nexpected\n%s", label, text, want)
	}
	if len(parts) > 1 {
		golden.Text(t, label, text, replacements...)
	}
}

// expectPart is expectText for a part of a text.
func expectPart(t *testing.T, label, text, want string, replacements ...string) {
	t.Helper()
	if strings.Contains(want, ellipsis) {
		expectText(t, label, text, ellipsis+want+ellipsis, replacements...)
	} else if !strings.Contains(text, want) {
		t.Errorf("%s: got\n%s\nexpected in it\n%s", label, text, want)
	}
}
