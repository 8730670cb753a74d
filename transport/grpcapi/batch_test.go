package grpcapi

import (
	"fmt"
	"testing"

	"google.golang.org/protobuf/proto"

	tokenringv1 "github.com/tokenring/tokenring/proto/tokenring/v1"
)

// A field that one caller has set, or was sent, must not reach the next caller through the reused messages.
func TestBatchesLeaveNothingBehind(t *testing.T) {
	_, conn := start(t, newLimiter())
	client := tokenringv1.NewRateLimitServiceClient(conn)
	send := func(checks ...*tokenringv1.CheckRequest) *tokenringv1.CheckBatchResponse {
		t.Helper()
		res, err := client.CheckBatch(within(t), &tokenringv1.CheckBatchRequest{Checks: checks})
		if err != nil {
			t.Fatal(err)
		}
		return res
	}
	plain := &tokenringv1.CheckRequest{}
	want := send(plain, plain)
	for range 20 {
		send(&tokenringv1.CheckRequest{Id: 7, Limits: []string{"a", "b"}, Key: new("secret")}, &tokenringv1.CheckRequest{Key: new("")})
		if got := send(plain, plain); !proto.Equal(got, want) {
			t.Fatalf("%v, want %v", got, want)
		}
	}
	if got := send(); len(got.GetResults()) != 0 {
		t.Errorf("an empty batch gets %v", got)
	}
}

// The messages of a stream are decided while the responses to earlier ones wait for the writer.
func TestStreamedResponsesKeepTheirMemory(t *testing.T) {
	const count = 500
	_, conn := start(t, newLimiter())
	stream := openStream(t, within(t), conn)
	for id := range uint64(count) {
		if err := stream.Send(batch(&tokenringv1.CheckRequest{Id: id, Key: new(fmt.Sprint(id))})); err != nil {
			t.Fatal(err)
		}
	}
	for seen := map[uint64]bool{}; len(seen) < count; {
		res, err := stream.Recv()
		if err != nil {
			t.Fatal(err)
		}
		for _, r := range res.GetResults() {
			if seen[r.GetId()] || r.GetKey() != fmt.Sprint(r.GetId()) {
				t.Fatalf("%v is repeated, or has the key of another check", r)
			}
			seen[r.GetId()] = true
		}
	}
}
