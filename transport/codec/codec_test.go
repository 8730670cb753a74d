package codec

import (
	"slices"
	"strings"
	"testing"

	"google.golang.org/grpc/encoding"
	library "google.golang.org/grpc/encoding/proto"
	healthv1 "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/protobuf/proto"

	tokenringv1 "github.com/tokenring/tokenring/proto/tokenring/v1"
)

// Clients and nodes may use the library's codec or this one. Each reads the messages of the other, small and
// large, with generated methods and without.
func TestBothCodecsAgree(t *testing.T) {
	long := strings.Repeat("k", 2000)
	ours, theirs := New(), encoding.GetCodecV2(library.Name)
	for _, want := range []proto.Message{
		&tokenringv1.CheckBatchRequest{},
		&tokenringv1.CheckBatchRequest{Checks: []*tokenringv1.CheckRequest{{}, {Limit: "api", Key: new(""), Cost: new(int64(-1)), Rate: "1/s", Burst: new(int64(0)), Id: 1<<64 - 1}, {Key: &long}}},
		&tokenringv1.CheckResponse{Allowed: true, Limit: "é", Key: long, Burst: -1, RetryAfterMs: 1 << 62, Error: &tokenringv1.Error{Code: "x"}},
		&healthv1.HealthCheckRequest{Service: "x"},
	} {
		for _, way := range []struct{ from, to encoding.CodecV2 }{{ours, theirs}, {theirs, ours}, {ours, ours}} {
			data, err := way.from.Marshal(want)
			if err != nil {
				t.Fatal(err)
			}
			got := proto.Clone(want) // with fields from before, which must not stay
			if err := way.to.Unmarshal(data, got); err != nil || !proto.Equal(got, want) {
				t.Errorf("%v arrived as %v (%v)", want, got, err)
			}
			data.Free()
		}
	}
}

func TestWeighsMessagesThatContainTheirOwnType(t *testing.T) {
	for results, fits := range map[int]bool{MaxParts/messageSize - 1: true, MaxParts / messageSize: false} {
		m := &tokenringv1.CheckResponse{Results: slices.Repeat([]*tokenringv1.CheckResponse{{Limit: "api"}}, results)}
		data, err := proto.Marshal(&tokenringv1.CheckBatchResponse{Results: []*tokenringv1.CheckResponse{m}})
		if err != nil {
			t.Fatal(err)
		}
		if err := Decode(data, new(tokenringv1.CheckBatchResponse)); (err == nil) != fits {
			t.Errorf("%d results: error %v, expected them to fit: %t", results, err, fits)
		}
	}
}

// BenchmarkMarshal encodes a small message, which allocates its buffer and the value that carries it.
func BenchmarkMarshal(b *testing.B) {
	c, m := New(), &tokenringv1.CheckResponse{Allowed: true, Limit: "api", Key: "203.0.113.9", Burst: 20, Remaining: 19, Node: "node-1"}
	b.ReportAllocs()
	for b.Loop() {
		data, err := c.Marshal(m)
		if err != nil {
			b.Fatal(err)
		}
		data.Free()
	}
}
