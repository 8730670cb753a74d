// Package dist tests what `make dist` builds: that it can be built again, and that the package for Debian
// brings a service that works.
package dist

import (
	"bytes"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"testing"

	"github.com/tokenring/tokenring/test/internal/manual"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/long"
	"github.com/tokenring/tokenring/test/support/repo"
	"github.com/tokenring/tokenring/test/support/testneed"
)

// build runs `make dist` in a source tree, for the platform of this machine. It returns the directory with the
// files. An empty version is left out.
func build(t *testing.T, source, version string) string {
	t.Helper()
	dir := t.TempDir()
	args := []string{"--silent", "--no-print-directory", "-C", source, "dist", "PLATFORMS=linux/" + runtime.GOARCH, "DIST=" + dir}
	if version != "" {
		args = append(args, "VERSION="+version)
	}
	run(t, testneed.Program(t, "make"), args...)
	return dir
}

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

// TestSameBytes builds the last commit from a clone, and from a source archive without .git.
func TestSameBytes(t *testing.T) {
	long.Only(t)
	if _, err := os.Stat(filepath.Join(sourceTree(t), ".git")); err != nil {
		testneed.Missing(t, "a git clone of the repository")
	}
	testneed.Program(t, "git")
	t.Setenv("GOFLAGS", "-buildvcs=false") // only a clone can record its commit in the binary
	clone, other := t.TempDir(), t.TempDir()
	run(t, "git", "clone", "--quiet", sourceTree(t), clone)
	// The archive is unpacked inside an unrelated repository, which the build must ignore.
	run(t, "git", "init", "--quiet", other)
	run(t, "git", "-C", clone, "archive", "--prefix=source/", "--output", filepath.Join(other, "source.tar"), "HEAD")
	run(t, "tar", "-C", other, "--touch", "-xf", filepath.Join(other, "source.tar"))

	var sums [2][]byte
	// An untagged tree gets the development version when none is given.
	for i, dist := range []string{build(t, clone, run(t, "cat", filepath.Join(clone, "cmd/tokenring/version.txt"))), build(t, filepath.Join(other, "source"), "")} {
		var err error
		if sums[i], err = os.ReadFile(filepath.Join(dist, "SHA256SUMS")); err != nil {
			t.Fatal(err)
		}
	}
	if !bytes.Equal(sums[0], sums[1]) || bytes.Count(sums[0], []byte("\n")) != 6 {
		t.Errorf("want the same six files twice:\n%s\n%s", sums[0], sums[1])
	}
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

// TestGoClientIsAdded builds a recipe in a new module, which gets the client as the manual says.
func TestGoClientIsAdded(t *testing.T) {
	long.Only(t)
	dir, top := t.TempDir(), sourceTree(t)
	must(t, os.CopyFS(dir, os.DirFS(filepath.Join(top, "docs/recipes/orders"))))
	run(t, "sh", "-ec", `cd "$0"; CLONE=$1; go mod init example.com/worker`+"\n"+manual.Command(t, filepath.Join(top, "docs/clients.md"), "go mod")+"go build", dir, top)
}
