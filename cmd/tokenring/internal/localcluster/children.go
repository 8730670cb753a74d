// Package localcluster supervises the processes of the command cluster.
package localcluster

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"os/exec"
	"os/signal"
	"runtime"
	"sync"
	"syscall"
	"time"
)

// A Node is one node of a cluster on this machine.
type Node struct {
	ID                              string
	HTTP, GRPC, Admin, Gossip, Peer string // addresses
	RESP                            string // address for Redis clients; "" for none
	Args                            []string
}

// A Cluster runs nodes on this machine, each in a process of its own.
type Cluster struct {
	Exe            string
	Nodes          []Node
	Ready          func(ctx context.Context, addr string) error // returns nil if the node at this HTTP address is ready
	Stdout, Stderr io.Writer
	// Log gets the supervisor's own messages if the nodes log JSON, and is otherwise nil. If set, the nodes' lines get no prefix.
	Log *slog.Logger
	// Reloads gets SIGHUP, which is passed on once the nodes are ready: it would kill a node that has no handler yet.
	Reloads <-chan os.Signal
	// HungUp reports whether a SIGHUP came from closing the terminal, which stops the nodes. It is nil without a terminal.
	HungUp func() bool

	children []*child
	exits    chan *child // gets each child when its process has ended
	logs     sync.Mutex  // guards stderr
	report   *lineWriter // writes lines of the cluster itself to stderr
}

// A child is the process of a node.
type child struct {
	node Node
	cmd  *exec.Cmd
	err  error // result of the process; may be read once the child was received from exits
	gone bool  // the child was received from exits
}

// Run starts the nodes, prints commands to try, and returns when all nodes have ended. When ctx is done, it
// asks the nodes to stop. If a signal arrives after that, it kills them.
func (l *Cluster) Run(ctx context.Context) error {
	// Linux kills the children when the thread that has started them ends, so this goroutine has to keep its
	// thread.
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	if err := l.PortsFree(); err != nil {
		return err
	}
	l.exits = make(chan *child, len(l.Nodes))
	l.report = l.logOf("cluster")
	for _, n := range l.Nodes {
		if err := l.start(n); err != nil {
			return errors.Join(err, l.stop())
		}
	}
	if err := l.awaitReady(ctx); err != nil {
		return errors.Join(err, l.stop())
	}
	if ctx.Err() == nil {
		l.announce()
	}
	return l.watch(ctx)
}

// PortsFree returns an error if a port is in use. Otherwise another process could respond there in place of a node.
func (l *Cluster) PortsFree() error {
	for _, n := range l.Nodes {
		for _, addr := range []string{n.HTTP, n.GRPC, n.Admin, n.Gossip, n.Peer} {
			port, err := net.Listen("tcp", addr)
			if errors.Is(err, syscall.EADDRINUSE) {
				return fmt.Errorf("%s: %w: choose other ports with --base-port 18080 --gossip-base-port 17946, "+
					`or make run ARGS="--base-port 18080 --gossip-base-port 17946"`, n.ID, err)
			}
			if err != nil {
				return fmt.Errorf("%s: %w", n.ID, err)
			}
			port.Close()
		}
	}
	return nil
}

func (l *Cluster) start(n Node) error {
	log := l.logOf(n.ID)
	c := &child{node: n, cmd: exec.Command(l.Exe, n.Args...)}
	c.cmd.Stdout, c.cmd.Stderr = log, log
	c.cmd.SysProcAttr = childAttr()
	if err := c.cmd.Start(); err != nil {
		return fmt.Errorf("start %s: %w", n.ID, err)
	}
	l.children = append(l.children, c)
	go func() { // ends before Run, which waits until it has received each child from exits
		c.err = c.cmd.Wait()
		log.flush()
		l.exits <- c
	}()
	return nil
}

func (l *Cluster) logOf(name string) *lineWriter {
	w := &lineWriter{mu: &l.logs, out: l.Stderr}
	if l.Log == nil {
		w.prefix = name + " | "
	}
	return w
}

func (l *Cluster) reportEnd(dead *child) {
	if l.Log == nil {
		fmt.Fprintf(l.report, "%s exited: %s; nodes left: %d\n", dead.node.ID, dead.state(), l.alive())
		return
	}
	l.logs.Lock()
	defer l.logs.Unlock()
	l.Log.Error("node exited", "id", dead.node.ID, "state", dead.state(), "nodes_left", l.alive())
}

// awaitReady returns when all nodes are ready, or when ctx is done. If a node ends before, it returns an
// error.
func (l *Cluster) awaitReady(ctx context.Context) error {
	tick := time.NewTicker(50 * time.Millisecond)
	defer tick.Stop()
	for _, c := range l.children {
		for !l.ready(ctx, c) {
			select {
			case <-ctx.Done():
				return nil
			case dead := <-l.exits:
				dead.gone = true
				return fmt.Errorf("%s exited before it was ready: %s", dead.node.ID, dead.state())
			case <-tick.C:
			}
		}
	}
	return nil
}

