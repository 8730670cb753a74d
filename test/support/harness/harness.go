// Package harness runs real nodes for tests: processes of `tokenring serve` on free loopback ports, with all
// other nodes of their cluster as seeds. A test may kill and stop them, let them leave, and start them again.
// The harness waits for conditions, and never for a fixed time.
package harness

import (
	"cmp"
	"fmt"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/internal/netns"
	"github.com/tokenring/tokenring/test/support/wait"
)

// Slow is how long a test waits for something that should happen soon. What takes longer is broken, even on
// the slowest machine.
const Slow = 30 * time.Second

// Config describes a cluster.
type Config struct {
	Nodes int      // how many
	Flags []string // of every node
	// Limits is the text of a limits file for every node; "" is none.
	Limits string
	// Hasty keeps the default of --forward-timeout, for tests of what follows from it. Other nodes get two seconds, unless
	// their flags say otherwise, so that a busy machine degrades no answer.
	Hasty bool
	// Hosts gives each node a network namespace of its own; see NeedHosts.
	Hosts bool
	// Unsteady sets the wall clock of each node an hour forward or back, every few seconds.
	Unsteady bool
	// Relayed puts a Relay before the peer port of each node.
	Relayed bool
	// Data gives each node a directory in which it keeps its state.
	Data bool
	// RESP gives each node a port for Redis clients.
	RESP bool
}

// Cluster is a set of nodes that know each other.
type Cluster struct {
	tb      testing.TB
	config  Config
	dir     string
	program string          // that the nodes run
	bridge  netns.Namespace // of the hosts, "" if all nodes are on loopback
	wires   wires           // of hosts whose packets were delayed

	mu    sync.Mutex
	nodes []*Node
}

// New returns a cluster whose nodes do not run yet. They end with the test. If it has failed, their logs are
// shown.
func New(tb testing.TB, c Config) *Cluster {
	tb.Helper()
	cl := &Cluster{tb: tb, config: c, dir: tb.TempDir(), program: Binary(tb)}
	if c.Unsteady {
		var err error
		if cl.program, err = unsteady(); err != nil {
			tb.Fatal(err)
		}
	}
	if c.Limits != "" {
		path := filepath.Join(cl.dir, "limits.yaml")
		if err := os.WriteFile(path, []byte(c.Limits), 0o600); err != nil {
			tb.Fatal(err)
		}
		cl.config.Flags = append([]string{"--limits", path}, c.Flags...)
	}
	if c.Hosts {
		cl.bridge = netns.NewBridge(tb)
		tb.Cleanup(cl.wires.close)
	}
	for range c.Nodes {
		cl.Add()
	}
	tb.Cleanup(func() {
		for _, n := range cl.Nodes() {
			n.end()
			if tb.Failed() {
				n.printLogs()
			}
		}
	})
	return cl
}

// Start returns a cluster of running nodes that are all ready.
func Start(tb testing.TB, c Config) *Cluster {
	tb.Helper()
	cl := New(tb, c)
	cl.StartAll()
	cl.WaitReady()
	return cl
}

// StartAll starts each node, and does not wait.
func (c *Cluster) StartAll() {
	c.tb.Helper()
	for _, n := range c.Nodes() {
		n.Start()
	}
}

// StartAllAs is StartAll with another [Node.Program], such as that of [Released].
func (c *Cluster) StartAllAs(program string) {
	c.tb.Helper()
	for _, n := range c.Nodes() {
		n.Program = program
	}
	c.StartAll()
}

// Nodes returns all nodes, in the order they were added.
func (c *Cluster) Nodes() []*Node {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.nodes)
}

// Add adds a node that does not run yet. Nodes that are started later have it as a seed.
func (c *Cluster) Add() *Node {
	c.mu.Lock()
	defer c.mu.Unlock()
	n := &Node{tb: c.tb, cluster: c, ID: fmt.Sprintf("node-%d", len(c.nodes)+1)}
	for _, addr := range []*string{&n.HTTP, &n.GRPC, &n.Admin, &n.Gossip, &n.Peer} {
		*addr = FreeAddr(c.tb)
	}
	if c.bridge != "" {
		n.moveTo(addHost(c.tb, c.bridge, len(c.nodes)+1))
	}
	if c.config.RESP {
		n.RESP = FreeAddr(c.tb)
	}
	if c.config.Data {
		n.Data = filepath.Join(c.dir, n.ID)
	}
	if c.config.Relayed {
		n.Relay = startRelay(c.tb, n.Peer)
		n.Gossip = strings.Replace(n.Gossip, "127.0.0.1", relayHost, 1)
	}
	c.nodes = append(c.nodes, n)
	return n
}

