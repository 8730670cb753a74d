package peer

import (
	"encoding/binary"
	"io"
	"log/slog"
	"math/rand/v2"
	"net"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node"
	"github.com/tokenring/tokenring/node/members"
	"github.com/tokenring/tokenring/node/ownership"
	"github.com/tokenring/tokenring/node/refusals"
	"github.com/tokenring/tokenring/node/replication"
	peerv1 "github.com/tokenring/tokenring/proto/peer/v1"
	"github.com/tokenring/tokenring/ring"
	"github.com/tokenring/tokenring/test/support/testseed"
	"github.com/tokenring/tokenring/transport/frame"
)

func framed(data []byte) []byte {
	return append(binary.BigEndian.AppendUint32(nil, uint32(len(data))), data...)
}

// refusedBy returns how many messages of each kind were refused, without the kinds that have none.
func refusedBy(t *testing.T, r prometheus.Gatherer) map[string]int {
	t.Helper()
	families, err := r.Gather()
	if err != nil {
		t.Fatal(err)
	}
	by := map[string]int{}
	for _, f := range families {
		for _, m := range f.Metric {
			if n := int(m.Counter.GetValue()); f.GetName() == "tokenring_peer_refused_total" && n > 0 {
				by[m.Label[0].GetValue()] = n
			}
		}
	}
	return by
}

// hearsNothing is a Hearer that fails the test if a note arrives.
type hearsNothing struct{ t *testing.T }

func (h hearsNothing) Hear(_ uint64, in replication.Incoming) error {
	n, err := in.Recv()
	if err == nil {
		h.t.Errorf("%+v was heard", n)
	}
	return err
}

// refusedOf sends bytes to a peer port, waits until the server closes the connection, and returns how many
// messages of each kind were refused. If sent is nil, it sends nothing and leaves the connection open.
func refusedOf(t *testing.T, sent []byte, d Decider) map[string]int {
	t.Helper()
	r := prometheus.NewRegistry()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s := NewServer(ServerConfig{ID: "b", Boot: 7, Decider: d, Hearer: hearsNothing{t}, Refused: refusals.New(r, slog.New(slog.DiscardHandler))})
	s.Start(l)
	conn, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if _, err := conn.Write(sent); err != nil {
		t.Fatal(err)
	}
	if sent != nil {
		_ = conn.(*net.TCPConn).CloseWrite() // fails if the server has closed the connection already
	}
	_ = conn.SetReadDeadline(time.Now().Add(slow))
	if _, err := io.Copy(io.Discard, conn); os.IsTimeout(err) {
		t.Error("the connection is still open")
	}
	if err := s.Close(t.Context()); err != nil {
		t.Error(err)
	}
	return refusedBy(t, r)
}

// A message that no correct node sends ends its connection and is counted, and no check is decided.
func TestWhatIsRefused(t *testing.T) {
	hello := func(purpose peerv1.Purpose) []byte {
		return framed(encode(t, &peerv1.Hello{Id: "a", Boot: 1, ToBoot: 7, Purpose: purpose}))
	}
	after := func(purpose peerv1.Purpose, rest ...byte) []byte { return append(hello(purpose), rest...) }
	long := binary.BigEndian.AppendUint32(nil, frame.MaxBytes+1)
	columns := encode(t, checks(t, func(w *peerv1.Checks) { w.Costs = nil }))
	d := &decider{do: func(takes []bucket.Take, _ []bucket.Outcome) { t.Errorf("%+v was decided", takes) }}
	for _, c := range []struct {
		name string
		sent []byte
		kind refusals.Kind
	}{
		{"half a hello", hello(forChecks)[:7], refusals.Truncated},
		{"a long hello", framed(make([]byte, maxHello+1)), refusals.Oversized},
		{"another protocol", []byte("GET / HTTP/1.1\r\n\r\n"), refusals.Oversized},
		{"no hello", framed([]byte("\xff\xff\xff")), refusals.Malformed},
		{"a purpose of another version", hello(77), refusals.Malformed},
		{"half a check", after(forChecks, 0, 0, 1, 0, 1), refusals.Truncated},
		{"checks that are too long", after(forChecks, long...), refusals.Oversized},
		{"no checks", after(forChecks, framed([]byte("\x0a\xff"))...), refusals.Malformed},
		{"checks that do not fit together", after(forChecks, framed(columns)...), refusals.Malformed},
		{"half a transfer", after(forReplication, 0, 0, 1, 0, 1), refusals.Truncated},
		{"a transfer that is too long", after(forReplication, long...), refusals.Oversized},
		{"a note of another version", after(forReplication, framed([]byte("\xfa\x01\x00"))...), refusals.Malformed},
		{"nothing", nil, refusals.Silent},
		{"closed at once", []byte{}, ""}, // only checks whether the port is open
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			by := refusedOf(t, c.sent, d)
			if c.kind == "" && len(by) > 0 || c.kind != "" && (len(by) != 1 || by[string(c.kind)] != 1) {
				t.Errorf("refused %v, want one that is %q", by, c.kind)
			}
		})
	}
}