// ready reports whether the node is ready. It waits a second at most, so that awaitReady soon notices if a
// node ends.
func (l *Cluster) ready(ctx context.Context, c *child) bool {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	return l.Ready(ctx, c.node.HTTP) == nil
}

func (l *Cluster) announce() {
	fmt.Fprintf(l.Stdout, "\n%d nodes are ready:\n\n", len(l.children))
	for _, c := range l.children {
		n := c.node
		fmt.Fprintf(l.Stdout, "%s  http %s  grpc %s  admin %s\n%*s  gossip %s  peer %s  pid %d\n",
			n.ID, n.HTTP, n.GRPC, n.Admin, len(n.ID), "", n.Gossip, n.Peer, c.cmd.Process.Pid)
		if n.RESP != "" {
			fmt.Fprintf(l.Stdout, "%*s  resp %s\n", len(n.ID), "", n.RESP)
		}
	}
	fmt.Fprintf(l.Stdout, "\nSend a check to any node. They all enforce the same limits:\n\n")
	for _, c := range l.children {
		fmt.Fprintf(l.Stdout, "curl -i 'http://%s/v1/check?key=user:1'\n", c.node.HTTP)
	}
	fmt.Fprintf(l.Stdout, "\nAdmin page: http://%s\nPress Ctrl-C to stop the cluster.\n\n", l.children[0].node.Admin)
}

// watch prints a line for each node that ends. It returns an error when none is left, and stops all nodes
// when ctx is done.
func (l *Cluster) watch(ctx context.Context) error {
	for l.alive() > 0 {
		select {
		case <-ctx.Done():
			return l.stop()
		case hangup := <-l.Reloads:
			if l.HungUp != nil && l.HungUp() {
				return l.stop()
			}
			l.signal(hangup)
		case dead := <-l.exits:
			dead.gone = true
			l.reportEnd(dead)
		}
	}
	return errors.New("all nodes have exited")
}

func (l *Cluster) alive() int {
	n := 0
	for _, c := range l.children {
		if !c.gone {
			n++
		}
	}
	return n
}

// stop asks all nodes to leave, and waits until they have ended. If a signal arrives meanwhile, it kills
// them.
func (l *Cluster) stop() error {
	again := make(chan os.Signal, 1)
	signal.Notify(again, os.Interrupt, syscall.SIGTERM)
	defer signal.Stop(again)
	l.signal(syscall.SIGTERM)
	var errs []error
	for l.alive() > 0 {
		select {
		case <-again:
			l.signal(syscall.SIGKILL)
		case c := <-l.exits:
			c.gone = true
			// A node that was just starting ends by the signal itself: it does not handle SIGTERM yet, or is
			// still in the process group that gets Ctrl-C. That is no error.
			if c.err != nil && c.signal() != syscall.SIGTERM && c.signal() != syscall.SIGINT {
				errs = append(errs, fmt.Errorf("stop %s: %s", c.node.ID, c.state()))
			}
		}
	}
	return errors.Join(errs...)
}

// signal sends a signal to all nodes that run. It ignores errors, since a node may just have ended.
func (l *Cluster) signal(s os.Signal) {
	for _, c := range l.children {
		if !c.gone {
			_ = c.cmd.Process.Signal(s)
		}
	}
}

// signal returns the signal that has ended the process, or 0 if it has ended by itself.
func (c *child) signal() syscall.Signal {
	if s, ok := c.cmd.ProcessState.Sys().(syscall.WaitStatus); ok && s.Signaled() {
		return s.Signal()
	}
	return 0
}

// state says how the process has ended.
func (c *child) state() string {
	if c.err != nil {
		return c.err.Error()
	}
	return c.cmd.ProcessState.String()
}

// A lineWriter writes whole lines to out, each with a prefix. So the lines of several nodes do not mix.
type lineWriter struct {
	mu     *sync.Mutex // guards out, which all lineWriters share
	out    io.Writer
	prefix string
	rest   []byte // a line without its end yet; only one goroutine writes, so it needs no lock
}

const longestLine = 64 << 10 // bytes; longer lines are written in pieces

func (w *lineWriter) Write(p []byte) (int, error) {
	w.rest = append(w.rest, p...)
	end := bytes.LastIndexByte(w.rest, '\n') + 1
	if end == 0 && len(w.rest) < longestLine {
		return len(p), nil
	}
	if end == 0 {
		end = len(w.rest)
	}
	w.writeLines(w.rest[:end])
	w.rest = append(w.rest[:0], w.rest[end:]...)
	return len(p), nil
}

// flush writes the last line if it has no line end.
func (w *lineWriter) flush() {
	if len(w.rest) > 0 {
		w.writeLines(w.rest)
		w.rest = nil
	}
}

func (w *lineWriter) writeLines(lines []byte) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for line := range bytes.Lines(lines) {
		// If the log cannot be written, there is no other place to report it.
		_, _ = fmt.Fprintf(w.out, "%s%s\n", w.prefix, bytes.TrimRight(line, "\r\n"))
	}
}
