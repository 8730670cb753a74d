package relay

import (
	"context"
	"errors"
	"io"
	"net"
	"slices"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	peerv1 "github.com/tokenring/tokenring/proto/peer/v1"
)

// noticed is how long a node may take to find a link broken.
const noticed = 1500 * time.Millisecond

func TestEachKindOfBrokenLink(t *testing.T) {
	for name, f := range map[string]fate{"dropped": dropped, "rejected": rejected, "only new connections dropped": unopened} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := newNetwork(t, 3)
				n.set(1, 2, f)
				for _, from := range []uint64{1, 2} {
					_ = n.echo(from, 3-from) // while the open connections work, only a new one shows the fault
				}
				time.Sleep(noticed)
				if err := n.echo(1, 2); err != nil {
					t.Error(err)
				}
				n.wantLinks(1, "n2 true [n3]")
				n.wantLinks(3, "")
			})
		})
	}
}

// overdueContext is a context whose deadline has passed, and whose timer has yet to fire.
type overdueContext struct{ context.Context }

func (overdueContext) Deadline() (time.Time, bool) { return time.Now(), true }

// A caller that has spent its time on the broken link must not end the link to the relay, and with it all tunnels.
func TestDialWithoutTimeKeepsTheLink(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNetwork(t, 3)
		n.set(1, 2, dropped)
		time.Sleep(noticed)
		tunnel, err := n.nodes[0].DialPeer(t.Context(), 2, peerAddr(2))
		if err != nil {
			t.Fatal(err)
		}
		defer tunnel.Close()
		if _, err := n.nodes[0].DialPeer(overdueContext{t.Context()}, 2, peerAddr(2)); err == nil {
			t.Fatal("a connection has opened after its deadline")
		}
		synctest.Wait()
		if _, err := io.WriteString(tunnel, "thirteen byte"); err != nil {
			t.Errorf("the open tunnel: %v", err)
		}
	})
}

// A link that flaps moves the connections once, and they return when it has been stable.
func TestHoldDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNetwork(t, 3)
		for range 5 {
			n.set(1, 2, dropped)
			time.Sleep(3 * time.Second)
			n.set(1, 2, works)
			time.Sleep(holdDown - 2*time.Second)
		}
		if moves := len(n.nodes[0].reconnects); moves != 1 {
			t.Errorf("the connections have moved %d times, want once", moves)
		}
		time.Sleep(5 * time.Second)
		if n.wantLinks(1, ""); len(n.nodes[0].reconnects) != 2 {
			t.Error("the connections have not returned")
		}
	})
}

// A refused connection means that a member has exited. A relay must neither hide that nor delay it.
func TestDeadMemberIsNotHidden(t *testing.T) {
	for name, f := range map[string]fate{"direct": works, "relayed": rejected} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := newNetwork(t, 4)
				n.set(1, 2, f)
				if err := n.echo(1, 2); err != nil {
					t.Fatal(err)
				}
				n.nodes[1].Close(t.Context())
				begin := time.Now()
				if err := n.echo(1, 2); !errors.Is(err, syscall.ECONNREFUSED) || time.Since(begin) > 0 {
					t.Errorf("%v after %v, want a refusal at once", err, time.Since(begin))
				}
				time.Sleep(3 * time.Second)
				n.wantLinks(1, "")
			})
		})
	}
}

// A member that nobody reaches has no broken link, unless gossip goes on listing it.
func TestMemberOutOfReach(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNetwork(t, 3)
		n.set(1, 3, dropped)
		n.set(2, 3, dropped)
		time.Sleep(unrelayedAfter)
		if n.wantLinks(1, ""); len(n.nodes[0].reconnects) > 0 {
			t.Error("the connections have moved")
		}
		time.Sleep(noticed)
		n.wantLinks(1, "n3 false []")
	})
}

// The end of a relay must not look like the exit of the destination.
func TestTunnelEndsWithItsRelay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNetwork(t, 3)
		n.set(1, 2, dropped)
		time.Sleep(noticed)
		conn, err := n.nodes[0].DialPeer(t.Context(), 2, peerAddr(2))
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		n.set(3, 2, dropped)
		begin := time.Now()
		if _, err := conn.Read(make([]byte, 1)); err == nil || errors.Is(err, io.EOF) || time.Since(begin) > silence {
			t.Errorf("%v after %v, want an error other than EOF within %v", err, time.Since(begin), silence)
		}
	})
}

func TestDestinationRefuses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNetwork(t, 3)
		n.nodes[1].refuses = true
		n.set(1, 2, rejected)
		if err := n.echo(1, 2); !errors.Is(err, syscall.ECONNREFUSED) {
			t.Errorf("%v, want the error of the direct connection", err)
		}
	})
}

