//go:build long

package dist

import (
	"bytes"
	"os"
	"path/filepath"
	"runtime"
	"testing"

	"github.com/tokenring/tokenring/test/internal/manual"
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

// TestSameBytes builds the last commit from a clone, and from a source archive without .git.
func TestSameBytes(t *testing.T) {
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
		sums[i], err = os.ReadFile(filepath.Join(dist, "SHA256SUMS"))
		if err != nil {
			t.Fatal(err)
		}
	}
	if !bytes.Equal(sums[0], sums[1]) || bytes.Count(sums[0], []byte("\n")) != 6 {
		t.Errorf("want the same six files twice:\n%s\n%s", sums[0], sums[1])
	}
}

// TestGoClientIsAdded builds a recipe in a new module, which gets the client as the manual says.
func TestGoClientIsAdded(t *testing.T) {
	dir, top := t.TempDir(), sourceTree(t)
	must(t, os.CopyFS(dir, os.DirFS(filepath.Join(top, "docs/recipes/orders"))))
	run(t, "sh", "-ec", `cd "$0"; CLONE=$1; go mod init example.com/worker`+"\n"+manual.Command(t, filepath.Join(top, "docs/go.md"), "go mod")+"go build", dir, top)
}

// TestInstallPage runs the manual's commands that build and unpack the binary, each section in a new shell.
func TestInstallPage(t *testing.T) {
	testneed.Program(t, "make")
	top, clone := sourceTree(t), filepath.Join(t.TempDir(), "clone")
	run(t, "sh", "-ec", `mkdir "$1"; tar -C "$0" --exclude=./bin --exclude=./.git -c . | tar -C "$1" -x`, top, clone)
	t.Setenv("GOBIN", t.TempDir())
	t.Setenv("MAKEFLAGS", "") // of the make that runs this test
	for _, section := range []struct{ page, heading, dir, verify string }{
		{"install.md", "Build the binary", ".", `test "$(command -v tokenring)" -ef bin/tokenring`},
		{"install.md", "go install", ".", `"$GOBIN/tokenring" version`},
		{"install.md", "Build archives and packages", ".", "ls bin/dist/{tokenring_*.{tar.gz,deb,sbom.json},tokenring-*.{rpm,whl,tgz},SHA256SUMS}"},
		{"install.md", "Unpack an archive", "bin/dist", `test "$(command -v tokenring)" -ef tokenring; ls docs/install.md`},
		{"production.md", "Build the package", ".", "tokenring version; ls tokenring_*.deb"},
	} {
		script := "cd \"$0\"\n"
		for _, b := range manual.Blocks(t, filepath.Join(top, "docs", section.page)) {
			if b.Heading == section.heading {
				script += b.Text
			}
		}
		run(t, "bash", "-ec", script+section.verify, filepath.Join(clone, section.dir))
	}
}
