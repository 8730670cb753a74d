//go:build long

package scale

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"runtime"
	"runtime/pprof"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tokenring/tokenring/bucket"
	ours "github.com/tokenring/tokenring/node"
	"github.com/tokenring/tokenring/node/members"
	"github.com/tokenring/tokenring/node/replication"
	"github.com/tokenring/tokenring/ring"
	"github.com/tokenring/tokenring/test/support/wait"
	"github.com/tokenring/tokenring/transport/peer"
)

// A talker is the part of a node that talks to other nodes.
type talker struct {
	keeper *replication.Keeper
	pool   *peer.Pool
	server *peer.Server
	member members.Member
}

// undecided answers no checks, since none are sent.
type undecided struct{}

func (undecided) Take(context.Context, []bucket.Take, []bucket.Outcome) {}

func (undecided) Later(context.Context, []bucket.Take, []bucket.Outcome) {}

// A meter is a listener that counts the bytes and messages of its connections, in both directions.
type meter struct {
	net.Listener
	bytes, messages *atomic.Int64
}

func (m meter) Accept() (net.Conn, error) {
	conn, err := m.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return metered{conn, m}, nil
}

type metered struct {
	net.Conn
	meter meter
}

func (m metered) Read(b []byte) (int, error) { return m.count(m.Conn.Read(b)) }

func (m metered) Write(b []byte) (int, error) { return m.count(m.Conn.Write(b)) }

func (m metered) count(n int, err error) (int, error) {
	m.meter.bytes.Add(int64(n))
	m.meter.messages.Add(1)
	return n, err
}

func newTalker(t *testing.T, boot uint64, through meter) *talker {
	t.Helper()
	var err error
	if through.Listener, err = net.Listen("tcp", "127.0.0.1:0"); err != nil {
		t.Fatal(err)
	}
	id := fmt.Sprintf("node-%04d", boot)
	n := &talker{member: members.Member{ID: id, Boot: boot, State: members.Active, Peer: through.Addr().String(), Protocol: members.MaxProtocol, Cleared: true}}
	n.keeper = replication.New(replication.Config{
		ID: id, Boot: boot, Replicas: 1, Buckets: bucket.New(bucket.Config{Shards: ring.Partitions, Passive: true}),
		Metrics: prometheus.NewRegistry(), Logger: slog.New(slog.DiscardHandler),
		OnState: func(s replication.State) {
			var peers []ours.Peer
			for _, m := range s.Peers {
				peers = append(peers, ours.Peer{ID: m.ID, Boot: m.Boot, Addr: m.Addr})
			}
			n.pool.SetPeers(peers)
		},
	})
	n.pool = peer.NewPool(peer.PoolConfig{ID: id, Boot: boot, Teller: n.keeper})
	n.server = peer.NewServer(peer.ServerConfig{ID: id, Boot: boot, Decider: undecided{}, Hearer: n.keeper})
	peer.EnableRelay(n.pool, n.server, slog.New(slog.DiscardHandler))
	n.keeper.Start()
	n.server.Start(through)
	t.Cleanup(n.close)
	return n
}

// close ends the talker. It may be called twice.
func (n *talker) close() {
	_ = n.keeper.Close(context.Background()) // none of these can fail
	_ = n.pool.Close(context.Background())
	_ = n.server.Close(context.Background())
}

// view returns the members as this node sees them, itself first.
func (n *talker) view(all []*talker) members.View {
	v := members.View{n.member}
	for _, other := range all {
		if other != n {
			v = append(v, other.member)
		}
	}
	v[0].Self = true
	return v
}

func cpuTime() time.Duration {
	var u syscall.Rusage
	_ = syscall.Getrusage(syscall.RUSAGE_SELF, &u) // it cannot fail
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

// A cost is what one node takes while no checks are sent: goroutines, bytes of memory, and per second
// messages, bytes and seconds of processor time.
type cost struct{ goroutines, memory, messages, bytes, cpu float64 }

// idle runs that many nodes without checks, and returns the cost of one.
func idle(t *testing.T, nodes int) (c cost) {
	t.Helper()
	through := meter{bytes: new(atomic.Int64), messages: new(atomic.Int64)}
	goroutines, before := runtime.NumGoroutine(), memory()
	var all []*talker
	for i := range nodes {
		all = append(all, newTalker(t, uint64(i+1), through))
	}
	for _, n := range all {
		n.pool.SetMembers(n.view(all))
		n.keeper.SetView(n.view(all))
	}
	wait.For(t, 2*time.Minute, "all nodes to hold their partitions", func() bool {
		return !slices.ContainsFunc(all, func(n *talker) bool { return n.keeper.NotReady() != "" })
	})
	<-time.After(time.Second) // until copies are complete
	first := lastingGoroutines(t)
	c.memory = float64(memory()-before) / float64(nodes)
	messages, bytes, cpu, begin := through.messages.Load(), through.bytes.Load(), cpuTime(), time.Now()
	<-time.After(3 * time.Second)
	each := float64(nodes) * time.Since(begin).Seconds()
	c.messages = float64(through.messages.Load()-messages) / each
	c.bytes = float64(through.bytes.Load()-bytes) / each
	c.cpu = (cpuTime() - cpu).Seconds() / each
	// A sample may also include those that are sending a heartbeat.
	c.goroutines = float64(min(first, lastingGoroutines(t))-goroutines) / float64(nodes)
	for _, n := range all {
		n.close()
	}
	return c
}

// lastingGoroutines counts the goroutines at a moment when no node looks for a detour. On a busy machine, a late acknowledgement starts
// such a search, which has connections of its own for some seconds.
func lastingGoroutines(t *testing.T) (count int) {
	t.Helper()
	wait.For(t, 2*time.Minute, "the search for detours to end", func() bool {
		var stacks strings.Builder
		_ = pprof.Lookup("goroutine").WriteTo(&stacks, 1) // a builder takes everything
		_, _ = fmt.Sscanf(stacks.String(), "goroutine profile: total %d", &count)
		return count > 0 && !strings.Contains(stacks.String(), "relay.(*Mesh).seekDetour") && !strings.Contains(stacks.String(), "relay.(*Mesh).awaitRecovery")
	})
	return count
}

// Measures what one more peer costs a node. Both ends of each connection are in this process, and a node has
// one of each kind with every peer. Processor time also depends on how many partitions a node holds, so it is
// logged for the whole node and not for one peer.
func TestCostOfAPeer(t *testing.T) {
	many := 9
	if full {
		many = 17
	}
	a, b := idle(t, 1), idle(t, many)
	more := func(a, b float64) float64 { return (b - a) / float64(many-1) }
	t.Logf("a peer takes %.1f goroutines, %.0f kB of memory, and %.1f messages with %.0f bytes each second",
		more(a.goroutines, b.goroutines), more(a.memory, b.memory)/1000, more(a.messages, b.messages), more(a.bytes, b.bytes))
	t.Logf("a node takes %.1f ms of a core each second alone, and %.1f with %d peers", a.cpu*1000, b.cpu*1000, many-1)
	if got := more(a.goroutines, b.goroutines); got > 20 {
		t.Errorf("a peer takes %.1f goroutines, want at most 20", got)
	}
}
