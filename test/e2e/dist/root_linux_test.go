package dist

import (
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"
)

// A root is a copy of this machine's file system, in which packages can be installed. What is written there is
// forgotten at the end of the test. The root also has a network of its own, so that all ports are free.
//
// It belongs to the thread of the test. So the test itself has to start all processes and open all files.
type root string

func newRoot(t *testing.T) root {
	t.Helper()
	dir := t.TempDir()
	runtime.LockOSThread() // for good: the thread ends with the test, and nothing else runs in its namespaces
	must(t, unix.Unshare(unix.CLONE_NEWNS|unix.CLONE_NEWNET|unix.CLONE_FS))
	must(t, unix.Mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, ""))
	// Where / is an overlay itself, the changes need another file system.
	must(t, unix.Mount("tmpfs", dir, "tmpfs", 0, ""))
	t.Cleanup(func() { must(t, unix.Unmount(dir, unix.MNT_DETACH)) })
	r := root(filepath.Join(dir, "root"))
	for _, name := range []string{"changes", "work", "root"} {
		must(t, os.Mkdir(filepath.Join(dir, name), 0o755))
	}
	must(t, unix.Mount("overlay", string(r), "overlay", 0, "lowerdir=/,upperdir="+dir+"/changes,workdir="+dir+"/work"))
	must(t, unix.Mount("/dev", r.path("dev"), "", unix.MS_BIND|unix.MS_REC, ""))
	must(t, unix.Mount("/proc", r.path("proc"), "", unix.MS_BIND|unix.MS_REC, "")) // where tokenring cluster finds its binary
	// Without systemd in /run, the scripts of the package start and stop nothing.
	must(t, unix.Mount("tmpfs", r.path("run"), "tmpfs", 0, ""))
	r.run(t, "ip", "link", "set", "lo", "up")
	return r
}

// path returns where a file of the root is for the test.
func (r root) path(name string) string { return filepath.Join(string(r), name) }

// command returns a command that runs in the root.
func (r root) command(name string, args ...string) *exec.Cmd {
	cmd := exec.Command("/usr/bin/env", append([]string{name}, args...)...)
	cmd.Dir = "/"
	cmd.Env = []string{"PATH=/usr/sbin:/usr/bin:/sbin:/bin", "DEBIAN_FRONTEND=noninteractive"}
	cmd.SysProcAttr = &syscall.SysProcAttr{Chroot: string(r), Pdeathsig: syscall.SIGKILL}
	return cmd
}

func (r root) run(t *testing.T, name string, args ...string) string {
	t.Helper()
	out, err := r.command(name, args...).CombinedOutput()
	if err != nil {
		t.Fatalf("%s %q: %v\n%s", name, args, err, out)
	}
	return string(out)
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
