package grpcapi

import (
	"context"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	tokenringv1 "github.com/tokenring/tokenring/proto/tokenring/v1"
	"github.com/tokenring/tokenring/test/support/wait"
	"github.com/tokenring/tokenring/transport/connlimit"
)

// When as many streams are open as the server allows, another one is refused, while single calls are still
// answered. A stream that ends makes room for the next.
func TestTooManyStreams(t *testing.T) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s := New(Config{Limiter: newLimiter(), Streams: connlimit.New(connlimit.Config{Most: 1})})
	s.Start(ln)
	conn := dial(t, ln.Addr().String())
	ask := func(stream interface {
		Send(*tokenringv1.CheckBatchRequest) error
		Recv() (*tokenringv1.CheckBatchResponse, error)
	}) codes.Code {
		_ = stream.Send(batch(&tokenringv1.CheckRequest{Id: 1})) // an end is seen by receiving
		_, err := stream.Recv()
		return status.Code(err)
	}
	first := openStream(t, within(t), conn)
	if code := ask(first); code != codes.OK {
		t.Fatalf("the first stream: %v", code)
	}
	if code := ask(openStream(t, within(t), conn)); code != codes.ResourceExhausted {
		t.Errorf("a second stream: %v, want ResourceExhausted", code)
	}
	if _, err := tokenringv1.NewRateLimitServiceClient(conn).Check(within(t), &tokenringv1.CheckRequest{}); err != nil {
		t.Errorf("a call beside it: %v", err)
	}
	if err := first.CloseSend(); err != nil {
		t.Error(err)
	}
	wait.For(t, 30*time.Second, "room for another stream", func() bool { return ask(openStream(t, within(t), conn)) == codes.OK })
	conn.Close()
	if err := s.Close(within(t)); err != nil {
		t.Error(err)
	}
}

// Calls whose message never arrives are bounded for each connection, and end after CallTimeout.
func TestCallsWithoutAMessage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		conn := startInMemory(t, Config{Limiter: newLimiter(), CallTimeout: 2 * time.Second})
		call := func(ctx context.Context) error {
			stream, err := conn.NewStream(ctx, &grpc.StreamDesc{ClientStreams: true}, tokenringv1.RateLimitService_Check_FullMethodName)
			if err != nil {
				return err
			}
			t.Cleanup(func() { _ = stream.RecvMsg(new(tokenringv1.CheckResponse)) }) // lets go of it
			return nil
		}
		if _, err := tokenringv1.NewRateLimitServiceClient(conn).Check(within(t), &tokenringv1.CheckRequest{}); err != nil {
			t.Fatal(err) // after this one the client knows how many it may have
		}
		begin := time.Now()
		for i := range maxStreams {
			if err := call(within(t)); err != nil {
				t.Fatalf("call %d: %v", i, err)
			}
		}
		if err := call(within(t)); err != nil {
			t.Errorf("one more: %v", err)
		}
		if waited := time.Since(begin); waited != 2*time.Second {
			t.Errorf("one more was open after %v, want it to wait for the end of another one", waited)
		}
	})
}