// WaitReady waits until every running node is ready and lists exactly the running ones as active.
func (c *Cluster) WaitReady() {
	c.tb.Helper()
	wait.For(c.tb, Slow, "all nodes to be ready and to know each other", func() bool {
		var running []string
		for _, n := range c.Nodes() {
			if n.Running() {
				running = append(running, n.ID)
			}
		}
		slices.Sort(running) // node-10 is listed before node-2
		for _, n := range c.Nodes() {
			if n.Running() && (!n.Ready() || !slices.Equal(n.Active(), running)) {
				return false
			}
		}
		return len(running) > 0
	})
}

// Node is one process, or the place where one ran and may run again.
type Node struct {
	tb      testing.TB
	cluster *Cluster

	ID                              string
	HTTP, GRPC, Admin, Gossip, Peer string // host:port
	host                            *host  // nil on loopback
	Relay                           *Relay // stands before the peer port; nil if there is none
	// Proxy makes the next start one of `tokenring proxy`. So does From, which is its address for visitors.
	Proxy bool
	From  string
	// RESP is the address for Redis clients after the next start, "" for none.
	RESP string
	// Seeds are those of the next start; nil for the gossip addresses of all nodes.
	Seeds []string
	// Env has further environment variables for the next start, as NAME=value.
	Env []string
	// Stdout is the standard output after the next start; nil for the log.
	Stdout *os.File
	// Program is the path of the program for the next start, "" for that of the cluster.
	Program string
	// Data is the directory in which the node keeps its state after the next start, "" if it keeps none.
	Data string
	// Clock is how far the wall clock of the node is ahead after the next start, in whole seconds. It counts
	// only in clusters with unsteady clocks.
	Clock time.Duration

	mu     sync.Mutex
	cmd    *exec.Cmd
	ended  chan struct{} // closed when cmd has ended
	err    error         // how it ended; read after ended
	starts int
}

// args returns the arguments of `tokenring serve`, with further flags at the end.
func (n *Node) args(flags ...string) []string {
	args := []string{"serve", "--id", n.ID, "--http", n.HTTP, "--grpc", n.GRPC, "--admin", n.Admin, "--gossip", n.Gossip, "--peer", n.Peer, "--drain", "200ms"}
	if n.Proxy || n.From != "" {
		args[0] = "proxy"
	}
	if n.From != "" {
		args = append(args, "--from", n.From)
	}
	if !n.cluster.config.Hasty {
		args = append(args, "--forward-timeout", "2s")
	}
	seeds := n.Seeds
	if seeds == nil {
		for _, other := range n.cluster.Nodes() {
			seeds = append(seeds, other.Gossip)
		}
	}
	for _, seed := range seeds {
		args = append(args, "--join", seed)
	}
	if n.Relay != nil {
		args = append(args, "--advertise", relayHost)
	}
	if n.RESP != "" {
		args = append(args, "--resp", n.RESP)
	}
	if n.Data != "" {
		args = append(args, "--data", n.Data)
	}
	return append(append(args, n.cluster.config.Flags...), flags...)
}

// Start starts the process. Its own flags come after those of the cluster.
func (n *Node) Start(flags ...string) {
	n.tb.Helper()
	args := n.args(flags...)
	n.mu.Lock()
	defer n.mu.Unlock()
	n.starts++
	log, err := os.Create(n.logPath(n.starts))
	if err != nil {
		n.tb.Fatal(err)
	}
	defer log.Close()
	cmd := exec.Command(cmp.Or(n.Program, n.cluster.program), args...)
	cmd.Stdout, cmd.Stderr = cmp.Or(n.Stdout, log), log
	// Settings in the environment of the tests are not meant for the nodes.
	cmd.Env = slices.DeleteFunc(os.Environ(), func(v string) bool {
		return strings.HasPrefix(v, "TOKENRING_") || strings.HasPrefix(v, "OTEL_")
	})
	cmd.Env = append(cmd.Env, n.Env...)
	if n.Clock != 0 {
		cmd.Env = append(cmd.Env, fmt.Sprintf("%s=%d", clockEnv, n.Clock/time.Second))
	}
	cmd.SysProcAttr = childAttr()
	if err := n.launch(cmd); err != nil {
		n.tb.Fatal(err)
	}
	ended := make(chan struct{})
	n.cmd, n.ended = cmd, ended
	go func() {
		n.err = cmd.Wait()
		close(ended)
	}()
}

