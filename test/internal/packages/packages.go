// Package packages provides the Python and the Node.js package to tests, in a directory outside of the repository.
package packages

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tokenring/tokenring/test/internal/manual"
	"github.com/tokenring/tokenring/test/support/repo"
	"github.com/tokenring/tokenring/test/support/testneed"
)

// A Project is a directory whose programs can import tokenring.
type Project struct {
	Dir string
	// Env has the variables to add for them. With it, python3 is an interpreter that has h11.
	Env []string
	// Python and Node are the paths of the interpreters.
	Python, Node string
}

// newest is the directory into which test/scripts/libraries.sh has installed. Without it, tests use the system's libraries.
var newest = os.Getenv("TEST_LIBRARIES")

// Libraries returns the directory of the newest libraries, and ends the test if there is none.
func Libraries(tb testing.TB) string {
	tb.Helper()
	if newest == "" {
		testneed.Missing(tb, "TEST_LIBRARIES, which make test-libraries sets")
	}
	return newest
}

// Newest returns a project with a copy of the packages. It is below the newest libraries, where import and bundlers find them.
func Newest(tb testing.TB) Project {
	tb.Helper()
	dir, err := os.MkdirTemp(Libraries(tb), "project-")
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() { _ = os.RemoveAll(dir) })
	for from, to := range map[string]string{"python/tokenring": "site/tokenring", "nodejs": "node_modules/tokenring"} {
		if err := os.CopyFS(filepath.Join(dir, to), os.DirFS(repo.Path("transport/client", from))); err != nil {
			tb.Fatal(err)
		}
	}
	return newProject(tb, dir, nil)
}

func nodeModules() string {
	if newest != "" {
		return filepath.Join(newest, "node_modules")
	}
	return "/usr/share/nodejs"
}

// Linked returns a project that uses the source of the packages. modules are further ones that Python needs.
func Linked(tb testing.TB, dir string, modules ...string) Project {
	tb.Helper()
	return LinkedTo(tb, repo.Path(), dir, modules...)
}

// LinkedTo is Linked with the packages of another source tree.
func LinkedTo(tb testing.TB, source, dir string, modules ...string) Project {
	tb.Helper()
	p := newProject(tb, dir, modules)
	link(tb, filepath.Join(source, "transport/client/python/tokenring"), filepath.Join(dir, "site/tokenring"))
	link(tb, filepath.Join(source, "transport/client/nodejs"), filepath.Join(dir, "node_modules/tokenring"))
	return p
}

// Installed returns a project that has installed the packages with the manual's commands.
func Installed(tb testing.TB, dir string, modules ...string) Project {
	tb.Helper()
	p := WithClone(tb, dir, modules...)
	p.Shell(tb, InstallCommand(tb, "pip install")+InstallCommand(tb, "npm install"))
	return p
}

// WithClone returns an empty project with a virtual environment. $CLONE has a copy of the clients' source, and pip and npm
// call no registry.
func WithClone(tb testing.TB, dir string, modules ...string) Project {
	tb.Helper()
	p, clone := newProject(tb, dir, append(modules, "pip", "wheel")), tb.TempDir()
	testneed.Program(tb, "npm")
	if err := os.CopyFS(filepath.Join(clone, "transport/client"), os.DirFS(repo.Path("transport/client"))); err != nil {
		tb.Fatal(err)
	}
	p.Shell(tb, "python3 -m venv --system-site-packages --without-pip venv; echo {} >package.json")
	p.Python = filepath.Join(dir, "venv/bin/python3")
	p.Env = append(p.Env, pathWith(p.Python), "CLONE="+clone, "npm_config_offline=true", "npm_config_audit=false", "npm_config_cache="+tb.TempDir())
	return p
}

// InstallCommand returns the command of pip or npm in the guides that begins with a text.
func InstallCommand(tb testing.TB, start string) string {
	tb.Helper()
	if strings.HasPrefix(start, "npm") {
		return manual.Command(tb, repo.Path("docs/nodejs.md"), start)
	}
	return manual.Command(tb, repo.Path("docs/python.md"), start)
}

