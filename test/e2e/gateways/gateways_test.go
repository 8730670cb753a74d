//go:build linux

// Package gateways runs the configurations in docs/gateways as they are shipped, with real gateways, real nodes
// and a small application. Only ports and paths differ. The symbolic links here are the released paths of the files.
package gateways

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/repo"
	"github.com/tokenring/tokenring/test/support/testneed"
	"github.com/tokenring/tokenring/test/support/wait"
)

func TestMain(m *testing.M) { harness.Main(m) }

// shipped is the directory of the configurations.
var shipped = repo.Path("docs/gateways")

// A server is a program that can be the gateway.
type server struct {
	program string
	files   []string
	args    []string // before the first of the files
	listen  string   // what makes it listen, and the same for one address of loopback
	local   string
	naming  string // what stands before the limit's name
	// Texts of the files and what stands for them: where a decision may take as long as a busy
	// machine needs, and where requests are refused when no node answers.
	patient, closed map[string]string
	// behind takes the comment off what believes a proxy in front, which connects from 127.0.9.1.
	behind map[string]string
	// own is what two of them cannot share, and what makes one for each.
	own map[string]func(t *testing.T, dir string) string
	// before and after, if set, edit a file before and after the changes, for a program that spells addresses in its own way.
	before, after func(string) string
}

var servers = []server{
	{
		program: "nginx",
		files:   []string{"nginx.conf", "nginx-site.conf"},
		args:    []string{"-c"},
		listen:  "listen 8000",
		local:   "listen 127.0.0.1:%s",
		naming:  "/v1/authorize/",
		patient: map[string]string{"100ms": "20s", "250ms": "20s", "400ms": "20s"},
		closed:  map[string]string{"return 204;": "return 401;"},
		behind:  map[string]string{"#set_real_ip_from 10.0.0.0/8": "set_real_ip_from 127.0.9.1", "#real_ip": "real_ip"},
		own:     map[string]func(*testing.T, string) string{"/tmp/tokenring-nginx": ownPath},
	},
	{
		program: "caddy",
		files:   []string{"Caddyfile"},
		args:    []string{"run", "--config"},
		listen:  ":8000 {",
		local:   ":%s {\n\tbind 127.0.0.1",
		naming:  "/v1/authorize/",
		patient: map[string]string{"100ms": "20s", "250ms": "20s", "400ms": "20s"},
		closed:  map[string]string{"#respond 503": "respond 503"},
		behind:  map[string]string{"#trusted_proxies 10.0.0.0/8": "trusted_proxies 127.0.9.1"},
		own:     map[string]func(*testing.T, string) string{":8078": ownPort},
	},
	{
		program: "haproxy",
		files:   []string{"haproxy.cfg", "tokenring.lua"},
		args:    []string{"-f"},
		listen:  "bind :8000",
		local:   "bind 127.0.0.1:%s",
		naming:  "http-request lua.tokenring ",
		patient: map[string]string{"100ms": "20s", "250ms": "20s", "timeout = 6000": "timeout = 60000"},
		own:     map[string]func(*testing.T, string) string{"127.0.0.1:8079": ownAddr},
		closed:  map[string]string{"#http-request return status 503": "http-request return status 503"},
		behind:  map[string]string{"#http-request set-src": "http-request set-src", "src 10.0.0.0/8": "src 127.0.9.1"},
	},
}

func ownPath(_ *testing.T, dir string) string { return filepath.Join(dir, "own") }
func ownAddr(t *testing.T, _ string) string   { return harness.FreeAddr(t) }

func ownPort(t *testing.T, _ string) string {
	_, port, _ := net.SplitHostPort(harness.FreeAddr(t))
	return ":" + port
}

// limit makes the configuration name another limit.
func (s server) limit(name string) map[string]string {
	return map[string]string{s.naming + "default": s.naming + name}
}

// path returns where the program is, "" if it is not installed.
func (s server) path() string { return testneed.Find(s.program) }

// need skips the test where the program is not installed, or fails it if CI=true.
func (s server) need(t *testing.T) {
	t.Helper()
	testneed.Program(t, s.program)
}

// A gateway is a running server. It ends with the test.
type gateway struct {
	addr string
	app  *recorder
	pid  int
	dir  string // has its files and its log
}

