//go:build long

package manual

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/tokenring/tokenring/test/internal/manual"
	"github.com/tokenring/tokenring/test/internal/packages"
	"github.com/tokenring/tokenring/test/support/repo"
	"github.com/tokenring/tokenring/test/support/testneed"
)

// TestMakeRun starts the cluster as the README's first command does, in a copy of the tree without tags, and follows the page.
// TestMakeExample and CI run the other two commands of that block.
func TestMakeRun(t *testing.T) {
	testneed.Namespaces(t)
	testneed.Program(t, "curl")
	top := repo.Path()
	dir := t.TempDir()
	if out, err := exec.Command("sh", "-c", `tar -C "$0" --exclude=./bin --exclude=./.git --exclude=./test -c . | tar -C "$1" -x`, top, dir).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	shell := exec.Command("bash", "-c")
	shell.Dir, shell.SysProcAttr = dir, &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNET, Pdeathsig: syscall.SIGKILL}
	shell.Env = append(os.Environ(), packages.OfflinePip(t, "flask")...)
	shell.Env = append(shell.Env, "PYTHONPATH="+repo.Path("test/e2e/manual/testdata/patient"))
	blocks := manual.Blocks(t, repo.Path("README.md"))
	blocks[0].Text = blocks[0].Text[:len("make run")] + "\n"
	blocks = append(blocks,
		manual.Block{Language: "sh", Text: `bin/tokenring version | grep -F "$(cat cmd/tokenring/version.txt)"`},
		manual.Block{Language: "sh", Text: `curl -sI '127.0.0.1:3000/search?[1-11]' | grep -i ^Retry-After`})
	printed := manual.Run(t, shell, "unset ARGS MAKEFLAGS # of the make that runs this test", blocks)
	if strings.Count(printed, " 200 OK") != 10 || strings.Count(printed, " 429 TOO MANY") != 1 {
		t.Errorf("want 200 ten times and 429 once:\n%s", printed)
	}
	if !strings.Contains(printed, "The site is limited.") {
		t.Errorf("the probe's verdict is not that of the README:\n%s", printed)
	}
}

// TestPythonClientIsInstalled follows the installation page in a project that has no virtual environment yet.
func TestPythonClientIsInstalled(t *testing.T) {
	t.Parallel()
	testneed.Namespaces(t)
	const source = "transport/client/python"
	clone, shell := t.TempDir(), newShell(t)
	must(t, os.CopyFS(filepath.Join(clone, source), os.DirFS(repo.Path(source))))
	shell.Env = append(shell.Env, packages.OfflinePip(t)...)
	shell.Env = append(shell.Env, "CLONE="+clone)
	verify := manual.Block{Language: "sh", Text: ".venv/bin/python -c 'from tokenring import Client'"}
	manual.Run(t, shell, "", append(section(t, "docs/install.md", "Python"), verify))
}