// launch starts a process on the node's host.
func (n *Node) launch(cmd *exec.Cmd) error {
	if n.host == nil {
		return cmd.Start()
	}
	return n.host.Do(cmd.Start)
}

func (n *Node) logPath(start int) string {
	return filepath.Join(n.cluster.dir, fmt.Sprintf("%s.%d.log", n.ID, start))
}

// Log returns what the last process of the node wrote.
func (n *Node) Log() string {
	n.mu.Lock()
	defer n.mu.Unlock()
	text, err := os.ReadFile(n.logPath(n.starts))
	if err != nil {
		return err.Error()
	}
	return string(text)
}

// stallLine matches the warning of a process that has stalled. Releases up to v0.4.0 word it differently.
var stallLine = regexp.MustCompile("this process (stalled|stood still)")

// StoodStill returns when processes of the node have noticed that they had stood still. The times are those
// of their wall clocks.
func (n *Node) StoodStill() (times []time.Time) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for start := range n.starts {
		text, err := os.ReadFile(n.logPath(start + 1))
		if err != nil {
			n.tb.Error(err)
		}
		for line := range strings.Lines(string(text)) {
			stamp, rest, _ := strings.Cut(strings.TrimPrefix(line, "time="), " ")
			if at, err := time.Parse(time.RFC3339, stamp); err == nil && stallLine.MatchString(rest) {
				times = append(times, at)
			}
		}
	}
	return times
}

// Restart starts the node again under its id and its ports, after it has ended.
func (n *Node) Restart(flags ...string) {
	n.tb.Helper()
	if n.Running() {
		n.tb.Fatalf("%s still runs", n.ID)
	}
	n.Start(flags...)
}

// Running reports whether the process runs.
func (n *Node) Running() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.cmd == nil {
		return false
	}
	select {
	case <-n.ended:
		return false
	default:
		return true
	}
}

// Kill ends the process with SIGKILL and waits for its end.
func (n *Node) Kill() {
	n.signal(syscall.SIGKILL)
	<-n.ended
}

// Stop stops the process with SIGSTOP and waits for that. It then keeps its connections and does nothing.
func (n *Node) Stop() {
	n.tb.Helper()
	pid := n.signal(syscall.SIGSTOP)
	wait.Stopped(n.tb, Slow, pid)
}

// Continue lets a stopped process go on.
func (n *Node) Continue() { n.signal(syscall.SIGCONT) }

// Reload sends SIGHUP.
func (n *Node) Reload() { n.signal(syscall.SIGHUP) }

// BeginLeaving asks the process to leave, with SIGTERM.
func (n *Node) BeginLeaving() { n.signal(syscall.SIGTERM) }

// Leave asks the process to leave, and waits until it has ended without an error.
func (n *Node) Leave() {
	n.tb.Helper()
	n.BeginLeaving()
	if err := n.Wait(); err != nil {
		n.tb.Errorf("%s left with %v:\n%s", n.ID, err, n.Log())
	}
}

// Wait waits for the end of the process and returns how it ended.
func (n *Node) Wait() error {
	n.tb.Helper()
	select {
	case <-n.ended:
		return n.err
	case <-time.After(Slow):
		n.tb.Fatalf("%s has not ended after %v", n.ID, Slow)
		return nil
	}
}

func (n *Node) signal(s syscall.Signal) (pid int) {
	n.tb.Helper()
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.cmd == nil {
		n.tb.Fatalf("%s was never started", n.ID)
	}
	if err := n.cmd.Process.Signal(s); err != nil {
		n.tb.Fatalf("send %v to %s: %v", s, n.ID, err)
	}
	return n.cmd.Process.Pid
}

// NoLimit lets files become as large as the disk allows.
const NoLimit = math.MaxUint64

// LimitFiles makes the process fail to write beyond this size of a file, as if the disk were full. Its log is
// a file, too.
func (n *Node) LimitFiles(size uint64) {
	n.tb.Helper()
	n.mu.Lock()
	defer n.mu.Unlock()
	if err := limitFiles(n.cmd.Process.Pid, size); err != nil {
		n.tb.Fatalf("limit the files of %s: %v", n.ID, err)
	}
}

// end kills the process if it runs.
func (n *Node) end() {
	if n.Running() {
		n.Kill()
	}
}
