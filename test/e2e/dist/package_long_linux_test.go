//go:build long

package dist

import (
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/testneed"
)

const (
	unitFile   = "/usr/lib/systemd/system/tokenring.service"
	limitsFile = "/etc/tokenring/limits.yaml"
	stateDir   = "/var/lib/tokenring"
)

// trial is a limit that lets each client through once.
const trial = "limits: [{name: trial, rate: 0, burst: 1}]\n"

// TestPackage installs the package for Debian, uses its service, upgrades it and removes it, and then does so with
// the one for Fedora.
func TestPackage(t *testing.T) {
	harness.NeedHosts(t)
	for _, program := range []string{"dpkg", "nginx", "curl"} {
		testneed.Program(t, program)
	}
	source := sourceTree(t)
	before, after := build(t, source, "v1.2.3"), build(t, source, "v1.2.4")
	r := newRoot(t)

	r.installAsDocumented(t, before)
	r.tutorial(t)
	s := r.start(t)
	r.check(t, "default", allowed)
	r.contents(t)
	r.limitedSite(t)
	s.stop(t)

	must(t, os.WriteFile(r.path(limitsFile), []byte(trial), 0o644))
	s = r.start(t)
	r.check(t, "trial", allowed)
	s.stop(t)

	upgrade := r.file(t, after, "deb")
	r.otherLimits(t, upgrade)
	r.install(t, upgrade)
	if got, err := os.ReadFile(r.path(limitsFile)); err != nil || string(got) != trial {
		t.Errorf("the limits after the upgrade: %q, %v", got, err)
	}
	if out := r.run(t, "tokenring", "version"); !strings.Contains(out, "v1.2.4") {
		t.Errorf("after the upgrade: %s", out)
	}
	s = r.start(t)
	r.check(t, "trial", denied) // the bucket is still empty
	r.guardedUpgrade(t, s)
	s.stop(t)

	r.run(t, "dpkg", "--remove", "tokenring")
	r.exist(t, map[string]bool{limitsFile: true, stateDir: true, unitFile: false, "/usr/bin/tokenring": false})
	r.run(t, "dpkg", "--purge", "tokenring")
	r.exist(t, map[string]bool{limitsFile: false, stateDir: false})

	r.fedora(t, r.file(t, before, "rpm"), r.file(t, after, "rpm"))
}

// fedora does with two versions of the .rpm what TestPackage does with the .deb.
func (r root) fedora(t *testing.T, before, after string) {
	t.Helper()
	testneed.Program(t, "rpm")
	// This machine has what the package depends on, but rpm does not know that.
	rpm := []string{"--dbpath", "/run/rpm", "--nodeps"}
	r.run(t, "rpm", append(rpm, "--install", before)...)
	must(t, os.WriteFile(r.path(limitsFile), []byte(trial), 0o644))
	r.run(t, "rpm", append(rpm, "--upgrade", after)...)
	s := r.start(t)
	r.check(t, "trial", allowed)
	s.stop(t)
	r.run(t, "rpm", append(rpm, "--erase", "tokenring")...)
	r.exist(t, map[string]bool{
		limitsFile + ".rpmsave": true, stateDir: true,
		limitsFile: false, unitFile: false, "/usr/share/doc/tokenring": false, "/usr/share/licenses/tokenring": false,
		"/usr/share/tokenring": false,
	})
}

// file copies a package into the root, from a directory that build has returned. It returns the name there.
func (r root) file(t *testing.T, dir, format string) string {
	t.Helper()
	found, err := filepath.Glob(dir + "/*." + format)
	if err != nil || len(found) != 1 {
		t.Fatalf("packages: %q, %v", found, err)
	}
	data, err := os.ReadFile(found[0])
	must(t, err)
	name := "/run/" + filepath.Base(found[0])
	must(t, os.WriteFile(r.path(name), data, 0o644))
	return name
}

