package test

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/tokenring/tokenring/test/harness"
	"github.com/tokenring/tokenring/test/testneed"
	"github.com/tokenring/tokenring/test/wait"
)

// manual returns the README and the pages under docs, by their paths from the top of the repository.
func manual(t *testing.T) map[string]string {
	t.Helper()
	paths, err := filepath.Glob("../docs/*.md")
	if err != nil {
		t.Fatal(err)
	}
	folders, err := filepath.Glob("../docs/*/*.md")
	if err != nil {
		t.Fatal(err)
	}
	pages := map[string]string{}
	for _, path := range slices.Concat(paths, folders, []string{"../README.md", "../CONTRIBUTING.md", "../SECURITY.md"}) {
		text, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		pages[strings.TrimPrefix(path, "../")] = string(text)
	}
	return pages
}

// The manual explains every metric that a node has.
func TestManualMetrics(t *testing.T) {
	n := alone(t)
	r, err := harness.Do(inTime(t), "GET", "http://"+n.Admin+"/metrics", nil, nil)
	if err != nil {
		t.Fatal(err)
	}
	names := regexp.MustCompile(`(?m)^# HELP (tokenring_\w+)`).FindAllStringSubmatch(string(r.Body), -1)
	if len(names) < 20 {
		t.Fatalf("the node has %d metrics: %s", len(names), r.Body)
	}
	page := manual(t)["docs/monitoring/README.md"]
	for _, name := range names {
		if !strings.Contains(page, "`"+name[1]+"`") && !strings.Contains(page, "`"+name[1]+"{") {
			t.Errorf("docs/monitoring/README.md does not explain %s", name[1])
		}
	}
}

// The local cluster that `make run` starts gives what the manual says, line by line.
func TestManualSessions(t *testing.T) {
	testneed.Program(t, "curl")
	var commands []command
	for _, page := range manual(t) {
		commands = append(commands, session(page)...)
	}
	if len(commands) < 6 {
		t.Fatalf("the manual has %d commands with their answers", len(commands))
	}
	ports := startLocalCluster(t)
	for _, c := range commands {
		got := ports.shell(t, c.line)
		if want := normalize(c.output); normalize(got) != want {
			t.Errorf("$ %s\n%s\nwant, as the manual says,\n%s", c.line, normalize(got), want)
		}
	}
}

// The tests that the manual names for what it promises are there.
func TestManualNamesTests(t *testing.T) {
	out, err := exec.CommandContext(t.Context(), "grep", "-rhoE", "--include=*_test.go", "^func Test[A-Za-z]+", ".").Output()
	if err != nil {
		t.Fatal(err)
	}
	named := 0
	for path, page := range manual(t) {
		for _, name := range regexp.MustCompile("`(Test[A-Za-z]+)").FindAllStringSubmatch(page, -1) {
			named++
			if !strings.Contains(string(out), "func "+name[1]) {
				t.Errorf("%s names %s, which is not there", path, name[1])
			}
		}
	}
	if named < 10 {
		t.Errorf("the manual names %d tests", named)
	}
}

var (
	links    = regexp.MustCompile(`\]\(([^)\s]*)\)`)
	headings = regexp.MustCompile(`(?m)^#+ (.*)$`)
	unlinked = regexp.MustCompile(`[^a-z0-9 _-]`) // what a heading's anchor leaves out
)

// Links within the manual lead to a page or file that is there, and to a heading that it has.
func TestManualLinks(t *testing.T) {
	pages, followed := manual(t), 0
	for path, page := range pages {
		for _, link := range links.FindAllStringSubmatch(page, -1) {
			if strings.Contains(link[1], "://") {
				continue
			}
			followed++
			file, anchor, _ := strings.Cut(link[1], "#")
			target := filepath.Join(filepath.Dir(path), file)
			if file == "" {
				target = path
			}
			if _, err := os.Stat(filepath.Join("..", target)); err != nil {
				t.Errorf("%s: %s leads nowhere: %v", path, link[1], err)
			}
			has := anchor == ""
			for _, h := range headings.FindAllStringSubmatch(pages[target], -1) {
				has = has || strings.ReplaceAll(unlinked.ReplaceAllString(strings.ToLower(h[1]), ""), " ", "-") == anchor
			}
			if !has {
				t.Errorf("%s: %s has no heading %s", path, target, anchor)
			}
		}
	}
	if followed < 20 {
		t.Errorf("the manual has %d links", followed)
	}
}

// Source files that the manual names are there.
func TestManualNamesFiles(t *testing.T) {
	source := regexp.MustCompile("`([\\w./-]+/[\\w.-]+\\.(?:go|sh|cfg|conf|proto|yml))`")
	named := 0
	for path, page := range manual(t) {
		for _, file := range source.FindAllStringSubmatch(page, -1) {
			named++
			if _, err := os.Stat(filepath.Join("..", file[1])); err != nil {
				t.Errorf("%s names a file that is not there: %v", path, err)
			}
		}
	}
	if named < 5 {
		t.Errorf("the manual names %d files", named)
	}
}

