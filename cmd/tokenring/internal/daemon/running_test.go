package daemon

import (
	"context"
	"io"
	"net/http"
	"os"
	"regexp"
	"strings"
	"sync"
	"testing"

	"github.com/spf13/pflag"

	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/wait"
)

// A runningNode is a call of Serve in this process.
type runningNode struct {
	t       *testing.T
	cancel  context.CancelFunc
	ended   chan struct{}
	reloads chan os.Signal
	err     error // of Serve, once ended is closed

	mu  sync.Mutex // guards log
	log strings.Builder
}

// serveFlags returns the flags of a node on free loopback ports.
func serveFlags(t *testing.T, args ...string) *pflag.FlagSet {
	t.Helper()
	flags := pflag.NewFlagSet("serve", pflag.ContinueOnError)
	AddFlags(flags)
	local := []string{"--drain=0s", "--forward-timeout=10s"}
	for _, port := range []string{"http", "grpc", "admin", "gossip", "peer"} {
		local = append(local, "--"+port+"=127.0.0.1:0")
	}
	succeed(t, flags.Parse(append(local, args...)))
	return flags
}

func testProcess(stderr io.Writer) Process {
	return Process{Hostname: func() (string, error) { return "host", nil }, Stderr: stderr}
}

// launch starts a node, and does not wait for it.
func launch(t *testing.T, args ...string) *runningNode {
	t.Helper()
	ctx, cancel := context.WithCancel(context.Background())
	n := &runningNode{t: t, cancel: cancel, ended: make(chan struct{}), reloads: make(chan os.Signal, 1)}
	flags, p := serveFlags(t, args...), testProcess(n)
	p.Reloads = n.reloads
	go func() {
		defer close(n.ended)
		n.err = Serve(ctx, flags, p)
	}()
	t.Cleanup(func() {
		cancel()
		<-n.ended
		if t.Failed() {
			t.Logf("%q ended with %v:\n%s", args, n.err, n.logged())
		}
	})
	return n
}

// runNode starts a node, and waits until it is ready.
func runNode(t *testing.T, args ...string) *runningNode {
	t.Helper()
	return launch(t, args...).awaitReady()
}

func (n *runningNode) awaitReady() *runningNode {
	n.t.Helper()
	n.awaitLog("msg=started")
	wait.For(n.t, harness.Slow, "readiness", func() bool { return n.status("/readyz") == http.StatusOK })
	return n
}

func (n *runningNode) Write(line []byte) (int, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.log.Write(line)
}

func (n *runningNode) logged() string {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.log.String()
}

func (n *runningNode) awaitLog(text string) {
	n.t.Helper()
	wait.For(n.t, harness.Slow, "the log line "+text, func() bool {
		select {
		case <-n.ended:
			return true
		default:
			return strings.Contains(n.logged(), text)
		}
	})
	if !strings.Contains(n.logged(), text) {
		n.t.Fatalf("the node has ended without logging %q: %v", text, n.err)
	}
}

// addr returns the address of a port, such as admin.
func (n *runningNode) addr(port string) string {
	return regexp.MustCompile(`msg=started .* ` + port + `=(\S+)`).FindStringSubmatch(n.logged())[1]
}

func (n *runningNode) get(port, path string) (status int, body string) {
	n.t.Helper()
	client := http.Client{Transport: &http.Transport{DisableKeepAlives: true}}
	response, err := client.Get("http://" + n.addr(port) + path)
	succeed(n.t, err)
	defer response.Body.Close()
	data, err := io.ReadAll(response.Body)
	succeed(n.t, err)
	return response.StatusCode, string(data)
}

func (n *runningNode) status(path string) int {
	n.t.Helper()
	status, _ := n.get("http", path)
	return status
}

// expectAllowed sends ten checks for a key.
func (n *runningNode) expectAllowed(limit, key string, want int) {
	n.t.Helper()
	allowed := 0
	for range 10 {
		if n.status("/v1/check?limit="+limit+"&key="+key) == http.StatusOK {
			allowed++
		}
	}
	if allowed != want {
		n.t.Errorf("%s has allowed %d of 10 checks for %s, want %d", limit, allowed, key, want)
	}
}

func (n *runningNode) stop() {
	n.t.Helper()
	n.cancel()
	<-n.ended
	succeed(n.t, n.err)
}

// expectFailure waits until the node has ended by itself.
func (n *runningNode) expectFailure(want string) {
	n.t.Helper()
	wait.For(n.t, harness.Slow, "the end of the node", func() bool {
		select {
		case <-n.ended:
			return true
		default:
			return false
		}
	})
	if n.err == nil || !strings.Contains(n.err.Error(), want) {
		n.t.Errorf("the node has ended with %v, want %q", n.err, want)
	}
}

func succeed(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
