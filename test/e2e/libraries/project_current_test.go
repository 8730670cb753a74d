//go:build linux && current

// Package libraries runs the manual's recipes with the newest libraries, which Debian lacks.
package libraries

import (
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/tokenring/tokenring/test/internal/manual"
	"github.com/tokenring/tokenring/test/internal/packages"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/repo"
	"github.com/tokenring/tokenring/test/support/wait"
)

func TestMain(m *testing.M) { harness.Main(m) }

// A project is a reader's directory, with a node and a port for the application.
type project struct {
	packages.Project
	t     *testing.T
	node  *harness.Node
	addr  string
	local *strings.Replacer // replaces the manual's addresses
}

func newProject(t *testing.T, limits string) project {
	p := project{Project: packages.Newest(t), t: t, addr: harness.FreeAddr(t)}
	p.node = harness.Start(t, harness.Config{Nodes: 1, Limits: limits}).Nodes()[0]
	_, port, _ := net.SplitHostPort(p.addr)
	p.local = strings.NewReplacer("127.0.0.1:8080", p.node.HTTP, "3000", port)
	path := []string{filepath.Dir(harness.Binary(t)), filepath.Dir(p.Python), packages.Libraries(t) + "/node_modules/.bin", os.Getenv("PATH")}
	p.Env = append(p.Env, "PATH="+strings.Join(path, ":"), "TOKENRING_ADMIN="+p.node.Admin, "NEXT_TELEMETRY_DISABLED=1")
	return p
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// blocks returns the code blocks under a heading, which must be as many as the test runs.
func blocks(t *testing.T, page, heading string, count int) (texts []string) {
	t.Helper()
	for _, b := range manual.Blocks(t, repo.Path("docs", page)) {
		if b.Heading == heading {
			texts = append(texts, b.Text)
		}
	}
	if len(texts) != count {
		t.Fatalf("docs/%s has %d code blocks under %q, and the test runs %d", page, len(texts), heading, count)
	}
	return texts
}

// save writes a file. Its client gets a timeout that a busy machine does not reach.
func (p project) save(name, text string) {
	timeout := ", timeout: 60000"
	if strings.HasSuffix(name, ".py") {
		timeout = ", timeout=60"
	}
	text = strings.ReplaceAll(text, `:8080"]`, `:8080"]`+timeout)
	path := filepath.Join(p.Dir, name)
	must(p.t, os.MkdirAll(filepath.Dir(path), 0o755))
	must(p.t, os.WriteFile(path, []byte(p.local.Replace(text)), 0o644))
}

func (p project) run(script string) string {
	p.t.Helper()
	return strings.TrimSpace(p.Shell(p.t, p.local.Replace(script)))
}

// start runs a command and its children until the test ends. It returns a function that reads their output.
func (p project) start(command string) (output func() string) {
	log, err := os.CreateTemp(p.t.TempDir(), "")
	must(p.t, err)
	defer log.Close()
	cmd := p.Command(p.t, "sh", "-c", p.local.Replace(command))
	cmd.Stdout, cmd.Stderr = log, log
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	must(p.t, cmd.Start())
	output = func() string {
		text, _ := os.ReadFile(log.Name())
		return string(text)
	}
	p.t.Cleanup(func() {
		_ = cmd.Wait()
		if p.t.Failed() {
			p.t.Logf("%s:\n%.5000s", command, output())
		}
	})
	return output
}

func (p project) serve(command string) {
	p.start(command)
	wait.For(p.t, 2*harness.Slow, command, func() bool {
		_, err := harness.Do(p.t.Context(), http.MethodOptions, "http://"+p.addr+"/missing", nil, nil)
		return err == nil
	})
}

func (p project) get(path string, header http.Header) harness.Reply {
	reply, err := harness.Do(p.t.Context(), http.MethodGet, "http://"+p.addr+path, nil, header)
	if err != nil {
		p.t.Error(err)
	}
	return reply
}

// wantExact expects that 20 of 100 parallel requests pass. It returns a denial.
func (p project) wantExact(path string, header http.Header) harness.Reply {
	p.t.Helper()
	var replies [100]harness.Reply
	var running sync.WaitGroup
	for i := range replies {
		running.Go(func() { replies[i] = p.get(path, header) })
	}
	running.Wait()
	statuses := map[int]int{}
	for _, reply := range replies {
		statuses[reply.Status]++
	}
	denial := p.get(path, header)
	if statuses[200] != 20 || statuses[429] != 80 || denial.Header.Get("Retry-After") == "" {
		p.t.Errorf("%s: the statuses are %v, expected 20 and 80. The next response has %v", path, statuses, denial.Header)
	}
	return denial
}
