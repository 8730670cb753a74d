package members

import (
	"bytes"
	"io"
	"log"
	"net"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/tokenring/tokenring/test/support/wait"
)

// A tap is the transport of a node, and records all streams that it opens, as an attacker could.
type tap struct {
	memberlist.NodeAwareTransport

	mu      sync.Mutex // guards what follows, and the buffers
	streams []*bytes.Buffer
}

func (t *tap) DialAddressTimeout(a memberlist.Address, timeout time.Duration) (net.Conn, error) {
	conn, err := t.NodeAwareTransport.DialAddressTimeout(a, timeout)
	if err != nil {
		return nil, err
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.streams = append(t.streams, new(bytes.Buffer))
	return tapped{conn, t, t.streams[len(t.streams)-1]}, nil
}

// recorded returns what was sent on each stream so far. Memberlist may still be ending a probe.
func (t *tap) recorded() (streams [][]byte) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, s := range t.streams {
		streams = append(streams, bytes.Clone(s.Bytes()))
	}
	return streams
}

type tapped struct {
	net.Conn
	tap    *tap
	stream *bytes.Buffer
}

func (t tapped) Write(p []byte) (int, error) {
	t.tap.mu.Lock()
	t.stream.Write(p)
	t.tap.mu.Unlock()
	return t.Conn.Write(p)
}

// An attacker who has recorded encrypted gossip, and sends it again after all nodes were stopped and started,
// brings back neither an old edit nor a removed key.
func TestRecordedGossip(t *testing.T) {
	t.Parallel()
	ports := []string{freePort(t), freePort(t)}
	record := &tap{}
	run := func(letter string, recorded bool) (nodes []*running) {
		for i, port := range ports {
			c := Config{ID: "node-" + strconv.Itoa(i), Bind: "127.0.0.1:" + port, Keyring: ringOf(t, letter), Shared: &words{}}
			if c.Seeds = []string{"127.0.0.1:" + ports[0]}; recorded && i == 0 {
				number, _ := strconv.Atoi(port)
				var err error
				record.NodeAwareTransport, err = memberlist.NewNetTransport(&memberlist.NetTransportConfig{
					BindAddrs: []string{"127.0.0.1"}, BindPort: number, Logger: log.New(io.Discard, "", 0),
				})
				if err != nil {
					t.Fatal(err)
				}
				c.Transport = record
			}
			nodes = append(nodes, start(t, c))
		}
		wait.For(t, slow, "two nodes that see each other", func() bool { return nodes[0].sees("node-1", Active) && nodes[1].sees("node-0", Active) })
		return nodes
	}

	nodes := run("a", true)
	for _, c := range []struct {
		change KeyChange
		letter string
	}{{InstallKey, "b"}, {UseKey, "b"}, {RemoveKey, "a"}} {
		if err := nodes[0].ChangeKeys(c.change, keyOf(c.letter)); err != nil {
			t.Fatal(err)
		}
	}
	if missing := nodes[0].Tell([][]byte{[]byte(`"old"`)}); missing != nil || !nodes[1].config.Shared.(*words).knows(`"old"`) {
		t.Fatalf("%v were not told", missing)
	}
	nodes[1].pushPullWithAny(t.Context())
	for _, n := range nodes {
		if err := n.Close(t.Context()); err != nil {
			t.Fatal(err)
		}
	}

	nodes = run("b", false)
	streams := record.recorded()
	if len(streams) < 4 { // of the three changes and the edit
		t.Fatalf("only %d streams were recorded", len(streams))
	}
	for i, stream := range streams {
		for _, n := range nodes {
			conn, err := net.Dial("tcp", n.Gossip())
			if err != nil {
				t.Fatal(err)
			}
			_, _ = conn.Write(stream) // the node may refuse it before all is sent
			_ = conn.SetReadDeadline(time.Now().Add(slow))
			_, _ = io.Copy(io.Discard, conn) // until the node has dealt with it
			conn.Close()
			if got := n.Members.config.Keyring.names(); !slices.Equal(got, namesOf("b")) {
				t.Errorf("after recorded stream %d %s has the keys %v, want %v", i, n.config.ID, got, namesOf("b"))
			}
			if n.config.Shared.(*words).knows(`"old"`) {
				t.Errorf("after recorded stream %d %s has an old edit", i, n.config.ID)
			}
		}
	}
}
