package daemon

import (
	"regexp"
	"strings"
	"testing"

	"github.com/tokenring/tokenring/cmd/tokenring/internal/fixture"
	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/test/support/golden"
	"github.com/tokenring/tokenring/test/support/harness"
)

var (
	issueInto  = fixture.IssueInto
	file       = fixture.File
	message    = fixture.Message
	domainFile = fixture.DomainFile
	directory  = fixture.Directory
	link       = fixture.Link
	configMap  = fixture.ConfigMap
	unusedAddr = harness.FreeAddr
)

// expectLogged compares the level and the message of the first log line that has some fields with the golden file.
func expectLogged(t *testing.T, log, fields string) {
	t.Helper()
	for line := range strings.Lines(log) {
		if strings.Contains(line, fields) {
			golden.Text(t, fields, regexp.MustCompile(`level=\w+ msg=(".*?"|\S+)`).FindString(line))
			return
		}
	}
	t.Errorf("no line has %q:\n%s", fields, log)
}

// expectRefusal checks that an error begins with the flag, variable or line at fault, and compares it with the golden file.
// If fault is empty, there must be no error.
func expectRefusal(t *testing.T, label string, err error, fault string) {
	t.Helper()
	first, _, _ := strings.Cut(message(err), " ")
	if strings.TrimSuffix(first, ":") != fault {
		t.Errorf("%s: error %v, want %q at fault", label, err, fault)
	}
	if fault != "" {
		golden.Error(t, label, err, limits.NamesAllowed, "NAMES")
	}
}
