package kinds

import (
	"context"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	tokenringv1 "github.com/tokenring/tokenring/proto/tokenring/v1"
	"github.com/tokenring/tokenring/transport/client"
)

// A lossyNode applies its second take, and ends the stream instead of responding.
type lossyNode struct {
	tokenringv1.UnimplementedRateLimitServiceServer
	kind    tokenringv1.Kind
	lockout bool
	takes   atomic.Int64
}

func (n *lossyNode) CheckStream(s grpc.BidiStreamingServer[tokenringv1.CheckBatchRequest, tokenringv1.CheckBatchResponse]) error {
	for {
		req, err := s.Recv()
		if err != nil {
			return err
		}
		var resp tokenringv1.CheckBatchResponse
		for _, c := range req.Checks {
			if (c.Cost == nil || *c.Cost > 0) && n.takes.Add(1) == 2 {
				return status.Error(codes.Unavailable, "lost")
			}
			resp.Results = append(resp.Results, &tokenringv1.CheckResponse{
				Id: c.Id, Limit: c.Limit, Allowed: true, Burst: 10, Remaining: 5, Kind: n.kind, HasLockout: n.lockout,
			})
		}
		if err := s.Send(&resp); err != nil {
			return err
		}
	}
}

// The client cannot import the table, so this test keeps the two in step.
func TestClientRepeatsWhatTheTableAllows(t *testing.T) {
	for _, row := range Table {
		kind, ok := tokenringv1.Kind_value[strings.ToUpper(row.Name)]
		if !ok {
			t.Fatalf("the gRPC API has no kind %q", row.Name)
		}
		for _, lockout := range []bool{false, true} {
			n := &lossyNode{kind: tokenringv1.Kind(kind), lockout: lockout}
			c := connect(t, n)
			for range 2 { // the first response shows the client the kind
				if _, err := c.Check(t.Context(), client.Check{Limit: "api", Key: "k"}); err != nil {
					t.Fatal(err)
				}
			}
			if repeated := n.takes.Load() == 3; repeated != row.MayRepeat(lockout) {
				t.Errorf("%s, lockout %t: the client has repeated the check: %t", row.Name, lockout, repeated)
			}
		}
	}
}

func connect(t *testing.T, n *lossyNode) *client.Client {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	server := grpc.NewServer()
	tokenringv1.RegisterRateLimitServiceServer(server, n)
	go func() { _ = server.Serve(l) }() // until Stop
	t.Cleanup(server.Stop)
	c, err := client.New(client.Config{Addrs: []string{l.Addr().String()}, Timeout: time.Minute})
	if err != nil {
		t.Fatal(err)
	}
	c.Start()
	t.Cleanup(func() { _ = c.Close(context.Background()) })
	return c
}
