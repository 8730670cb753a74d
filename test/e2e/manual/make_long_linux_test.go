//go:build long

package manual

import (
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/tokenring/tokenring/test/internal/manual"
	"github.com/tokenring/tokenring/test/internal/packages"
	"github.com/tokenring/tokenring/test/support/repo"
	"github.com/tokenring/tokenring/test/support/testneed"
)

// TestReadme follows the page in a copy of the tree without tags. TestMakeExample and CI run its last two commands.
func TestReadme(t *testing.T) {
	testneed.Namespaces(t)
	testneed.Program(t, "curl")
	testneed.Program(t, "python3")
	top := repo.Path()
	dir := t.TempDir()
	if out, err := exec.Command("sh", "-c", `tar -C "$0" --exclude=./bin --exclude=./.git --exclude=./test -c . | tar -C "$1" -x`, top, dir).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	shell := exec.Command("bash", "-c")
	shell.Dir, shell.SysProcAttr = dir, &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNET, Pdeathsig: syscall.SIGKILL}
	blocks := manual.Blocks(t, repo.Path("README.md"))
	last := &blocks[len(blocks)-1]
	last.Text = last.Text[:len("make run")] + "\n"
	blocks = append(blocks,
		manual.Block{Language: "sh", Text: `bin/tokenring version | grep -F "$(cat cmd/tokenring/version.txt)"`},
		manual.Block{Language: "sh", Text: `[[ $(<"$_log") != *INFO* ]]`})
	manual.Run(t, shell, "unset ARGS MAKEFLAGS # of the make that runs this test\npython3 -m http.server 3000", blocks)
}

// TestPythonClientIsInstalled follows the guide in a project that has no virtual environment yet.
func TestPythonClientIsInstalled(t *testing.T) {
	t.Parallel()
	testneed.Namespaces(t)
	const source = "transport/client/python"
	clone, shell := t.TempDir(), newShell(t)
	must(t, os.CopyFS(filepath.Join(clone, source), os.DirFS(repo.Path(source))))
	shell.Env = append(shell.Env, packages.OfflinePip(t)...)
	shell.Env = append(shell.Env, "CLONE="+clone)
	verify := manual.Block{Language: "sh", Text: ".venv/bin/python -c 'from tokenring import Client'"}
	manual.Run(t, shell, "", append(section(t, "docs/python.md", "Install"), verify))
}
