package members

import (
	"io"
	"log"
	"net"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/wait"
)

// addressOf returns a free gossip address on loopback, which another node can use again later.
func addressOf(t *testing.T) string { return harness.FreeAddr(t) }

// pair starts two nodes that are each other's seeds, and waits until both are active.
func pair(t *testing.T, ids, addrs [2]string) (a, b *running) {
	t.Helper()
	a = start(t, Config{ID: ids[0], Bind: addrs[0], Seeds: addrs[:]})
	b = start(t, Config{ID: ids[1], Bind: addrs[1], Seeds: addrs[:]})
	wait.For(t, slow, "a pair of active nodes", func() bool { return a.sees(ids[1], Active) && b.sees(ids[0], Active) })
	return a, b
}

// remarked reports whether the log has said that a gossip address belongs to another cluster.
func (r *running) remarked(addr string) bool {
	r.logged.mu.Lock()
	defer r.logged.mu.Unlock()
	return r.logged.last[addr] != ""
}

// Two clusters have the same name. The address of a dead node of one goes to a new node of the other.
func TestAddressUsedByAnotherCluster(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		ids    [3]string
		left   bool
		unseen bool // a is not told that b is gone, and still gossips to it
	}{
		"other ids":         {ids: [3]string{"staging-0", "staging-1", "staging-2"}},
		"same ids":          {ids: [3]string{"a", "c", "b"}},
		"after a goodbye":   {ids: [3]string{"staging-0", "staging-1", "staging-2"}, left: true},
		"at once":           {ids: [3]string{"staging-0", "staging-1", "staging-2"}, unseen: true},
		"at once, same ids": {ids: [3]string{"a", "c", "b"}, unseen: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			ids := c.ids
			addr := addressOf(t)
			a, b := pair(t, [2]string{"a", "b"}, [2]string{addressOf(t), addr})
			staging := [2]string{addressOf(t), addressOf(t)}
			s0, s1 := pair(t, [2]string{ids[0], ids[1]}, staging)
			if c.left {
				b.Leaving()
				if err := b.Close(t.Context()); err != nil {
					t.Fatal(err)
				}
			} else {
				b.die(t)
			}
			if !c.unseen {
				a.Gone(b.config.Boot) // as a broken connection to its peer port does at once
			}
			s2 := start(t, Config{ID: ids[2], Bind: addr, Seeds: staging[:]})
			d := start(t, Config{ID: "d", Seeds: []string{a.Gossip()}}) // gossip about d is sent to the old address of b
			wait.For(t, slow, "the new node to be in its cluster", func() bool { return s2.sees(ids[0], Active) && s0.sees(ids[2], Active) })
			wait.For(t, slow, "the old cluster to find that out", func() bool { return a.remarked(addr) && (c.left || a.sees("b", Dead)) })
			for _, m := range a.View()[1:] {
				if (m.ID != "b" || m.State != Dead) && m.Boot != d.config.Boot {
					t.Errorf("the cluster that lost b has the member %+v", m)
				}
			}
			for _, s := range []*running{s0, s1, s2} {
				if v := s.View(); len(v) != 3 {
					t.Errorf("the other cluster has %d members, want 3: %+v", len(v), v)
				}
			}
			for _, n := range []*running{a, d, s0, s1, s2} {
				if len(n.failed) > 0 {
					t.Errorf("a running node ended: %v", <-n.failed)
				}
			}
		})
	}
}

// foreign starts another program that uses memberlist.
func foreign(t *testing.T, addr string) *memberlist.Memberlist {
	t.Helper()
	host, port, _ := net.SplitHostPort(addr)
	c := memberlist.DefaultLANConfig()
	c.Name, c.BindAddr, c.AdvertiseAddr, c.Logger = "loki-"+port, host, host, log.New(io.Discard, "", 0)
	c.BindPort, _ = strconv.Atoi(port)
	c.AdvertisePort = c.BindPort
	l, err := memberlist.Create(c)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := l.Shutdown(); err != nil {
			t.Errorf("shut down: %v", err)
		}
	})
	return l
}

func namesIn(l *memberlist.Memberlist) (names []string) {
	for _, n := range l.Members() {
		names = append(names, n.Name)
	}
	return names
}

// The address of a dead node goes to another program that uses memberlist: it never hears of this cluster.
func TestAddressUsedByAnotherProgram(t *testing.T) {
	t.Parallel()
	addr := addressOf(t)
	a, b := pair(t, [2]string{"a", "b"}, [2]string{addressOf(t), addr})
	b.die(t)
	a.Gone(b.config.Boot)
	loki := foreign(t, addr)
	wait.For(t, slow, "b to be dead", func() bool { return a.sees("b", Dead) })
	asked := func() time.Time {
		a.table.mu.Lock()
		defer a.table.mu.Unlock()
		for _, e := range a.table.others {
			return e.goneAt
		}
		return time.Time{}
	}
	for range 3 { // each round probes the address, and finds no node there
		last := asked()
		wait.For(t, slow, "another look for b", func() bool { return asked().After(last) })
	}
	if names := namesIn(loki); len(names) != 1 {
		t.Errorf("the other program knows %v, want itself", names)
	}
}

