//go:build long

package manual

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/tokenring/tokenring/test/internal/manual"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/repo"
	"github.com/tokenring/tokenring/test/support/testneed"
)

func TestGuides(t *testing.T) {
	t.Parallel()
	testneed.Namespaces(t)
	for page, setup := range guides {
		t.Run(page, func(t *testing.T) {
			blocks := slices.DeleteFunc(manual.Blocks(t, repo.Path(page)), func(b manual.Block) bool { return testedBy(b, page) != "" })
			testneed.Program(t, "curl")
			for _, program := range []string{"nginx", "python3", "openssl", "redis-cli", "redis-server"} {
				if strings.HasPrefix(setup, program) || slices.ContainsFunc(blocks, func(b manual.Block) bool { return strings.Contains(b.Text, program) }) {
					testneed.Program(t, program)
				}
			}
			manual.Run(t, newShell(t), "for i in 1 2 3; do ip address add 10.0.0.$i dev lo; done\n"+setup, blocks)
		})
	}
}

// lostGap restores a node from a backup. The function tokenring then translates between the ID of its gap and that in the manual.
const lostGap = `
echo 'limits: [{name: api, quota: 1000/month, keep_usage: 32d}]' >limits.yaml
tokenring serve --id node-1 --limits limits.yaml --data data
tokenring backup data >node.tar
tokenring check api acme
mkdir restored && tar -xf node.tar -C restored
tokenring serve --id node-1 --limits limits.yaml --data restored
[[ $(tokenring usage api -o json 2>/dev/null || :) == *'"complete":false'* ]]
gap=$(tokenring gaps | grep -oE '^[0-9a-f]{10}')
tokenring() { command tokenring "${@/3f9c01a7be/$gap}" | sed "s/$gap/3f9c01a7be/"; }
`

func TestGapIsClosed(t *testing.T) {
	t.Parallel()
	testneed.Namespaces(t)
	manual.Run(t, newShell(t), lostGap, append(section(t, "docs/plans.md", "Close a gap"), manual.Block{Language: "sh", Text: "tokenring usage api"}))
}

// section returns the code blocks under a heading of a page.
func section(t *testing.T, page, heading string) []manual.Block {
	t.Helper()
	return slices.DeleteFunc(manual.Blocks(t, repo.Path(page)), func(b manual.Block) bool { return b.Heading != heading })
}

// newShell returns a shell for Run, with its own directory, network and mounts.
func newShell(t *testing.T) *exec.Cmd {
	t.Helper()
	dir := t.TempDir()
	must(t, os.CopyFS(filepath.Join(dir, "docs/gateways"), os.DirFS(repo.Path("docs/gateways"))))
	must(t, os.Symlink(harness.Binary(t), filepath.Join(dir, "tokenring")))
	shell := exec.Command("bash", "-c")
	shell.Dir, shell.Env = dir, append(os.Environ(), "PATH="+dir+":"+os.Getenv("PATH")+":/usr/sbin")
	shell.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNET | syscall.CLONE_NEWNS, Pdeathsig: syscall.SIGKILL}
	return shell
}
