package kubernetes

import (
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"

	"golang.org/x/net/dns/dnsmessage"
	"golang.org/x/sys/unix"

	"github.com/tokenring/tokenring/test/support/testneed"
)

// outside is the address of clients and of the DNS server. Pods have others of the same network.
const outside = "10.78.0.254"

func ip(t *testing.T, args ...string) {
	t.Helper()
	if out, err := exec.Command(testneed.Find("ip"), args...).CombinedOutput(); err != nil {
		t.Errorf("ip %s: %v: %s", strings.Join(args, " "), err, out)
	}
}

// networks counts the networks of this process, whose tests run in parallel.
var networks atomic.Int64

// newNetwork makes a network namespace with a bridge, to which pods are connected.
func newNetwork(t *testing.T) (name string) {
	t.Helper()
	name = fmt.Sprintf("kubernetes-%d.%d", os.Getpid(), networks.Add(1))
	ip(t, "netns", "add", name)
	t.Cleanup(func() { ip(t, "netns", "del", name) })
	ip(t, "-n", name, "link", "add", "bridge", "type", "bridge")
	ip(t, "-n", name, "addr", "add", outside+"/24", "dev", "bridge")
	ip(t, "-n", name, "link", "set", "bridge", "up")
	return name
}

// connect makes a network namespace that has an address on the bridge of a network.
func connect(t *testing.T, network string, n int) (name, addr string) {
	t.Helper()
	name, addr = fmt.Sprintf("%s-%d", network, n), fmt.Sprintf("10.78.0.%d", n)
	port := fmt.Sprint("port", n)
	ip(t, "netns", "add", name)
	t.Cleanup(func() { ip(t, "netns", "del", name) })
	ip(t, "-n", name, "link", "set", "lo", "up")
	ip(t, "-n", network, "link", "add", port, "type", "veth", "peer", "name", "eth0", "netns", name)
	ip(t, "-n", network, "link", "set", port, "master", "bridge", "up")
	ip(t, "-n", name, "addr", "add", addr+"/24", "dev", "eth0")
	ip(t, "-n", name, "link", "set", "eth0", "up")
	return name, addr
}

// within runs f in a network namespace. Sockets that f opens and processes that it starts belong there.
func within(name string, f func() error) error {
	inside, err := os.Open("/var/run/netns/" + name)
	if err != nil {
		return err
	}
	defer inside.Close()
	runtime.LockOSThread()
	before, err := os.Open("/proc/thread-self/ns/net")
	if err != nil {
		runtime.UnlockOSThread()
		return err
	}
	defer before.Close()
	if err := unix.Setns(int(inside.Fd()), unix.CLONE_NEWNET); err != nil {
		runtime.UnlockOSThread()
		return err
	}
	failed := f()
	if err := unix.Setns(int(before.Fd()), unix.CLONE_NEWNET); err != nil {
		return err // the thread stays locked, so that nothing else runs there
	}
	runtime.UnlockOSThread()
	return failed
}

// dialer returns a function that connects from within a network namespace.
func dialer(name string) func(context.Context, string, string) (net.Conn, error) {
	return func(ctx context.Context, network, addr string) (conn net.Conn, err error) {
		failed := within(name, func() error {
			conn, err = new(net.Dialer).DialContext(ctx, network, addr)
			return err
		})
		return conn, failed
	}
}

// serveDNS answers with the addresses of pods for the full name of their Service, and knows no other name.
func serveDNS(t *testing.T, network, service string, pods func() []string) {
	t.Helper()
	var socket net.PacketConn
	if err := within(network, func() (err error) {
		socket, err = net.ListenPacket("udp", outside+":53")
		return err
	}); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { socket.Close() })
	go func() {
		query := make([]byte, 512)
		for {
			n, from, err := socket.ReadFrom(query)
			if err != nil {
				return // the test has ended
			}
			if reply := answer(query[:n], service, pods()); reply != nil {
				_, _ = socket.WriteTo(reply, from) // a lost answer is asked for again
			}
		}
	}()
}

func answer(query []byte, service string, pods []string) []byte {
	var m dnsmessage.Message
	if m.Unpack(query) != nil || len(m.Questions) != 1 {
		return nil
	}
	q := m.Questions[0]
	m.Response, m.Additionals = true, nil
	if !strings.EqualFold(q.Name.String(), service) || len(pods) == 0 {
		m.RCode = dnsmessage.RCodeNameError
	} else if q.Type == dnsmessage.TypeA {
		for _, addr := range pods {
			m.Answers = append(m.Answers, dnsmessage.Resource{
				Header: dnsmessage.ResourceHeader{Name: q.Name, Type: q.Type, Class: q.Class, TTL: 5},
				Body:   &dnsmessage.AResource{A: [4]byte(net.ParseIP(addr).To4())},
			})
		}
	}
	reply, err := m.Pack()
	if err != nil {
		return nil
	}
	return reply
}
