package harness

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/tokenring/tokenring/test/support/repo"
)

// folder is the directory for programs that are built, "" until a test needs one.
var folder string

// builtEnv names a binary of the tree under test. With it, make links the binary once for all packages.
const builtEnv = "TEST_BINARY"

// binary builds the program once for all tests of a process. unsteady does so with clocks that jump.
var (
	binary = sync.OnceValues(func() (string, error) {
		if path := os.Getenv(builtEnv); path != "" {
			return path, nil
		}
		return build("tokenring", nil)
	})
	unsteady = sync.OnceValues(func() (string, error) { return build("unsteady", unsteadyClocks) })
)

// build builds the program under this name. If flag is not nil, it returns one more build flag, and may write
// files for it into the directory.
func build(name string, flag func(dir string) (string, error)) (string, error) {
	if folder == "" {
		dir, err := os.MkdirTemp("", "tokenring-test-")
		if err != nil {
			return "", err
		}
		folder = dir
	}
	var flags []string
	if flag != nil {
		with, err := flag(folder)
		if err != nil {
			return "", err
		}
		flags = append(flags, with)
	}
	path := filepath.Join(folder, name)
	return path, compile(repo.Path(), path, flags...)
}

// compile builds the program from a source tree.
func compile(source, path string, flags ...string) error {
	common, err := exec.Command(repo.Path("cmd/tokenring/packaging/flags.sh")).Output()
	if err != nil {
		return fmt.Errorf("read the build flags: %w", err)
	}
	args := append([]string{"build", "-o", path, "-ldflags=-s -w"}, strings.Fields(string(common))...)
	build := exec.Command("go", append(append(args, flags...), "./cmd/tokenring")...)
	build.Dir, build.Env = source, append(os.Environ(), "CGO_ENABLED=0") // as in a release, which runs without a C library
	if out, err := build.CombinedOutput(); err != nil {
		return fmt.Errorf("build tokenring: %w\n%s", err, out)
	}
	return nil
}

// Main runs the tests of a package, and then removes the programs that were built for them.
func Main(m *testing.M) {
	code := m.Run()
	if folder != "" {
		_ = os.RemoveAll(folder) // at worst files are left in the temporary directory
	}
	os.Exit(code)
}

// Binary returns the path of the program, built from the tree under test.
func Binary(tb testing.TB) string {
	tb.Helper()
	path, err := binary()
	if err != nil {
		tb.Fatal(err)
	}
	return path
}
