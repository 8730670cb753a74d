package peer

import (
	"bytes"
	"context"
	"encoding/binary"
	"io"
	"log/slog"
	"net"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/refusals"
	peerv1 "github.com/tokenring/tokenring/proto/peer/v1"
	"github.com/tokenring/tokenring/transport/frame"
)

// foreignClient starts a server, and returns a gRPC client that is not a node, and the metrics of what the
// server refuses.
func foreignClient(t *testing.T, d Decider) (peerv1.PeerClient, prometheus.Gatherer) {
	t.Helper()
	r := prometheus.NewRegistry()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s := NewServer(ServerConfig{ID: "b", Boot: 7, Decider: d, Refused: refusals.New(r, slog.New(slog.DiscardHandler))})
	s.Start(l)
	channel, err := grpc.NewClient("passthrough:///"+l.Addr().String(), grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		channel.Close()
		if err := s.Close(context.Background()); err != nil {
			t.Error(err)
		}
	})
	return peerv1.NewPeerClient(channel), r
}

func withHello(t *testing.T, h *peerv1.Hello) context.Context {
	t.Helper()
	md, err := helloToMetadata(h)
	if err != nil {
		t.Fatal(err)
	}
	return metadata.NewOutgoingContext(t.Context(), md)
}

// A message that no correct node sends over gRPC ends the call, and no check is decided.
func TestForeignCalls(t *testing.T) {
	d := &decider{do: func(takes []bucket.Take, _ []bucket.Outcome) { t.Errorf("%+v was decided", takes) }}
	hello := &peerv1.Hello{Id: "a", Boot: 1, ToBoot: 7}
	for _, c := range []struct {
		name string
		ctx  context.Context
		sent *peerv1.Checks
		code codes.Code
		kind refusals.Kind
	}{
		{"without a hello", t.Context(), nil, codes.InvalidArgument, refusals.Malformed},
		{"with a long hello", withHello(t, &peerv1.Hello{Id: string(make([]byte, maxHello))}), nil, codes.InvalidArgument, refusals.Malformed},
		{"with half a hello", metadata.AppendToOutgoingContext(t.Context(), helloKey, "\x0a\xff"), nil, codes.InvalidArgument, refusals.Malformed},
		{"for another boot", withHello(t, &peerv1.Hello{Id: "a", Boot: 1, ToBoot: 8}), nil, codes.NotFound, ""},
		{"checks that do not fit together", withHello(t, hello), checks(t, func(w *peerv1.Checks) { w.Costs = nil }), codes.Unknown, refusals.Malformed},
		{"checks that are too long", withHello(t, hello), checks(t, func(w *peerv1.Checks) { w.Buckets.Keys = make([]byte, frame.MaxBytes) }), codes.ResourceExhausted, refusals.Oversized},
	} {
		t.Run(c.name, func(t *testing.T) {
			client, refused := foreignClient(t, d)
			call, err := client.Decide(c.ctx)
			if err != nil {
				t.Fatal(err)
			}
			if c.sent != nil {
				if err := call.Send(c.sent); err != nil && err != io.EOF {
					t.Error(err)
				}
			}
			if out, err := call.Recv(); status.Code(err) != c.code {
				t.Errorf("answered %v, %v, want the code %v", out, err, c.code)
			}
			if by := refusedBy(t, refused); c.kind != "" && by[string(c.kind)] != 1 {
				t.Errorf("refused %v, want one that is %q", by, c.kind)
			}
		})
	}
}

// A connection serves one call only, so that a client cannot take several slots by opening many calls on it.
func TestOneCallForAConnection(t *testing.T) {
	client, _ := foreignClient(t, &decider{do: func(_ []bucket.Take, outs []bucket.Outcome) { clear(outs) }})
	ctx, end := context.WithCancel(withHello(t, &peerv1.Hello{Id: "a", Boot: 1, ToBoot: 7}))
	first, err := client.Decide(ctx)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := first.Header(); err != nil {
		t.Fatal(err)
	}
	end()
	second, err := client.Decide(withHello(t, &peerv1.Hello{Id: "a", Boot: 1, ToBoot: 7}))
	if err == nil {
		_, err = second.Recv()
	}
	if status.Code(err) != codes.FailedPrecondition {
		t.Errorf("a second call ends with %v, want %v", err, codes.FailedPrecondition)
	}
}

// begin is what a client sends first over HTTP/2: the preface, and settings without any entry.
const begin = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\x00\x00\x00\x04\x00\x00\x00\x00\x00"

// connected returns a connection to a peer port.
func connected(t *testing.T) net.Conn {
	t.Helper()
	_, to := serve(t, 7, "127.0.0.1:0", &decider{})
	conn, err := net.Dial("tcp", to.Addr)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	_ = conn.SetDeadline(time.Now().Add(slow)) // if this fails, reading fails too
	return conn
}

// A closed connection means that a node has gone, so the server closes none because of many pings.
func TestPingsCloseNoConnection(t *testing.T) {
	conn := connected(t)
	const pings, ping, goAway = 100, 6, 7 // ping and goAway are types of HTTP/2 frames
	sent := []byte(begin)
	for range pings {
		sent = append(append(sent, 0, 0, 8, ping, 0, 0, 0, 0, 0), "12345678"...)
	}
	if _, err := conn.Write(sent); err != nil {
		t.Fatal(err)
	}
	for answered := 0; answered < pings; {
		var head [9]byte
		if _, err := io.ReadFull(conn, head[:]); err != nil {
			t.Fatalf("after %d of %d answers: %v", answered, pings, err)
		}
		if _, err := io.CopyN(io.Discard, conn, int64(binary.BigEndian.Uint32(append([]byte{0}, head[:3]...)))); err != nil {
			t.Fatal(err)
		}
		switch head[3] {
		case goAway:
			t.Fatalf("the connection is given up after %d pings", answered)
		case ping:
			answered++
		}
	}
}

// A connection over HTTP/2 has as little time for its hello as any other one.
func TestSilentCalls(t *testing.T) {
	if by := refusedOf(t, []byte(begin), &decider{}); len(by) != 0 {
		t.Errorf("refused %v of a node that has given up", by)
	}
	if by := refusedOf(t, []byte("PRI and then something else than HTTP/2"), &decider{}); by[string(refusals.Malformed)] != 1 {
		t.Errorf("refused %v, want one that is malformed", by)
	}
	conn := connected(t)
	if _, err := conn.Write([]byte(begin)); err != nil {
		t.Fatal(err)
	}
	var got bytes.Buffer
	if _, err := io.Copy(&got, conn); err != nil {
		t.Errorf("a connection without a hello is still open after %v: %v", slow, err)
	}
}
