package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"os/signal"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/tokenring/tokenring/cmd/tokenring/internal/localcluster"
	"github.com/tokenring/tokenring/test/support/golden"
	"github.com/tokenring/tokenring/test/support/harness"
)

// asChild is an environment variable. If it is set, the test binary runs as a fake node, or as the command
// cluster, which starts such nodes.
const asChild = "PLAY_NODE"

func TestMain(m *testing.M) {
	part := os.Getenv(asChild)
	switch {
	case part == "":
		os.Exit(m.Run())
	case os.Args[1] == "cluster":
		main()
	default:
		os.Exit(playNode(part, os.Args[1:]))
	}
}

// playNode runs a fake node, which answers at the address of --http until SIGTERM. The part is the value of
// asChild. It says which node misbehaves and how: "fail node-1" does not start, and "deaf node-1" ignores
// SIGTERM.
func playNode(part string, args []string) int {
	valueOf := func(flag string) string { return args[slices.Index(args, flag)+1] }
	id := valueOf("--id")
	stop := make(chan os.Signal, 1)
	signal.Notify(stop, syscall.SIGTERM)
	reload := hangups()
	fmt.Fprintln(os.Stderr, strings.Join(args, " "))
	if part == "fail "+id {
		fmt.Print("listen: address already in use")
		return 1
	}
	l, err := net.Listen("tcp", valueOf("--http"))
	if err != nil {
		fmt.Println(err)
		return 1
	}
	served := make(chan struct{})
	go http.Serve(l, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/die" {
			close(served)
		}
	}))
	for {
		select {
		case <-served:
			return 3
		case <-reload:
			fmt.Println("reloads")
		case <-stop:
			if part == "deaf "+id {
				fmt.Println("does not stop")
				continue
			}
			fmt.Println("stops")
			return 0
		}
	}
}

// A buffer is safe for concurrent use. await says when it has a text.
type buffer struct {
	mu      sync.Mutex // guards the other fields
	text    bytes.Buffer
	want    string
	arrived chan struct{} // is closed when text has want; nil if it has, or if no test waits
}

func (b *buffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	n, err := b.text.Write(p)
	b.look()
	return n, err
}

// look closes arrived if the text has come. The caller holds the lock.
func (b *buffer) look() {
	if b.arrived != nil && strings.Contains(b.text.String(), b.want) {
		close(b.arrived)
		b.arrived = nil
	}
}

// await returns a channel that is closed as soon as the buffer has the text want.
func (b *buffer) await(want string) <-chan struct{} {
	b.mu.Lock()
	defer b.mu.Unlock()
	arrived := make(chan struct{})
	b.want, b.arrived = want, arrived
	b.look()
	return arrived
}

// expect waits until the buffer has the text want, or fails the test with what it has instead.
func (b *buffer) expect(t *testing.T, want string) {
	t.Helper()
	select {
	case <-b.await(want):
	case <-time.After(2 * harness.Slow):
		t.Fatalf("expected %q in the output:\n%s", want, b)
	}
}

func (b *buffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.String()
}

// running is a cluster of fake nodes.
type running struct {
	local     []localcluster.Node
	out, log  buffer
	interrupt func()
	ended     chan error
}

// play starts a cluster of n fake nodes. The part says which one misbehaves, as for playNode.
func play(t *testing.T, n int, part string) *running {
	t.Helper()
	t.Setenv(asChild, part)
	r := &running{local: freeCluster(t, n), ended: make(chan error, 1)}
	ctx, interrupt := context.WithCancel(t.Context())
	r.interrupt = interrupt
	exe, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	l := localcluster.Cluster{Exe: exe, Nodes: r.local, Ready: ready, Stdout: &r.out, Stderr: &r.log}
	go func() { r.ended <- l.Run(ctx) }()
	return r
}

// freeCluster plans a cluster on free ports.
func freeCluster(t *testing.T, n int) []localcluster.Node {
	t.Helper()
	base := harness.FreePorts(t, n*portStep)
	local, err := planCluster(n, base, base+5, nil)
	if err != nil {
		t.Fatal(err)
	}
	return local
}

// wait waits until the buffer has the text want. The test fails if the cluster ends before.
func (r *running) wait(t *testing.T, b *buffer, want string) {
	t.Helper()
	arrived := b.await(want)
	select {
	case <-arrived:
	case err := <-r.ended:
		r.ended <- err
		select {
		case <-arrived:
		default:
			t.Fatalf("the cluster ended without %q: %v\n%s\n%s", want, err, &r.out, &r.log)
		}
	}
}

// lastWords is in the last line that cluster prints when its nodes are ready.
const lastWords = "Ctrl-C"

func TestClusterRunsAndStops(t *testing.T) {
	r := play(t, 3, "well")
	r.wait(t, &r.out, lastWords)
	golden.Text(t, "", regexp.MustCompile(".*"+lastWords+"(?s:.*)").FindString(r.out.String()))
	for _, n := range r.local {
		for _, want := range []string{n.ID + "  http " + n.HTTP + "  grpc " + n.GRPC + "  admin " + n.Admin + "\n", "  gossip " + n.Gossip + "  peer " + n.Peer + "  pid ",
			"\ncurl -i 'http://" + n.HTTP + "/v1/check?key=user:1'\n"} {
			if !strings.Contains(r.out.String(), want) {
				t.Errorf("%q is missing from\n%s", want, &r.out)
			}
		}
		if err := ready(t.Context(), n.HTTP); err != nil {
			t.Errorf("%s: %v", n.ID, err)
		}
	}
	r.interrupt()
	if err := <-r.ended; err != nil {
		t.Errorf("error %v", err)
	}
	for _, n := range r.local {
		for _, want := range []string{n.ID + " | " + strings.Join(n.Args, " ") + "\n", n.ID + " | stops\n"} {
			if strings.Count(r.log.String(), want) != 1 {
				t.Errorf("%q is not once in\n%s", want, &r.log)
			}
		}
	}
}