// A relay serves only members, and connects only to members.
func TestRequestsThatAreNotServed(t *testing.T) {
	tunnel := func(r ...uint64) *peerv1.Relay { return &peerv1.Relay{Kind: peerv1.Relay_PEER_TUNNEL, Route: r} }
	var endless []uint64
	for boot := range uint64(longestRoute + 1) {
		endless = append(endless, boot+1)
	}
	for name, c := range map[string]struct {
		from      uint64
		request   *peerv1.Relay
		served    bool
		malformed bool
	}{
		"a correct one":             {from: 1, request: tunnel(1, 2, 3), served: true},
		"from a stranger":           {from: 9, request: tunnel(9, 2, 3)},
		"a link from a stranger":    {from: 9, request: &peerv1.Relay{Kind: peerv1.Relay_LINK}},
		"to a stranger":             {from: 1, request: tunnel(1, 2, 9)},
		"a callback without a call": {from: 1, request: &peerv1.Relay{Kind: peerv1.Relay_CALLBACK, Id: 7}},
		"in the name of another":    {from: 1, request: tunnel(3, 2, 1), malformed: true},
		"with a loop":               {from: 1, request: tunnel(1, 2, 3, 2, 3), malformed: true},
		"with a loop further on":    {from: 1, request: tunnel(1, 2, 3, 1, 3), malformed: true},
		"with an endless route":     {from: 1, request: tunnel(endless...), malformed: true},
		"without this node":         {from: 1, request: tunnel(1, 3), malformed: true},
		"without a route":           {from: 1, request: tunnel(), malformed: true},
		"to boot 0":                 {from: 1, request: tunnel(1, 2, 0, 3), malformed: true},
		"of an unknown kind":        {from: 1, request: &peerv1.Relay{Kind: 99, Route: []uint64{1, 2, 3}}, malformed: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n, served := newNetwork(t, 3), make(chan error)
				near, far := net.Pipe()
				go func() {
					err := n.nodes[1].Serve(c.from, far)
					far.Close()
					served <- err
				}()
				if err := requestTunnel(near, c.request); (err == nil) != c.served {
					t.Errorf("the request has ended with %v", err)
				}
				near.Close()
				if err := <-served; errors.Is(err, ErrProtocol) != c.malformed {
					t.Errorf("Serve has returned %v", err)
				}
				n.mu.Lock()
				defer n.mu.Unlock()
				if slices.ContainsFunc(n.dialed, func(addr string) bool { return strings.HasSuffix(addr, "9") }) {
					t.Errorf("a stranger was dialed: %v", n.dialed)
				}
			})
		})
	}
}

// A flood of calls opens a bounded number of connections.
func TestFloodOfCalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNetwork(t, 2)
		n.set(1, 2, unopened)
		m := n.nodes[0]
		n.mu.Lock()
		before := len(n.dialed)
		n.mu.Unlock()
		for id := range uint64(10 * queueLength) {
			m.receive(m.member(2), &link{}, false, &peerv1.Relay{Kind: peerv1.Relay_CALL, Id: id})
		}
		synctest.Wait()
		n.mu.Lock()
		defer n.mu.Unlock()
		if opened := len(n.dialed) - before; opened != queueLength {
			t.Errorf("%d connections are being opened, want %d", opened, queueLength)
		}
	})
}

// Gossip packets and streams cross two relays.
func TestGossipAlongAChain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNetwork(t, 4)
		first, last := n.nodes[0], n.nodes[3]
		if first.RelayPacket(4, []byte("early")) {
			t.Error("a packet is relayed in a healthy cluster")
		}
		packets, streams := last.Gossip()
		go func() {
			for {
				select {
				case conn := <-streams:
					n.running.Go(func() { last.serve(conn) })
				case <-last.life.Done():
					return
				}
			}
		}()
		for _, l := range [][2]uint64{{1, 3}, {1, 4}, {2, 4}} {
			n.set(l[0], l[1], dropped)
		}
		time.Sleep(2 * noticed)
		n.wantLinks(1, "n3 true [n2], n4 true [n2 n3]")
		if !first.RelayPacket(4, []byte("ping")) || string(<-packets) != "ping" {
			t.Error("the packet is not relayed")
		}
		conn, err := first.DialGossip(t.Context(), 4, "gossip-4")
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		conn.Write([]byte("thirteen byte"))
		if echo, err := io.ReadAll(conn); string(echo) != "thirteen byte" || err != nil {
			t.Errorf("the stream has returned %q, %v", echo, err)
		}
	})
}