// What the manual says of a network that others share gives a cluster that is ready, by the commands as
// they stand there; only the addresses are others.
func TestManualSecure(t *testing.T) {
	testneed.Program(t, "openssl")
	_, section, _ := strings.Cut(manual(t)["docs/security.md"], "## Secure traffic between nodes\n")
	blocks := regexp.MustCompile("(?s)```sh\n(.*?)```").FindAllStringSubmatch(section, 2)
	if len(blocks) < 2 {
		t.Fatal("the page has no commands for it")
	}
	prepare := exec.CommandContext(inTime(t), "bash", "-euo", "pipefail", "-c", blocks[0][1])
	prepare.Dir = t.TempDir()
	if out, err := prepare.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	_, flags, _ := strings.Cut(blocks[1][1], "--require-secure")
	c := harness.New(t, harness.Config{Nodes: 3, Flags: []string{"--require-secure"}})
	for _, n := range c.Nodes() {
		own := regexp.MustCompile(`[a-z]+\.(keys|crt|key)`).ReplaceAllString(flags, filepath.Join(prepare.Dir, n.ID, "$0"))
		n.Start(strings.Fields(strings.ReplaceAll(own, "\\\n", " "))...)
	}
	c.WaitReady()
	if active := c.Nodes()[0].Active(); len(active) != 3 {
		t.Errorf("members %v, want 3", active)
	}
}

type command struct{ line, output string }

// session reads the first console block of a page.
func session(page string) []command {
	_, rest, _ := strings.Cut(page, "```console\n")
	block, _, _ := strings.Cut(rest, "```")
	var commands []command
	for line := range strings.Lines(block) {
		if typed, ok := strings.CutPrefix(line, "$ "); ok {
			commands = append(commands, command{line: strings.TrimSpace(typed)})
		} else if len(commands) > 0 {
			commands[len(commands)-1].output += line
		}
	}
	return commands
}

// times are what differs between two runs of the session.
var times = regexp.MustCompile(`("re(?:try|set)_after_ms"):\d+`)

func normalize(output string) string {
	var lines []string
	for line := range strings.Lines(times.ReplaceAllString(output, "$1:N")) {
		lines = append(lines, strings.Join(strings.Fields(line), " "))
	}
	return strings.Join(lines, "\n")
}

// localPorts maps the ports of the manual to those of a test's own cluster.
type localPorts struct{ http, gossip int }

var (
	httpPorts   = regexp.MustCompile(`127\.0\.0\.1:8(0[89]|10)\d`)
	gossipPorts = regexp.MustCompile(`127\.0\.0\.1:\d{5}`)
)

// shell runs a command of the manual against the test's own cluster, and returns what it
// printed with the manual's ports.
func (p localPorts) shell(t *testing.T, line string) string {
	t.Helper()
	line = httpPorts.ReplaceAllStringFunc(line, func(addr string) string { return p.move(addr, 8080, p.http) })
	if command, ours := strings.CutPrefix(line, "bin/tokenring "); ours {
		line = fmt.Sprintf("%s %s --admin 127.0.0.1:%d", harness.Binary(t), command, p.http+2)
	}
	out, err := exec.CommandContext(inTime(t), "bash", "-c", line).CombinedOutput()
	if err != nil {
		t.Errorf("$ %s\n%s%v", line, out, err)
	}
	return gossipPorts.ReplaceAllStringFunc(string(out), func(addr string) string { return p.move(addr, p.gossip, 7946) })
}

func (p localPorts) move(addr string, from, to int) string {
	host, port, _ := net.SplitHostPort(addr)
	number, _ := strconv.Atoi(port)
	return net.JoinHostPort(host, strconv.Itoa(number-from+to))
}

// startLocalCluster runs `tokenring cluster` until the end of the test, and makes sure
// that it then ends well.
func startLocalCluster(t *testing.T) localPorts {
	t.Helper()
	p := localPorts{http: harness.FreePorts(t, 30), gossip: harness.FreePorts(t, 30)}
	ctx, stop := context.WithCancel(context.Background())
	cmd := exec.CommandContext(ctx, harness.Binary(t), "cluster", "--nodes", "3",
		"--base-port", strconv.Itoa(p.http), "--gossip-base-port", strconv.Itoa(p.gossip))
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGINT) }
	cmd.WaitDelay = harness.Slow
	var out buffer
	cmd.Stdout, cmd.Stderr = &out, &out
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		stop()
		if err := cmd.Wait(); err != nil && cmd.ProcessState.ExitCode() != 0 {
			t.Errorf("the local cluster ended with %v", err)
		}
		if t.Failed() {
			t.Logf("it printed:\n%s", out.String())
		}
	})
	wait.For(t, harness.Slow, "the local cluster to be ready", func() bool {
		return strings.Contains(out.String(), "3 nodes are ready")
	})
	return p
}

// buffer is written by a process while the test reads it.
type buffer struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (b *buffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.Write(p)
}

func (b *buffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.String()
}