func TestClusterGoesOnWithoutANode(t *testing.T) {
	r := play(t, 2, "well")
	r.wait(t, &r.out, lastWords)
	die(t, r.local[1])
	r.wait(t, &r.log, "cluster | node-2 exited: exit status 3; nodes left: 1\n")
	if err := ready(t.Context(), r.local[0].HTTP); err != nil {
		t.Errorf("the other node: %v", err)
	}
	die(t, r.local[0])
	if err := <-r.ended; message(err) != "all nodes have exited" {
		t.Errorf("error %v", err)
	}
}

// die makes a fake node end.
func die(t *testing.T, n localcluster.Node) {
	t.Helper()
	resp, err := http.Get("http://" + n.HTTP + "/die")
	if err == nil {
		resp.Body.Close()
	}
}

func TestClusterEndsWhenANodeCannotStart(t *testing.T) {
	r := play(t, 3, "fail node-2")
	expectText(t, "", message(<-r.ended), "node-2 …: exit status 1")
	if want := "node-2 | listen: address already in use\n"; !strings.Contains(r.log.String(), want) {
		t.Errorf("%q is missing from\n%s", want, &r.log)
	}
	if r.out.String() != "" {
		t.Errorf("output %q", &r.out)
	}
	for _, n := range r.local {
		if ready(t.Context(), n.HTTP) == nil {
			t.Errorf("%s goes on", n.ID)
		}
	}
}

func TestClusterNeedsItsPorts(t *testing.T) {
	local := freeCluster(t, 2)
	l, err := net.Listen("tcp", local[1].Peer)
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	c := localcluster.Cluster{Exe: "/nowhere", Nodes: local, Ready: ready, Stdout: io.Discard, Stderr: io.Discard}
	if err := c.Run(t.Context()); !strings.HasPrefix(message(err), "node-2: listen tcp "+local[1].Peer+": ") {
		t.Errorf("error %v", err)
	}
}

func TestClusterWithoutABinary(t *testing.T) {
	c := localcluster.Cluster{Exe: "/nowhere", Nodes: freeCluster(t, 2), Ready: ready, Stdout: io.Discard, Stderr: io.Discard}
	if err := c.Run(t.Context()); message(err) != "start node-1: fork/exec /nowhere: no such file or directory" {
		t.Errorf("error %v", err)
	}
}

func TestClusterInterruptedWhileStarting(t *testing.T) {
	r := play(t, 2, "well")
	r.interrupt()
	if err := <-r.ended; err != nil {
		t.Errorf("error %v", err)
	}
}

// A second signal kills nodes that do not stop. The cluster runs in its own process here, since the signals
// would also reach the test.
func TestClusterKillsAtTheSecondSignal(t *testing.T) {
	local := freeCluster(t, 2)
	cmd, log := startParent(t, local, "deaf node-1")
	log.expect(t, lastWords)
	held := hold(t, local)
	signalTo(t, cmd, syscall.SIGINT)
	log.expect(t, "node-1 | does not stop")
	signalTo(t, cmd, syscall.SIGTERM)
	if err := cmd.Wait(); message(err) != "exit status 1" {
		t.Errorf("error %v", err)
	}
	if want := "stop node-1: signal: killed\n"; !strings.Contains(log.String(), want) {
		t.Errorf("%q is missing from\n%s", want, log)
	}
	awaitEnd(t, held)
}

// startParent runs the command cluster in a process of its own.
func startParent(t *testing.T, local []localcluster.Node, part string, flags ...string) (*exec.Cmd, *buffer) {
	t.Helper()
	exe, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	port := func(addr string) string { return addr[strings.LastIndexByte(addr, ':')+1:] }
	cmd := exec.Command(exe, "cluster", "--nodes", strconv.Itoa(len(local)),
		"--base-port", port(local[0].HTTP), "--gossip-base-port", port(local[0].Gossip))
	cmd.Args = slices.Concat(cmd.Args, flags, []string{"--", "--replicas", "0"})
	cmd.Env = append(os.Environ(), asChild+"="+part)
	log := &buffer{}
	cmd.Stdout, cmd.Stderr = log, log
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cmd.Process.Kill() })
	return cmd, log
}

// hold opens a connection to each node. When the process of a node ends, its connection does too.
func hold(t *testing.T, local []localcluster.Node) []net.Conn {
	t.Helper()
	var conns []net.Conn
	for _, n := range local {
		c, err := net.Dial("tcp", n.HTTP)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { c.Close() })
		conns = append(conns, c)
	}
	return conns
}

// awaitEnd waits until the processes behind the connections have ended.
func awaitEnd(t *testing.T, held []net.Conn) {
	t.Helper()
	for i, c := range held {
		_ = c.SetReadDeadline(time.Now().Add(30 * time.Second))
		if _, err := c.Read(make([]byte, 1)); errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("node %d has not ended", i+1)
		}
	}
}

func signalTo(t *testing.T, cmd *exec.Cmd, s os.Signal) {
	t.Helper()
	if err := cmd.Process.Signal(s); err != nil {
		t.Fatal(err)
	}
}