// start starts the server before an application of its own. The nodes are HTTP addresses, in
// place of those of `make run`; changes are further texts of the configuration and what
// stands for them.
func (s server) start(t *testing.T, nodes []string, changes ...map[string]string) *gateway {
	t.Helper()
	s.need(t)
	g := &gateway{addr: harness.FreeAddr(t), app: startRecorder(t)}
	dir := readableDir(t)
	g.dir = dir
	_, port, _ := net.SplitHostPort(g.addr)
	changes = append(changes, map[string]string{
		s.listen: fmt.Sprintf(s.local, port), "127.0.0.1:3000": g.app.addr,
		"127.0.0.1:8080": nodes[0], "127.0.0.1:8090": nodes[1], "127.0.0.1:8100": nodes[2],
	})
	for path, own := range s.own {
		changes = append(changes, map[string]string{path: own(t, dir)})
	}
	s.configure(t, dir, changes)
	g.pid = run(t, dir, s.path(), append(slices.Clone(s.args), filepath.Join(dir, s.files[0])))
	waitListening(t, s.program, g.addr)
	return g
}

// readableDir is t.TempDir for a server that root starts, whose workers run as another user.
func readableDir(t *testing.T) string {
	t.Helper()
	dir, err := os.MkdirTemp("", "tokenring-gateway-")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	if err := os.Chmod(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	return dir
}

func waitListening(t *testing.T, program, addr string) {
	t.Helper()
	wait.For(t, harness.Slow, program+" to listen", func() bool {
		conn, err := net.Dial("tcp", addr)
		if err == nil {
			conn.Close()
		}
		return err == nil
	})
}

// configure writes the shipped files to a folder, with the changes.
func (s server) configure(t *testing.T, dir string, changes []map[string]string) {
	t.Helper()
	var pairs []string
	for _, c := range changes {
		for from, to := range c {
			pairs = append(pairs, from, to)
		}
	}
	var all strings.Builder
	for _, name := range s.files {
		text, err := os.ReadFile(filepath.Join(shipped, name))
		if err != nil {
			t.Fatal(err)
		}
		before, after := strings.Clone, strings.Clone
		if s.before != nil {
			before, after = s.before, s.after
		}
		all.WriteString(before(string(text)))
		writeFile(t, dir, filepath.Base(name), after(strings.NewReplacer(pairs...).Replace(before(string(text)))))
	}
	for pair := range slices.Chunk(pairs, 2) {
		if !strings.Contains(all.String(), pair[0]) {
			t.Fatalf("the configuration of %s has no %q", s.program, pair[0])
		}
	}
}

func writeFile(t *testing.T, dir, name, text string) (path string) {
	t.Helper()
	path = filepath.Join(dir, name)
	if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
	return path
}

// run runs a program in the foreground until the test ends.
func run(t *testing.T, dir, program string, args []string) (pid int) {
	t.Helper()
	log, err := os.Create(filepath.Join(dir, "log"))
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	cmd := exec.Command(program, args...)
	cmd.Dir, cmd.Stdout, cmd.Stderr = "/", log, log // what it needs, it has to find from anywhere
	cmd.Env = append(os.Environ(), "HOME="+dir, "XDG_CONFIG_HOME="+dir, "XDG_DATA_HOME="+dir)
	// nginx ends its workers on SIGTERM, and leaves them behind on SIGKILL.
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGTERM}
	if err := cmd.Start(); err != nil {
		t.Fatalf("start %s: %v", program, err)
	}
	t.Cleanup(func() {
		_ = cmd.Process.Signal(syscall.SIGTERM)
		late := time.AfterFunc(harness.Slow, func() { _ = cmd.Process.Kill() })
		_ = cmd.Wait()
		if !late.Stop() {
			t.Errorf("%s did not end on SIGTERM", program)
		}
		if text, err := os.ReadFile(log.Name()); t.Failed() && err == nil {
			t.Logf("%s logged:\n%s", program, text)
		}
	})
	return cmd.Process.Pid
}

func (g *gateway) url(path string) string { return "http://" + g.addr + path }

// trustGateways makes the other addresses of loopback clients like any other, but for one from where a proxy
// in front of the gateway connects.
var trustGateways = []string{"--trusted-proxies", "127.0.0.1/32,127.0.9.1/32"}

func addrs(c *harness.Cluster) []string {
	var addrs []string
	for _, n := range c.Nodes() {
		addrs = append(addrs, n.HTTP)
	}
	return addrs
}