// Another program remembers the address of a node, and asks that node for its members.
func TestAskedByAnotherProgram(t *testing.T) {
	a := start(t, Config{ID: "a"})
	loki := foreign(t, addressOf(t))
	if n, err := loki.Join([]string{a.Gossip()}); n > 0 || err == nil {
		t.Errorf("states were exchanged with %d nodes, %v", n, err)
	}
	if names := namesIn(loki); len(names) != 1 {
		t.Errorf("the other program knows %v, want itself", names)
	}
	// A node of this program is answered, however its bytes arrive.
	for _, parts := range [][]string{{"\x06\x83xx{\"i\":\"a\"}"}, {"\x06", "\x83xx{\"", "i", "\":\"a\"}"}} {
		var from senderSniffer
		for _, part := range parts {
			from.scan([]byte(part))
		}
		if from.isForeign() {
			t.Errorf("%q was taken for another program", parts)
		}
	}
}

func TestWhoBelongs(t *testing.T) {
	const addr = "10.0.0.1:7946"
	ours := map[uint64]bool{hashAddr(addr): true, hashAddr("10.0.0.2:7946"): true}
	for _, c := range []struct {
		name string
		who  Resident
		want string // part of the error; "" if there is none
	}{
		{"too old to tell", Resident{ID: "x"}, ""},
		{"started without seeds", Resident{ID: "x", Origin: &Origin{Founder: true}}, ""},
		{"looking", Resident{ID: "x", Origin: &Origin{Seeds: []uint64{7}, Looking: time.Second}}, errStillDiscovering.Error()},
		{"has found nobody", Resident{ID: "x", Origin: &Origin{Seeds: []uint64{7}, Looking: 3 * time.Second}}, `node "x" of another cluster`},
		{"a seed of ours", Resident{ID: "x", Origin: &Origin{Seeds: []uint64{7, hashAddr("10.0.0.2:7946")}}}, ""},
		{"its own address as a seed", Resident{ID: "x", Origin: &Origin{Seeds: []uint64{7, hashAddr(addr)}}}, `node "x" of another cluster`},
		{"other seeds", Resident{ID: "x", Origin: &Origin{Seeds: []uint64{7}}}, `node "x" of another cluster`},
		{"seeds that DNS does not know", Resident{ID: "x", Origin: &Origin{}}, errStillDiscovering.Error()},
	} {
		err := c.who.checkSameCluster(addr, ours)
		if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: %v, want %q", c.name, err, c.want)
		}
	}
}

// A node that replaces a dead one at its address may join if it belongs to the cluster, also with another id.
func TestReplacedUnderAnotherID(t *testing.T) {
	addr := addressOf(t)
	a := start(t, Config{ID: "a", Bind: addr})
	b := start(t, Config{ID: "b", Seeds: []string{addr}})
	wait.For(t, slow, "two nodes", func() bool { return a.sees("b", Active) && b.sees("a", Active) })
	a.die(t)
	again := start(t, Config{ID: "x", Bind: addr}) // without seeds, as the first node of a cluster is
	wait.For(t, slow, "two nodes again", func() bool { return again.sees("b", Active) && b.sees("x", Active) })
}

// Messages to a member that is gone are not sent.
func TestNothingIsSentToTheGone(t *testing.T) {
	l, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	a := New(Config{ID: "a", Boot: 1}) // not started: its probes would find both members gone
	put := func(id string, boot uint64) memberlist.Address {
		data, err := meta{ID: id, Incarnation: boot, State: Active, Peer: "127.0.0.1:1"}.encode(512)
		if err != nil {
			t.Fatal(err)
		}
		addr := l.LocalAddr().(*net.UDPAddr)
		n := &memberlist.Node{Name: memberlistName(id, boot), Addr: addr.IP, Port: uint16(addr.Port), Meta: data}
		a.table.upsert(n)
		return n.FullAddress()
	}
	gone, here := put("gone", 7), put("here", 8)
	a.Gone(7)
	sender := gossipTransport{packets{socket: l}, &a.table}
	for _, to := range []memberlist.Address{gone, here} {
		if _, err := sender.WriteToAddress([]byte(to.Name), to); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := sender.DialAddressTimeout(gone, time.Second); err == nil {
		t.Error("connected to a member that is gone")
	}
	buf := make([]byte, 100)
	n, _, err := l.ReadFrom(buf)
	if err != nil || string(buf[:n]) != here.Name {
		t.Errorf("received %q, %v, want what was for %s", buf[:n], err, here.Name)
	}
}

// packets is a transport that can only send packets.
type packets struct {
	memberlist.NodeAwareTransport
	socket net.PacketConn
}

func (p packets) WriteToAddress(b []byte, a memberlist.Address) (time.Time, error) {
	to, err := net.ResolveUDPAddr("udp", a.Addr)
	if err == nil {
		_, err = p.socket.WriteTo(b, to)
	}
	return time.Now(), err
}