// otherLimits changes the limits file in a package, as if a later release had brought a new one.
func (r root) otherLimits(t *testing.T, name string) {
	t.Helper()
	const dir = "/run/package"
	r.run(t, "dpkg-deb", "--raw-extract", name, dir)
	must(t, os.WriteFile(r.path(dir+limitsFile), []byte("limits: []\n"), 0o644))
	r.run(t, "dpkg-deb", "-Znone", "--build", dir, name)
}

// install installs a package as a script should do it, which cannot answer questions.
func (r root) install(t *testing.T, name string) {
	t.Helper()
	r.run(t, "dpkg", "--install", "--force-confold", name)
}

// Exit codes of `tokenring check`.
const (
	allowed = 0
	denied  = 1
)

// check asks the node of the service for one token.
func (r root) check(t *testing.T, limit string, want int) {
	t.Helper()
	check := r.command("tokenring", "check", "user:1", "--limit", limit)
	if out, _ := check.CombinedOutput(); check.ProcessState.ExitCode() != want {
		t.Errorf("check by limit %s: exit code %d, want %d:\n%s", limit, check.ProcessState.ExitCode(), want, out)
	}
}

func (r root) exist(t *testing.T, want map[string]bool) {
	t.Helper()
	for name, wanted := range want {
		if _, err := os.Stat(r.path(name)); os.IsNotExist(err) == wanted {
			t.Errorf("%s: exists: %v, want %v", name, !wanted, wanted)
		}
	}
}

// A service is a process that was started as systemd would do it.
type service struct {
	cmd    *exec.Cmd
	socket *net.UnixConn // where the process says how it is
}

// start starts the command of the unit, with its user and its state directory, and waits until it is ready.
func (r root) start(t *testing.T) *service {
	t.Helper()
	unit, err := os.ReadFile(r.path(unitFile))
	must(t, err)
	field := func(name string) string {
		found := regexp.MustCompile(`(?m)^` + name + `=(.*)$`).FindSubmatch(unit)
		if found == nil {
			t.Fatalf("%s has no %s", unitFile, name)
		}
		return string(found[1])
	}
	id, err := strconv.Atoi(strings.TrimSpace(r.run(t, "id", "-u", field("User"))))
	must(t, err)
	state := r.path("/var/lib/" + field("StateDirectory"))
	must(t, os.MkdirAll(state, 0o750))
	must(t, os.Chown(state, id, id))

	const notify = "/run/notify"
	_ = os.Remove(r.path(notify)) // of the start before
	socket, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: r.path(notify), Net: "unixgram"})
	must(t, err)
	t.Cleanup(func() { _ = socket.Close() })
	must(t, os.Chmod(r.path(notify), 0o666))

	command := strings.Fields(field("ExecStart"))
	s := &service{r.command(command[0], command[1:]...), socket}
	s.cmd.Env = append(s.cmd.Env, "NOTIFY_SOCKET="+notify, "TOKENRING_DRAIN=0s") // no load balancer has to notice
	s.cmd.SysProcAttr.Credential = &syscall.Credential{Uid: uint32(id), Gid: uint32(id)}
	s.cmd.Stderr = t.Output()
	must(t, s.cmd.Start())
	s.wait(t, "READY=1")
	return s
}

// wait waits until the process has said something.
func (s *service) wait(t *testing.T, want string) {
	t.Helper()
	must(t, s.socket.SetReadDeadline(time.Now().Add(harness.Slow)))
	message := make([]byte, 4096)
	for {
		n, err := s.socket.Read(message)
		if err != nil {
			t.Fatalf("wait for %s: %v", want, err)
		}
		if strings.Contains(string(message[:n]), want) {
			return
		}
	}
}

func (s *service) stop(t *testing.T) {
	t.Helper()
	must(t, s.cmd.Process.Signal(syscall.SIGTERM))
	s.wait(t, "STOPPING=1")
	must(t, s.cmd.Wait())
}
