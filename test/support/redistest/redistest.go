// Package redistest starts real Redis servers for tests, on free loopback ports. They keep nothing on disk.
package redistest

import (
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/tokenring/tokenring/test/support/testneed"
	"github.com/tokenring/tokenring/test/support/wait"
)

// startTime is how long a server may take to answer on a busy machine.
const startTime = 20 * time.Second

// A Server is one running redis-server. It ends with the test.
type Server struct {
	Host string // of Addr

	tb     testing.TB
	binary string
	port   int
	args   []string
	log    string
	cmd    *exec.Cmd // nil when stopped
}

// Start starts a server, with further arguments if given, and waits until it answers. Without redis-server
// the test is skipped, or fails where CI=true.
func Start(tb testing.TB, args ...string) *Server {
	tb.Helper()
	binary := testneed.Program(tb, "redis-server")
	dir := tb.TempDir()
	s := &Server{
		Host:   "127.0.0.1",
		tb:     tb,
		binary: binary,
		port:   FreePort(tb),
		args:   append([]string{"--dir", dir}, args...),
		log:    filepath.Join(dir, "redis.log"),
	}
	tb.Cleanup(s.Kill)
	s.Restart()
	return s
}

// Ports lie below those of package harness and those that the system gives to outgoing connections, one of which could take
// a port before the server binds it.
const firstPort, portCount = 1100, 900

var (
	portOffset = rand.Uint32N(portCount) // packages are tested at the same time
	portsGiven atomic.Uint32
)

// FreePort returns a free port. The port that is 10000 higher is free, too, since a node of a Redis Cluster
// uses both.
func FreePort(tb testing.TB) int {
	tb.Helper()
	free := func(port int) bool {
		l, err := net.Listen("tcp", net.JoinHostPort("127.0.0.1", strconv.Itoa(port)))
		return err == nil && l.Close() == nil
	}
	for range portCount {
		if port := firstPort + int((portOffset+portsGiven.Add(1))%portCount); free(port) && free(port+10000) {
			return port
		}
	}
	tb.Fatal("no free port")
	return 0
}

// Addr is the server's host:port.
func (s *Server) Addr() string { return net.JoinHostPort(s.Host, strconv.Itoa(s.port)) }

// URL is the server's redis:// URL.
func (s *Server) URL() string { return "redis://" + s.Addr() }

// Client returns a client of the server that is closed with the test.
func (s *Server) Client() *redis.Client {
	c := redis.NewClient(&redis.Options{Addr: s.Addr(), DialTimeout: startTime, ReadTimeout: startTime})
	s.tb.Cleanup(func() { c.Close() })
	return c
}

// Do sends a command, and ends the test if it fails.
func (s *Server) Do(command ...any) {
	s.tb.Helper()
	if err := s.Client().Do(s.tb.Context(), command...).Err(); err != nil {
		s.tb.Fatalf("%v: %v", command, err)
	}
}

// Restart starts the server on the same port, empty, after it was killed.
func (s *Server) Restart() {
	s.tb.Helper()
	args := append([]string{
		"--port", strconv.Itoa(s.port), "--bind", "127.0.0.1", "--save", "", "--appendonly", "no",
		"--logfile", s.log, "--daemonize", "no",
	}, s.args...)
	s.cmd = exec.Command(s.binary, args...)
	if err := s.cmd.Start(); err != nil {
		s.tb.Fatalf("start redis-server: %v", err)
	}
	err := wait.Until(startTime, s.answers)
	if err != nil {
		log, _ := os.ReadFile(s.log)
		s.tb.Fatalf("redis-server on port %d does not answer; its log:\n%s", s.port, log)
	}
}

// answers reports whether the server answers at all, even if only to ask for a password.
func (s *Server) answers() bool {
	conn, err := net.Dial("tcp", s.Addr())
	if err != nil {
		return false
	}
	defer conn.Close()
	_ = conn.SetDeadline(time.Now().Add(time.Second))
	reply := make([]byte, 1)
	_, err = conn.Write([]byte("PING\r\n"))
	if err == nil {
		_, err = conn.Read(reply)
	}
	return err == nil
}