// A feed is a connection from which each Read returns one message.
type feed struct {
	net.Conn              // nil: no other method is called
	messages [][]byte     // the ones that were not read yet
	intact   int          // how many of them are intact; the damaged ones come last
	damaged  atomic.Int64 // number of damaged messages that were read
}

func (f *feed) Read(p []byte) (int, error) {
	if len(f.messages) == 0 {
		return 0, io.EOF
	}
	n := copy(p, f.messages[0])
	if f.messages[0] = f.messages[0][n:]; len(f.messages[0]) == 0 {
		f.messages = f.messages[1:]
		if f.intact--; f.intact < 0 {
			f.damaged.Add(1)
		}
	}
	return n, nil
}

func (*feed) Write(p []byte) (int, error)      { return len(p), nil }
func (*feed) Close() error                     { return nil }
func (*feed) RemoteAddr() net.Addr             { return &net.TCPAddr{IP: net.IPv4(192, 0, 2, 1), Port: 1} }
func (*feed) SetDeadline(time.Time) error      { return nil }
func (*feed) SetReadDeadline(time.Time) error  { return nil }
func (*feed) SetWriteDeadline(time.Time) error { return nil }

// A target is a node to which the test sends damaged messages.
type target struct {
	server *Server
	close  func()
}

func newTarget(t *testing.T, refused *refusals.Log) *target {
	buckets := bucket.New(bucket.Config{Shards: ring.Partitions, MaxKeys: 1000, Passive: true, MaxGap: time.Hour})
	k := replication.New(replication.Config{
		ID: "b", Boot: 7, Replicas: 1, Buckets: buckets, OnState: func(replication.State) {},
		Metrics: prometheus.NewRegistry(), Logger: slog.New(slog.DiscardHandler),
	})
	n := node.New(node.Config{ID: "b", Boot: 7, Store: node.Memory(buckets), Holders: k, Budget: time.Millisecond})
	k.Start()
	k.SetView(members.View{{ID: "b", Boot: 7, State: members.Active, Peer: "127.0.0.1:1", Self: true, Cleared: true}, {ID: "a", Boot: 1, State: members.Active, Peer: "127.0.0.1:2"}})
	return &target{
		server: NewServer(ServerConfig{ID: "b", Boot: 7, Decider: n, Hearer: k, Refused: refused}),
		close: func() {
			if err := k.Close(t.Context()); err != nil {
				t.Error(err)
			}
		},
	}
}

// A node does not panic when messages arrive with bits and bytes changed, repeated or left out.
// FUZZED=1000000 sends a million of them.
func TestFuzzedStream(t *testing.T) {
	want, random := testseed.Size(t, "FUZZED", 10_000), testseed.Rand(t)
	var told, asked [][]byte
	for _, n := range notes(t) {
		told = append(told, encode(t, noteToWire(n)))
	}
	for _, key := range []string{"k", "\x00\xff", strings.Repeat("k", bucket.MaxKeyBytes)} {
		asked = append(asked, encode(t, checksToWire([]checkRequest{{seq: 1, timeout: time.Millisecond, take: bucket.Take{Name: "api", Key: key, Limit: limit(t, 1, 1, 1), Cost: 1}}})))
	}
	r := prometheus.NewRegistry()
	refused := refusals.New(r, slog.New(slog.DiscardHandler))
	sent := 0
	for sent < want {
		h := newTarget(t, refused) // a new node, since everything that a node hears makes it slower
		for until := min(want, sent+10_000); sent < until; {
			purpose, seeds := forReplication, told
			if random.IntN(2) == 0 {
				purpose, seeds = forChecks, asked
			}
			f := &feed{messages: [][]byte{framed(encode(t, &peerv1.Hello{Id: "a", Boot: 1, ToBoot: 7, Purpose: purpose}))}}
			if purpose == forReplication { // a node ignores notes that come before a greeting
				f.messages = append(f.messages, framed(encode(t, noteToWire(replication.Note{Message: ownership.Hello{Members: []ownership.Member{{Boot: 1, ID: "a", Addr: "127.0.0.1:2", State: ownership.Active}}}}))))
			}
			f.intact = len(f.messages)
			for range 1 + random.IntN(8) {
				f.messages = append(f.messages, framed(damaged(random, seeds[random.IntN(len(seeds))])))
			}
			h.server.serveConn(f)
			sent += int(f.damaged.Load())
		}
		h.close()
	}
	t.Logf("%d damaged messages were read, of which were refused: %v", sent, refusedBy(t, r))
}

// damaged returns a message with one to three changes.
func damaged(r *rand.Rand, m []byte) []byte {
	m = append([]byte(nil), m...)
	for range 1 + r.IntN(3) {
		if len(m) == 0 {
			break
		}
		switch at := r.IntN(len(m)); r.IntN(4) {
		case 0:
			m[at] ^= 1 << r.IntN(8)
		case 1:
			m[at] = byte(r.Uint32())
		case 2:
			m = append(m[:at], m[min(len(m), at+1+r.IntN(8)):]...)
		case 3:
			m = append(m, m[at:min(len(m), at+r.IntN(64))]...)
		}
	}
	return m
}
