//go:build long

package manual

import (
	"os/exec"
	"syscall"
	"testing"

	"github.com/tokenring/tokenring/test/internal/manual"
	"github.com/tokenring/tokenring/test/support/repo"
	"github.com/tokenring/tokenring/test/support/testneed"
)

// TestMakeRun starts the cluster as the README's first command does, in a copy of the tree without tags, and follows the page.
// TestMakeExample and CI run the other two commands of that block.
func TestMakeRun(t *testing.T) {
	testneed.Namespaces(t)
	top := repo.Path()
	dir := t.TempDir()
	if out, err := exec.Command("sh", "-c", `tar -C "$0" --exclude=./bin --exclude=./.git --exclude=./test -c . | tar -C "$1" -x`, top, dir).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	shell := exec.Command("bash", "-c")
	shell.Dir, shell.SysProcAttr = dir, &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNET, Pdeathsig: syscall.SIGKILL}
	blocks := manual.Blocks(t, repo.Path("README.md"))
	blocks[0].Text = blocks[0].Text[:len("make run")] + "\n"
	manual.Run(t, shell, "unset ARGS MAKEFLAGS # of the make that runs this test", append(blocks, manual.Block{Language: "sh", Text: `bin/tokenring version | grep -F "$(cat cmd/tokenring/version.txt)"`}))
}