// Kill ends the server with SIGKILL and waits for it. It may be called twice.
func (s *Server) Kill() {
	if s.cmd == nil {
		return
	}
	_ = s.cmd.Process.Kill()
	_ = s.cmd.Wait()
	s.cmd = nil
}

// Pause stops the server with SIGSTOP and waits for that. Its connections stay open, and it does not answer.
func (s *Server) Pause() {
	s.tb.Helper()
	s.signal(syscall.SIGSTOP)
	wait.Stopped(s.tb, startTime, s.cmd.Process.Pid)
}

// Resume lets a paused server go on.
func (s *Server) Resume() { s.signal(syscall.SIGCONT) }

func (s *Server) signal(sig syscall.Signal) {
	s.tb.Helper()
	if err := s.cmd.Process.Signal(sig); err != nil {
		s.tb.Fatalf("signal redis-server: %v", err)
	}
}

// A Cluster is a Redis Cluster whose masters share the slots evenly, without replicas. It goes on when one of
// them is down.
type Cluster struct {
	Nodes []*Server
	User  string // in URL, as "name:password@"
}

// StartCluster starts a cluster and waits until every node knows all others and all slots are served.
func StartCluster(tb testing.TB, nodes int, args ...string) *Cluster {
	tb.Helper()
	const slots = 16384
	c := &Cluster{}
	for range nodes {
		c.Nodes = append(c.Nodes, startNode(tb, args...))
	}
	first := c.Nodes[0]
	for i, n := range c.Nodes {
		client := n.Client()
		if err := client.ClusterAddSlotsRange(tb.Context(), slots*i/nodes, slots*(i+1)/nodes-1).Err(); err != nil {
			tb.Fatalf("add slots: %v", err)
		}
		if err := client.Do(tb.Context(), "cluster", "set-config-epoch", i+1).Err(); err != nil {
			tb.Fatalf("set epoch: %v", err)
		}
		if err := client.ClusterMeet(tb.Context(), "127.0.0.1", strconv.Itoa(first.port)).Err(); err != nil {
			tb.Fatalf("meet: %v", err)
		}
	}
	known := fmt.Sprintf("cluster_known_nodes:%d\r", nodes)
	for _, n := range c.Nodes {
		client := n.Client()
		wait.For(tb, startTime, "the cluster to be whole", func() bool {
			info, err := client.ClusterInfo(tb.Context()).Result()
			return err == nil && strings.Contains(info, "cluster_state:ok\r") &&
				strings.Contains(info, "cluster_slots_ok:16384\r") && strings.Contains(info, known)
		})
	}
	return c
}

func startNode(tb testing.TB, args ...string) *Server {
	tb.Helper()
	return Start(tb, append(args, "--cluster-enabled", "yes", "--cluster-require-full-coverage", "no", "--cluster-node-timeout", "20000",
		"--repl-diskless-sync-delay", "0", "--repl-ping-replica-period", "1")...) // so that a replica is listed soon
}

// AddReplica starts a replica of a node. It is not among Nodes, and may not have the data yet.
func (c *Cluster) AddReplica(tb testing.TB, of *Server) *Server {
	tb.Helper()
	replica := startNode(tb)
	client, id := replica.Client(), of.Client().ClusterMyID(tb.Context()).Val()
	if err := client.ClusterMeet(tb.Context(), "127.0.0.1", strconv.Itoa(of.port)).Err(); err != nil {
		tb.Fatalf("meet: %v", err)
	}
	wait.For(tb, startTime, "the replica to know its primary", func() bool { return client.ClusterReplicate(tb.Context(), id).Err() == nil })
	return replica
}

// URL names all nodes of the cluster.
func (c *Cluster) URL() string {
	url := "redis+cluster://" + c.User
	for i, n := range c.Nodes {
		if i > 0 {
			url += ","
		}
		url += n.Addr()
	}
	return url
}
