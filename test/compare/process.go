package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// A process is one server under test.
type process struct {
	name string
	cmd  *exec.Cmd
	log  *os.File
	done chan error
}

// start runs a command with more environment, its output in a file of dir.
func start(dir, name string, env []string, path string, args ...string) (*process, error) {
	log, err := os.Create(filepath.Join(dir, name+".log"))
	if err != nil {
		return nil, fmt.Errorf("create log: %w", err)
	}
	p := &process{name: name, cmd: exec.Command(path, args...), log: log, done: make(chan error, 1)}
	p.cmd.Env = append(os.Environ(), env...)
	p.cmd.Stdout, p.cmd.Stderr = log, log
	// They end with this process, however it ends.
	p.cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := p.cmd.Start(); err != nil {
		return nil, errors.Join(fmt.Errorf("start %s: %w", name, err), log.Close())
	}
	go func() { p.done <- p.cmd.Wait() }()
	return p, nil
}

// stop ends the process and waits for it.
func (p *process) stop() {
	_ = p.cmd.Process.Signal(syscall.SIGTERM)
	select {
	case <-p.done:
	case <-time.After(20 * time.Second):
		_ = p.cmd.Process.Kill()
		<-p.done
	}
	_ = p.log.Close()
}

// kill ends the process at once, as a crash would.
func (p *process) kill() {
	_ = p.cmd.Process.Kill()
	<-p.done
	_ = p.log.Close()
}

// cpu is what the process has used of all cores so far, or 0 if it has ended. It reads the process's CPU clock, since /proc
// counts in steps of 10 ms, which are several percent of a round at a low rate.
func (p *process) cpu() time.Duration {
	const schedulerTime = 2
	clock := int32(^p.cmd.Process.Pid<<3 | schedulerTime) // as clock_getcpuclockid(3) builds it
	var used unix.Timespec
	if unix.ClockGettime(clock, &used) != nil {
		return 0
	}
	return time.Duration(used.Nano())
}

// segmentsSent returns how many TCP segments with data the network namespace has sent, or 0 if Linux does not say.
func segmentsSent() int64 {
	b, _ := os.ReadFile("/proc/net/netstat") // without it, there are no lines
	names, rest, _ := strings.Cut(string(b), "\n")
	values := strings.Fields(rest)
	at := slices.Index(strings.Fields(names), "TCPOrigDataSent")
	if at < 0 || at >= len(values) {
		return 0
	}
	n, _ := strconv.ParseInt(values[at], 10, 64)
	return n
}

// await asks again and again until ready reports nil, or says why it never did.
func await(ctx context.Context, p *process, ready func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	tick := time.NewTicker(5 * time.Millisecond)
	defer tick.Stop()
	for {
		err := ready(ctx)
		if err == nil {
			return nil
		}
		select {
		case exit := <-p.done:
			p.done <- exit
			return fmt.Errorf("%s ended: %v, see %s", p.name, exit, p.log.Name())
		case <-ctx.Done():
			return fmt.Errorf("wait for %s: %w, see %s", p.name, err, p.log.Name())
		case <-tick.C:
		}
	}
}

// accepts is ready once something listens.
func accepts(addr string) func(context.Context) error {
	return func(ctx context.Context) error {
		conn, err := (&net.Dialer{}).DialContext(ctx, "tcp", addr)
		if err != nil {
			return err
		}
		return conn.Close()
	}
}

// answers is ready once a URL has status 200.
func answers(url string) func(context.Context) error {
	return func(ctx context.Context) error {
		req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
		if err != nil {
			return err
		}
		resp, err := http.DefaultClient.Do(req)
		if err != nil {
			return err
		}
		if resp.StatusCode != http.StatusOK {
			err = fmt.Errorf("%s has status %d", url, resp.StatusCode)
		}
		return errors.Join(err, resp.Body.Close())
	}
}
