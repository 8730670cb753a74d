// Package dist tests what `make dist` builds: that it can be built again, and that the package for Debian
// brings a service that works.
package dist

import (
	"bytes"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/repo"
	"github.com/tokenring/tokenring/test/support/testneed"
)

func run(t *testing.T, name string, args ...string) string {
	t.Helper()
	out, err := exec.Command(name, args...).CombinedOutput()
	if err != nil {
		t.Fatalf("%s %q: %v\n%s", name, args, err, out)
	}
	return strings.TrimSpace(string(out))
}

func sourceTree(t *testing.T) string {
	t.Helper()
	top := repo.Path()
	return top
}

// TestVersion asks for files of something that is no release.
func TestVersion(t *testing.T) {
	for _, version := range []string{"1.2.3", "v1.2", "v1.2.3-dirty", "v1.2.3-4-gf93b6cd", "f93b6cd", "v1.2.3/.."} {
		dist := exec.Command(testneed.Program(t, "make"), "-C", sourceTree(t), "dist", "VERSION="+version, "DIST="+t.TempDir())
		out, err := dist.CombinedOutput()
		if err == nil || !bytes.Contains(out, []byte("expected one such as v1.2.3")) {
			t.Errorf("%s: %v\n%s", version, err, out)
		}
	}
}

// TestExamples uses what stands behind a # in the files that an operator edits.
func TestExamples(t *testing.T) {
	program, dir := harness.Binary(t), filepath.Join(sourceTree(t), "docs/deploy")
	settings, err := os.ReadFile(filepath.Join(dir, "config.yaml"))
	must(t, err)
	help := run(t, program, "serve", "--help")
	fields := regexp.MustCompile(`(?m)^#?([a-z-]+): `).FindAllSubmatch(settings, -1)
	for _, field := range fields {
		if !regexp.MustCompile(` --` + string(field[1]) + `[ \[]`).MatchString(help) {
			t.Errorf("config.yaml: %s is no setting", field[1])
		}
	}
	if len(fields) < 10 {
		t.Errorf("config.yaml: found only %q", fields)
	}

	limits, err := os.ReadFile(filepath.Join(dir, "limits.yaml"))
	must(t, err)
	file := filepath.Join(t.TempDir(), "limits.yaml")
	must(t, os.WriteFile(file, bytes.ReplaceAll(limits, []byte("\n  #"), []byte("\n  ")), 0o644))
	if out := run(t, program, "validate", file); !strings.Contains(out, "2 limits") {
		t.Errorf("limits.yaml: %s, want 2 limits with the example", out)
	}
}
