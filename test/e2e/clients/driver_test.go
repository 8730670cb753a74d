//go:build linux

// Package clients runs the same scenarios through the Go, Python and Node.js clients, and their middleware.
package clients

import (
	"bufio"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/internal/packages"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/wait"
)

func TestMain(m *testing.M) { harness.Main(m) }

// A command is one call of a client. The drivers in testdata read it as JSON.
type command struct {
	ID     int64         `json:"id"`
	Op     string        `json:"op"`               // new, check, charge, refund, wait, pause, enter, leave, settle, release, close, exit, kill or address
	Client int64         `json:"client,omitempty"` // the id of its new
	Check  harness.Check `json:"check"`            // of a wait, MaxWaitMS is its timeout
	Of     int64         `json:"of,omitempty"`     // of leave, settle and release: the id of the earlier command
	Used   int64         `json:"used,omitempty"`
	BusyMS int64         `json:"busy_ms,omitempty"` // for which the application computes once the call has begun

	PauseMS   int64 `json:"pause_ms"`
	Cancelled bool  `json:"cancelled,omitempty"` // its context or its task is cancelled
	CancelMS  int64 `json:"cancel_ms,omitempty"` // after which a wait is cancelled, without a deadline that the client could see

	URLs      []string `json:"urls,omitempty"`
	Policy    string   `json:"policy,omitempty"`
	Token     string   `json:"token,omitempty"`
	TimeoutMS int64    `json:"timeout_ms,omitempty"`

	Proxies   []string `json:"proxies"`
	Header    string   `json:"header,omitempty"`
	Peer      string   `json:"peer,omitempty"`
	Forwarded string   `json:"forwarded,omitempty"`
}

// A reply is the outcome of a command.
type reply struct {
	ID int64 `json:"id"`
	harness.Answer
	Failure string `json:"failure"` // limited, cancelled, unavailable, in doubt, or the code of a refusal
}

// A driver runs commands in one language, concurrently.
type driver struct {
	t    *testing.T
	name string
	do   func(command) reply
	log  logFile
}

var (
	overHTTP = []string{"python", "asyncio", "nodejs"}
	all      = append([]string{"go"}, overHTTP...)
	lastID   atomic.Int64
)

func startDriver(t *testing.T, name string) *driver {
	d := &driver{t: t, name: name, log: newLogFile(t)}
	if name == "go" {
		d.do = (&goDriver{t: t, log: d.log}).do
		return d
	}
	p := project(t)
	args := map[string][]string{"python": {p.Python, "driver.py"}, "asyncio": {p.Python, "driver.py", "async"}, "nodejs": {p.Node, "driver.mjs"}}[name]
	cmd := p.Command(t, args[0], args[1:]...)
	in, err := cmd.StdinPipe()
	must(t, err)
	out, err := cmd.StdoutPipe()
	must(t, err)
	d.log.start(t, cmd)
	var waiting sync.Map // channels, by id
	go func() {
		for lines := bufio.NewScanner(out); lines.Scan(); {
			var r reply
			if json.Unmarshal(lines.Bytes(), &r) == nil { // otherwise its command times out
				replies, _ := waiting.Load(r.ID)
				replies.(chan reply) <- r
			}
		}
	}()
	d.do = func(c command) reply {
		replies := make(chan reply, 1)
		waiting.Store(c.ID, replies)
		if err := json.NewEncoder(in).Encode(c); err != nil {
			return reply{Failure: err.Error()}
		}
		select {
		case r := <-replies:
			return r
		case <-time.After(2 * harness.Slow):
			return reply{Failure: "no reply"}
		}
	}
	return d
}

// each runs a test for each driver. They run at once, since most of the time is waiting.
func each(t *testing.T, names []string, test func(t *testing.T, d *driver)) {
	together(len(names), func(i int) bool {
		return t.Run(names[i], func(t *testing.T) { test(t, startDriver(t, names[i])) })
	})
}

// together calls f n times at once.
func together[T any](n int, f func(i int) T) []T {
	results := make([]T, n)
	var running sync.WaitGroup
	for i := range results {
		running.Go(func() { results[i] = f(i) })
	}
	running.Wait()
	return results
}

// A client is one client object of a driver.
type client struct {
	*driver
	id int64
}

// patient is a timeout of which a busy machine does not reach a quarter.
const patient = 2 * harness.Slow

// connect returns a client of some nodes.
func (d *driver) connect(policy string, timeout time.Duration, nodes ...*harness.Node) client {
	return d.connectWith(command{Policy: policy, TimeoutMS: timeout.Milliseconds(), URLs: d.urls(nodes...)})
}

func (d *driver) urls(nodes ...*harness.Node) (urls []string) {
	for _, n := range nodes {
		if d.name == "go" {
			urls = append(urls, n.GRPC)
		} else {
			urls = append(urls, "http://"+n.HTTP)
		}
	}
	return urls
}

func (d *driver) connectWith(c command) client {
	c.Op, c.ID = "new", lastID.Add(1)
	if c.Client = c.ID; d.do(c).Failure != "" {
		d.t.Errorf("no client for %+v", c)
	}
	return client{d, c.ID}
}

func (c client) run(cmd command) reply {
	cmd.ID, cmd.Client = lastID.Add(1), c.id
	return c.do(cmd)
}

// call runs an operation. The key gets the name of the driver, so that all can use one cluster.
func (c client) call(op string, check harness.Check) reply {
	if check.Key != "" {
		check.Key = c.key(check.Key)
	}
	return c.run(command{Op: op, Check: check})
}

func (c client) leave(entered reply) { c.run(command{Op: "leave", Of: entered.ID}) }

func (c client) settle(estimate reply, limit string, used int64) reply {
	return c.run(command{Op: "settle", Of: estimate.ID, Used: used, Check: harness.Check{Limit: limit}})
}

func (d *driver) key(name string) string { return d.name + ":" + name }

// project returns a directory with the packages and the files of testdata.
func project(t testing.TB, modules ...string) packages.Project {
	dir := t.TempDir()
	must(t, os.CopyFS(dir, os.DirFS("testdata")))
	return packages.Linked(t, dir, modules...)
}

// A logFile has what a program has logged. It is shown if the test fails.
type logFile struct{ *os.File }

func newLogFile(t *testing.T) logFile {
	file, err := os.Create(filepath.Join(t.TempDir(), "log"))
	must(t, err)
	l := logFile{file}
	t.Cleanup(func() {
		if file.Close(); t.Failed() {
			t.Logf("the log:\n%.6000s", l.text())
		}
	})
	return l
}

func (l logFile) text() string {
	text, _ := os.ReadFile(l.Name()) // a test that expects something fails on its own
	return string(text)
}

func (l logFile) await(t *testing.T, pattern string) {
	t.Helper()
	wait.For(t, harness.Slow, fmt.Sprintf("%q in the log", pattern), func() bool { return regexp.MustCompile(pattern).MatchString(l.text()) })
}

// start starts a program that logs here. It ends with the test, and so do its workers.
func (l logFile) start(t *testing.T, cmd *exec.Cmd) {
	cmd.Stderr, cmd.SysProcAttr = l.File, &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	must(t, cmd.Start())
	t.Cleanup(func() { _ = cmd.Wait() }) // it was killed
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func awaitFree(t *testing.T, n *harness.Node, limit, key string) {
	t.Helper()
	wait.For(t, harness.Slow, "all slots of "+key+" to be free", func() bool {
		a := fixture.Peek(t, n, limit, key)
		return a.Remaining == a.Burst
	})
}
