// Package netns creates and connects network namespaces. A test calls testneed.Namespaces first.
package netns

import (
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/tokenring/tokenring/test/support/testneed"
)

// A Namespace is the name of a network namespace.
type Namespace string

// Own is the namespace of this process.
const Own Namespace = ""

var created atomic.Int64

// New returns a namespace with only loopback, which lasts until the end of the test.
func New(tb testing.TB) Namespace {
	tb.Helper()
	ns := Namespace(fmt.Sprintf("tokenring-%d-%d", os.Getpid(), created.Add(1)))
	Own.IP(tb, "netns add "+string(ns))
	tb.Cleanup(func() { Own.IP(tb, "netns del "+string(ns)) })
	ns.IP(tb, "link set lo up")
	return ns
}

// NewBridge returns a namespace with a device named bridge, for [Namespace.AddHost].
func NewBridge(tb testing.TB) Namespace {
	tb.Helper()
	ns := New(tb)
	ns.IP(tb, "link add bridge type bridge", "link set bridge up")
	return ns
}

// AddHost returns a new namespace whose eth0 is on the bridge of ns, with an address in a /24.
func (ns Namespace) AddHost(tb testing.TB, addr string) Namespace {
	tb.Helper()
	host, port := New(tb), fmt.Sprint("port", created.Add(1))
	ns.IP(tb, "link add "+port+" type veth peer name eth0 netns "+string(host), "link set "+port+" master bridge up")
	host.IP(tb, "addr add "+addr+"/24 dev eth0", "link set eth0 up")
	return host
}

// IP runs commands of ip(8) in the namespace.
func (ns Namespace) IP(tb testing.TB, commands ...string) {
	tb.Helper()
	for _, command := range commands {
		ns.Run(tb, "ip", strings.Fields(command)...)
	}
}

// Run runs a program in the namespace. A failure does not end the test, so any goroutine may call it.
func (ns Namespace) Run(tb testing.TB, program string, args ...string) {
	tb.Helper()
	var out strings.Builder
	cmd := exec.Command(testneed.Find(program), args...)
	cmd.Stdout, cmd.Stderr = &out, &out
	if err := ns.Do(cmd.Run); err != nil {
		tb.Errorf("%s %s: %v: %s", program, strings.Join(args, " "), err, &out)
	}
}

// Do calls f in the namespace. The sockets that f opens and the processes that it starts stay there.
func (ns Namespace) Do(f func() error) error {
	if ns == Own {
		return f()
	}
	return ns.enter(f)
}

// Dial connects from within the namespace.
func (ns Namespace) Dial(ctx context.Context, network, addr string) (conn net.Conn, err error) {
	err = ns.Do(func() error {
		conn, err = new(net.Dialer).DialContext(ctx, network, addr)
		return err
	})
	return conn, err
}