// OfflinePip returns the variables with which pip, in an empty virtual environment, can install the Python client
// without PyPI. The wheels are made from the system's packages.
func OfflinePip(tb testing.TB) []string {
	tb.Helper()
	names := []string{"h11", "setuptools", "wheel"}
	interpreter, wheels := Python(tb, append([]string{"ensurepip"}, names...)...), tb.TempDir()
	args := append([]string{repo.Path("test/internal/packages/wheels.py"), wheels}, names...)
	if out, err := exec.Command(interpreter, args...).CombinedOutput(); err != nil {
		tb.Fatalf("make wheels of %q: %v\n%s", names, err, out)
	}
	bin := tb.TempDir() // the interpreter's own directory could hide other programs, such as go
	link(tb, interpreter, filepath.Join(bin, "python3"))
	return []string{
		pathWith(filepath.Join(bin, "python3")), "PYTHONDONTWRITEBYTECODE=1",
		"PIP_CONFIG_FILE=" + os.DevNull, "PIP_NO_INDEX=1", "PIP_NO_CACHE_DIR=1", "PIP_FIND_LINKS=" + wheels,
	}
}

// NeedExpress ends the test unless Express is installed.
func NeedExpress(tb testing.TB) {
	tb.Helper()
	if _, err := os.Stat(filepath.Join(nodeModules(), "express")); err != nil {
		testneed.Missing(tb, "node-express")
	}
}

// Command returns a command that runs in the project, and ends with the test.
func (p Project) Command(tb testing.TB, name string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(tb.Context(), name, args...)
	cmd.Dir, cmd.Env = p.Dir, append(os.Environ(), p.Env...)
	return cmd
}

// Shell runs a script in the project, and returns its standard output.
func (p Project) Shell(tb testing.TB, script string) string {
	tb.Helper()
	const offlinePip = `pip() { python3 -m pip "$@" --no-index --no-deps --no-build-isolation --no-cache-dir; }; `
	var stderr strings.Builder
	cmd := p.Command(tb, "sh", "-ec", offlinePip+script)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		tb.Fatalf("%s: %v\n%s%s", script, err, out, &stderr)
	}
	return string(out)
}

func pathWith(program string) string {
	return "PATH=" + filepath.Dir(program) + string(os.PathListSeparator) + os.Getenv("PATH")
}

func newProject(tb testing.TB, dir string, modules []string) Project {
	tb.Helper()
	p := Project{Dir: dir, Python: Python(tb, append(modules, "h11")...), Node: testneed.Program(tb, "node")}
	p.Env = []string{
		pathWith(p.Python),
		"PYTHONPATH=" + filepath.Join(dir, "site"), "PYTHONDONTWRITEBYTECODE=1", "NODE_PATH=" + nodeModules(),
	}
	return p
}

// Python returns an interpreter that has the modules. The one on the path may not see the system's packages.
func Python(tb testing.TB, modules ...string) string {
	tb.Helper()
	const script = "import importlib.util, sys; assert all(map(importlib.util.find_spec, sys.argv[1:])); print(sys.executable, end='')"
	candidates := []string{"/usr/bin/python3", "python3"}
	if newest != "" {
		candidates = []string{filepath.Join(newest, "bin/python3")}
	}
	for _, name := range candidates {
		if path, err := exec.Command(name, append([]string{"-c", script}, modules...)...).Output(); err == nil {
			return string(path)
		}
	}
	testneed.Missing(tb, "python3 with %s", strings.Join(modules, ", "))
	return ""
}

func link(tb testing.TB, target, name string) {
	tb.Helper()
	if err := os.MkdirAll(filepath.Dir(name), 0o755); err != nil {
		tb.Fatal(err)
	}
	if err := os.Symlink(target, name); err != nil {
		tb.Fatal(err)
	}
}
