//go:build long

package cluster

import (
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"sync"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/support/certs"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/testseed"
	"github.com/tokenring/tokenring/test/support/wait"
)

// refusedKinds are the reasons for which the ports between nodes refuse data.
var refusedKinds = []string{"truncated", "oversized", "malformed", "silent", "stranger", "gossip", "member"}

// refused returns how often a node has refused data, by reason.
func refused(n *harness.Node) map[string]float64 {
	by := map[string]float64{}
	for _, kind := range refusedKinds {
		if v := n.Metric(fmt.Sprintf("tokenring_peer_refused_total{kind=%q}", kind)); v > 0 {
			by[kind] = v
		}
	}
	return by
}

// Nodes refuse no data of each other, also when one leaves and starts again. They refuse random data from
// elsewhere, count it and log it once for each reason. It changes no bucket and no member.
func TestNoiseBetweenNodes(t *testing.T) {
	const keys, packets, streams = 50, 20_000, 200
	c := harness.Start(t, harness.Config{Nodes: 3, Limits: "limits:\n  - {name: default, rate: 0, burst: 1}\n"})
	c.Nodes()[2].Leave()
	c.Nodes()[2].Restart()
	c.WaitReady()
	spend := func(want bool) {
		t.Helper()
		for i := range keys {
			if a, err := c.Nodes()[i%3].Check(fixture.InTime(t), harness.Check{Key: fmt.Sprint(i)}); err != nil || a.Allowed != want || a.Degraded {
				t.Errorf("key %d: %+v, %v, want allowed %v", i, a, err, want)
			}
		}
	}
	spend(true)
	for _, n := range c.Nodes() {
		if by := refused(n); len(by) > 0 {
			t.Errorf("%s has refused %v of the others:\n%s", n.ID, by, n.Log())
		}
	}

	n := c.Nodes()[0]
	makeNoise(t, n, packets, streams)
	wait.For(t, harness.Slow, "the noise to be counted", func() bool {
		by := refused(n)
		return by["gossip"] > 1000 && by["oversized"] > 0 && by["malformed"] > 0
	})
	by := refused(n)
	lines := n.CountLogged(`level=WARN .* from=.* kind=`)
	t.Logf("%d packets and %d streams: refused %v, %d lines", packets, streams, by, lines)
	if lines == 0 || lines > len(by)+1 { // memberlist does not report the address, which makes one more line
		t.Errorf("%d lines were logged, want one for each reason in %v", lines, by)
	}
	spend(false)
	if active := n.Active(); len(active) != 3 {
		t.Errorf("members %v, want all three", active)
	}
}

// Strangers without the gossip key send the longest possible messages to the gossip port, from many addresses
// at once. The node keeps little of them in memory, and another node can join it.
func TestLongGossipOfStrangers(t *testing.T) {
	const hosts, streams, most = 10, 10, 1000e6 // streams of each host; bytes of memory
	c := harness.Start(t, harness.Config{Nodes: 1, Flags: fixture.Secured(t, t.TempDir(), certs.New(t), "a")})
	n, late := c.Nodes()[0], c.Add()
	message := make([]byte, 20<<20)
	copy(message, "\x0a\x01\x3f\xff\xff") // an encrypted message of this length begins so
	var sending sync.WaitGroup
	for i := range hosts * streams {
		sending.Go(func() { push(t, net.IPv4(127, 0, 1, byte(1+i%hosts)), n.Gossip, message) })
	}
	over := make(chan struct{})
	go func() { sending.Wait(); close(over) }()
	late.Start()
	peak := 0.0
	wait.For(t, harness.Slow, "the end of all streams", func() bool {
		peak = max(peak, n.Metric("process_resident_memory_bytes"))
		select {
		case <-over:
			return true
		default:
			return false
		}
	})
	t.Logf("the node had at most %.0f MB", peak/1e6)
	if peak > most {
		t.Errorf("the node had %.0f MB, want at most %.0f", peak/1e6, most/1e6)
	}
	c.WaitReady()
}

// makeNoise sends random packets to the gossip port of a node, and random streams to both ports that are for
// other nodes.
func makeNoise(t *testing.T, n *harness.Node, packets, streams int) {
	t.Helper()
	seed := testseed.Rand(t).Uint64()
	random := rand.NewChaCha8([32]byte{byte(seed), byte(seed >> 8), byte(seed >> 16), byte(seed >> 24)})
	noise := make([]byte, 1400)
	gossip, err := net.Dial("udp", n.Gossip)
	if err != nil {
		t.Fatal(err)
	}
	defer gossip.Close()
	for range packets {
		size := 1 + int(random.Uint64()%uint64(len(noise)))
		_, _ = random.Read(noise[:size]) // never fails
		if _, err := gossip.Write(noise[:size]); err != nil {
			t.Fatal(err)
		}
	}
	for i := range streams {
		conn, err := net.Dial("tcp", []string{n.Peer, n.Gossip}[i%2])
		if err != nil {
			t.Fatal(err)
		}
		_, _ = random.Read(noise)
		if i%4 == 0 {
			noise[0], noise[1], noise[2] = 0, 0, 0 // the length of a short message
		}
		_, _ = conn.Write(noise) // it may be refused before all is sent
		_ = conn.(*net.TCPConn).CloseWrite()
		_ = conn.SetReadDeadline(time.Now().Add(harness.Slow))
		_, _ = io.Copy(io.Discard, conn)
		conn.Close()
	}
}
