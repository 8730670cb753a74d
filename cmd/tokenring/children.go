package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"os/signal"
	"runtime"
	"sync"
	"syscall"
	"time"
)

// A localCluster runs nodes on this machine, each in a process of its own.
type localCluster struct {
	exe            string
	nodes          []localNode
	stdout, stderr io.Writer

	children []*child
	exits    chan *child // gets each child when its process has ended
	logs     sync.Mutex  // guards stderr
	report   *lineWriter // writes lines of the cluster itself to stderr
}

// A child is the process of a node.
type child struct {
	node localNode
	cmd  *exec.Cmd
	err  error // result of the process; may be read once the child was received from exits
	gone bool  // the child was received from exits
}

// run starts the nodes, prints commands to try, and returns when all nodes have ended. When ctx is done, it
// asks the nodes to stop. If a signal arrives after that, it kills them.
func (l *localCluster) run(ctx context.Context) error {
	// Linux kills the children when the thread that has started them ends, so this goroutine has to keep its
	// thread.
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	if err := l.portsFree(); err != nil {
		return err
	}
	l.exits = make(chan *child, len(l.nodes))
	l.report = l.logOf("cluster")
	for _, n := range l.nodes {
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

// portsFree returns an error if a port is in use. Otherwise another process could answer there in place of a
// node.
func (l *localCluster) portsFree() error {
	for _, n := range l.nodes {
		for _, addr := range []string{n.http, n.grpc, n.admin, n.gossip, n.peer} {
			port, err := net.Listen("tcp", addr)
			if errors.Is(err, syscall.EADDRINUSE) {
				return fmt.Errorf("%s: %w: choose other ports with --base-port 18080 --gossip-base-port 17946, "+
					`or make run ARGS="--base-port 18080 --gossip-base-port 17946"`, n.id, err)
			}
			if err != nil {
				return fmt.Errorf("%s: %w", n.id, err)
			}
			port.Close()
		}
	}
	return nil
}

func (l *localCluster) start(n localNode) error {
	log := l.logOf(n.id)
	c := &child{node: n, cmd: exec.Command(l.exe, n.args...)}
	c.cmd.Stdout, c.cmd.Stderr = log, log
	c.cmd.SysProcAttr = childAttr()
	if err := c.cmd.Start(); err != nil {
		return fmt.Errorf("start %s: %w", n.id, err)
	}
	l.children = append(l.children, c)
	go func() { // ends before run, which waits until it has received each child from exits
		c.err = c.cmd.Wait()
		log.flush()
		l.exits <- c
	}()
	return nil
}

func (l *localCluster) logOf(name string) *lineWriter {
	return &lineWriter{mu: &l.logs, out: l.stderr, prefix: name + " | "}
}

// awaitReady returns when all nodes are ready, or when ctx is done. If a node ends before, it returns an
// error.
func (l *localCluster) awaitReady(ctx context.Context) error {
	tick := time.NewTicker(50 * time.Millisecond)
	defer tick.Stop()
	for _, c := range l.children {
		for !c.ready(ctx) {
			select {
			case <-ctx.Done():
				return nil
			case dead := <-l.exits:
				dead.gone = true
				return fmt.Errorf("%s ended before it was ready: %s", dead.node.id, dead.state())
			case <-tick.C:
			}
		}
	}
	return nil
}

// ready reports whether the node is ready. It waits a second at most, so that awaitReady soon notices if a
// node ends.
func (c *child) ready(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	return ready(ctx, c.node.http) == nil
}

func (l *localCluster) announce() {
	fmt.Fprintf(l.stdout, "\n%d nodes are ready:\n\n", len(l.children))
	for _, c := range l.children {
		n := c.node
		fmt.Fprintf(l.stdout, "%s  http %s  grpc %s  admin %s\n%*s  gossip %s  peer %s  pid %d\n",
			n.id, n.http, n.grpc, n.admin, len(n.id), "", n.gossip, n.peer, c.cmd.Process.Pid)
		if n.resp != "" {
			fmt.Fprintf(l.stdout, "%*s  resp %s\n", len(n.id), "", n.resp)
		}
	}
	fmt.Fprintf(l.stdout, "\nTry one of these; every node gives the same answer:\n\n")
	for _, c := range l.children {
		fmt.Fprintf(l.stdout, "curl -i 'http://%s/v1/check?key=user:1'\n", c.node.http)
	}
	fmt.Fprintf(l.stdout, "\nA browser shows what they do: http://%s\nCtrl-C stops them.\n\n", l.children[0].node.admin)
}

// watch prints a line for each node that ends. It returns an error when none is left, and stops all nodes
// when ctx is done.
func (l *localCluster) watch(ctx context.Context) error {
	for l.alive() > 0 {
		select {
		case <-ctx.Done():
			return l.stop()
		case dead := <-l.exits:
			dead.gone = true
			fmt.Fprintf(l.report, "%s ended: %s; nodes left: %d\n", dead.node.id, dead.state(), l.alive())
		}
	}
	return errors.New("all nodes have ended")
}

func (l *localCluster) alive() int {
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
func (l *localCluster) stop() error {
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
				errs = append(errs, fmt.Errorf("stop %s: %s", c.node.id, c.state()))
			}
		}
	}
	return errors.Join(errs...)
}

// signal sends a signal to all nodes that run. It ignores errors, since a node may just have ended.
func (l *localCluster) signal(s os.Signal) {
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
