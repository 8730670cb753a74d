//go:build linux && long

package gateways

import (
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/internal/netns"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/testneed"
	"github.com/tokenring/tokenring/test/support/wait"
)

const (
	// farHost is outside 127.0.0.0/8, where Linux would reuse the ports of closed connections after a second.
	farHost = "192.0.2.1"
	farNode = farHost + ":8080"
	// A gateway that loses a port in every other check has none left after half of the waves.
	waveClients = 100
	waves       = 16
	localPorts  = 400
	// beforeResets is the last release whose nodes leave the port of a connection that a gateway has closed in TIME_WAIT.
	beforeResets = "72a1f5d"
)

// Each gateway has few local ports and one node address, as behind a Kubernetes Service.
func TestVolumeDoesNotExhaustPorts(t *testing.T) {
	older := harness.Released(t, beforeResets)
	run := func(name string, s server, program string, changes map[string]string, all ...wave) {
		t.Run(s.program+"_"+name, func(t *testing.T) {
			s.need(t)
			inOwnNetwork(t, func() {
				site := &farSite{closedSite: s.startClosed(t, startFarNode(t, program), changes)}
				narrowPorts(t)
				for _, w := range all {
					site.sendWaves(t, w)
				}
			})
		})
	}
	for _, s := range servers {
		run("reuses_connections", s, older, nil, plainWave, bodyWave)
		run("closes_connections", s, "", nil, leavingWave, largeWave)
	}
	run("overflows_its_pool", servers[0], "", map[string]string{"keepalive 1000;": "keepalive 1;"}, plainWave)
}

// inOwnNetwork starts the test again in a process with a new network namespace, and calls body only there.
func inOwnNetwork(t *testing.T, body func()) {
	t.Helper()
	const mark = "TEST_IN_OWN_NETWORK"
	if os.Getenv(mark) == t.Name() {
		netns.Own.IP(t, "link set lo up", "addr add "+farHost+"/32 dev lo")
		body()
		return
	}
	testneed.Namespaces(t)
	only := "^" + strings.ReplaceAll(t.Name(), "/", "$/^") + "$"
	cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.v", "-test.timeout=5m", "-test.run="+only)
	cmd.Env = append(os.Environ(), mark+"="+t.Name(), "TEST_BINARY="+harness.Binary(t))
	cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNET}
	out, err := cmd.CombinedOutput()
	if err != nil || !strings.Contains(string(out), "--- PASS: "+t.Name()) {
		t.Errorf("in its own network: %v\n%.8000s", err, out)
	}
}

// startFarNode starts a node at farHost that denies everything.
func startFarNode(t *testing.T, program string) (addr string) {
	c := harness.New(t, harness.Config{Nodes: 1, Limits: denyingLimits, Flags: []string{"--trusted-proxies", farHost + ",127.0.0.1"}})
	n := c.Nodes()[0]
	n.Program, n.HTTP = program, farNode
	n.Start()
	c.WaitReady()
	return n.HTTP
}

// narrowPorts must only be called within inOwnNetwork.
func narrowPorts(t *testing.T) {
	const first = 40000
	ports := fmt.Appendf(nil, "%d %d", first, first+localPorts-1)
	if err := os.WriteFile("/proc/sys/net/ipv4/ip_local_port_range", ports, 0o644); err != nil {
		t.Fatal(err)
	}
}

// A farSite is a closedSite whose clients use none of the gateway's local ports.
type farSite struct {
	closedSite
	clients int // so far; each has an address of its own
}

func (s *farSite) connect(t *testing.T) *net.TCPConn {
	t.Helper()
	s.clients++
	dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 1, byte(s.clients>>8), byte(s.clients)), Port: 31000}}
	conn, err := dialer.Dial("tcp", s.addr)
	if err != nil {
		t.Fatal(err)
	}
	_ = conn.SetDeadline(time.Now().Add(2 * harness.Slow)) // the connection is open
	return conn.(*net.TCPConn)
}

// sendWaves expects that no request reaches the application, and that the gateway can still check a whole wave afterwards.
func (s *farSite) sendWaves(t *testing.T, w wave) {
	t.Helper()
	statuses := map[int]int{}
	for range waves {
		s.sendWave(t, w, statuses)
		awaitCloses(t)
	}
	if w.leaves || w.rejected {
		clear(statuses)
	}
	s.sendWave(t, plainWave, statuses)
	if reached := s.reached.Swap(0); reached > 0 {
		t.Errorf("%s: %d requests have reached the application", w.name, reached)
	}
	if len(statuses) != 1 || statuses[http.StatusTooManyRequests] == 0 {
		t.Errorf("%s: the numbers of responses by status are %v, expected only 429", w.name, statuses)
	}
}

// awaitCloses waits until the node has responded to each close. With so few ports, a short stall of the node would use them up.
//
// It looks at the node's end of each connection. The gateway's end can stay in FIN-WAIT-2 for a minute if it misses the node's
// single reset, and sendWaves shows whether enough ports are left.
func awaitCloses(t *testing.T) {
	t.Helper()
	exists := func(state, end string) bool {
		out, err := exec.Command(testneed.Program(t, "ss"), "-Htn", "state", state, end, farNode).Output()
		if err != nil {
			t.Fatal(err)
		}
		return len(out) > 0
	}
	wait.For(t, harness.Slow, "the node to close its connections", func() bool {
		return !exists("fin-wait-1", "dst") && !exists("close-wait", "src")
	})
}

func (s *farSite) sendWave(t *testing.T, w wave, statuses map[int]int) {
	t.Helper()
	conns := make([]*net.TCPConn, waveClients)
	for i := range conns {
		conns[i] = s.connect(t)
	}
	w.send(conns, statuses)
}
