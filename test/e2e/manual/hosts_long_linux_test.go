//go:build long

package manual

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/tokenring/tokenring/test/internal/manual"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/repo"
	"github.com/tokenring/tokenring/test/support/testneed"
)

// runOnHosts runs the blocks in a shell that has a package, four empty hosts, and stand-ins for ssh, scp, sudo, apt and systemctl.
func runOnHosts(t *testing.T, blocks []manual.Block) {
	t.Helper()
	testneed.Namespaces(t)
	for _, program := range []string{"curl", "dpkg", "setpriv"} {
		testneed.Program(t, program)
	}
	shell := newShell(t)
	must(t, os.CopyFS(shell.Dir, os.DirFS("testdata")))
	buildPackage(t, filepath.Join(shell.Dir, "tokenring_1.2.3_all.deb"))
	manual.Run(t, shell, ". ./hosts.sh", blocks)
}

// variables returns shell code that puts each code block under a heading into a variable. There must be a name for every block.
func variables(t *testing.T, page, heading string, names ...string) (code string) {
	t.Helper()
	blocks := section(t, page, heading)
	if len(blocks) != len(names) {
		t.Fatalf("%s has %d code blocks under %q, and the test runs %d", page, len(blocks), heading, len(names))
	}
	for i, b := range blocks {
		code += fmt.Sprintf("%s=$(cat <<'END'\n%sEND\n)\n", names[i], b.Text)
	}
	return code
}

// buildPackage builds a .deb with the binary, the unit, the configuration and the installation script of the real one, which
// takes minutes to build. TestPackage tests that.
func buildPackage(t *testing.T, path string) {
	t.Helper()
	type entry struct{ Src, Dst string }
	var spec struct{ Contents []entry }
	text, err := os.ReadFile(repo.Path("cmd/tokenring/packaging/nfpm.yaml"))
	must(t, err)
	must(t, yaml.Unmarshal(text, &spec))
	tree := t.TempDir()
	for _, e := range append(spec.Contents, entry{"cmd/tokenring/packaging/postinstall.sh", "DEBIAN/postinst"}) {
		source := repo.Path(e.Src)
		if e.Src == "tokenring" {
			source = harness.Binary(t)
		} else if !strings.HasPrefix(e.Src, "docs/deploy/") && e.Dst != "DEBIAN/postinst" {
			continue
		}
		command(t, "install", "-D", source, filepath.Join(tree, e.Dst))
	}
	const control = "Package: tokenring\nVersion: 1.2.3\nArchitecture: all\nMaintainer: The Tokenring authors\nDescription: Rate limiter\n"
	must(t, os.WriteFile(filepath.Join(tree, "DEBIAN/control"), []byte(control), 0o644))
	must(t, os.Chmod(tree, 0o755))
	command(t, "dpkg-deb", "-Znone", "--build", tree, path)
}

func command(t *testing.T, name string, args ...string) {
	t.Helper()
	if out, err := exec.Command(name, args...).CombinedOutput(); err != nil {
		t.Fatalf("%s %q: %v\n%s", name, args, err, out)
	}
}
