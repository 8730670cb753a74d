package grpcapi

import (
	"bytes"
	"math"
	"testing"

	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/proto"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node"
	tokenringv1 "github.com/tokenring/tokenring/proto/tokenring/v1"
	"github.com/tokenring/tokenring/test/support/alloc"
	"github.com/tokenring/tokenring/transport/codec"
	"github.com/tokenring/tokenring/transport/identity"
	"github.com/tokenring/tokenring/transport/internal/admission"
	"github.com/tokenring/tokenring/transport/request"
)

// readBytes is how many bytes may be allocated to read a message of n bytes.
func readBytes(n int) int { return 8*n + 5*codec.MaxParts }

// A batch that is accepted has no more checks than are allowed. Each of them is either within the bounds of
// the limiter or gets an error. The protobuf library reads the same message.
func FuzzBatch(f *testing.F) {
	for _, m := range []*tokenringv1.CheckBatchRequest{
		{},
		{Checks: []*tokenringv1.CheckRequest{{Limit: "api", Key: new("user:123"), Cost: new(int64(-1)), Id: math.MaxUint64}, {Rate: "10/s", Burst: new(int64(20))}}},
		{Checks: []*tokenringv1.CheckRequest{{Limits: []string{"api", "login"}, Keys: []string{"a", "b"}}, {Limits: []string{"api"}, Key: new("k")}}},
		{Checks: []*tokenringv1.CheckRequest{{Limits: []string{"api", "llm"}, Costs: []int64{1, 500}, Plan: "pro", AnchorDay: new(int64(17))}}},
	} {
		data, err := proto.Marshal(m)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(data, uint16(1))
		f.Add(data, uint16(5000))
	}
	// The generated code reads this tag as another one. Too many checks follow it.
	f.Add(append([]byte("\xa8\x80\x80\x80\x80\x01\x00"), bytes.Repeat([]byte("\x0a\x00"), request.MaxChecks+1)...), uint16(1))
	// This field is unknown, and its tag is longer than necessary. Only the protobuf library shortens it.
	f.Add([]byte("\xd8\x00\xd8\x00"), uint16(1))
	// The key comes twice, and before the limit.
	f.Add([]byte("\x0a\x09\x12\x01a\x0a\x01b\x12\x01c"), uint16(2))
	c := messages{codec.New(), nil}
	f.Fuzz(func(t *testing.T, data []byte, times uint16) {
		// Repeated messages are one longer message.
		data = bytes.Repeat(data, max(1, min(int(times), maxMessage/max(1, len(data)))))
		var in incoming
		batch := new(batchRequest)
		alloc.Within(t, readBytes(len(data)), "a batch", func() {
			in = incoming{ctx: t.Context(), gate: admission.New(admission.Config{}), message: batch}
			if err := c.Unmarshal(mem.BufferSlice{mem.SliceBuffer(data)}, &in); err != nil {
				t.Error(err)
			}
		})
		if in.err != nil {
			if tooShortForBounds := len(data) <= 2*request.MaxChecks; tooShortForBounds && isWellFormed(data) {
				t.Errorf("%q is refused: %v", data, in.err)
			}
			return
		}
		if len(batch.GetChecks()) > request.MaxChecks {
			t.Errorf("%d checks are accepted", len(batch.GetChecks()))
		}
		// Each input gets the memory of an earlier one, so this also finds what is left over in it.
		defer batch.memory.release()
		wantAsLibrary(t, data, &batch.CheckBatchRequest)
		for _, m := range batch.GetChecks() {
			var r request.Request
			if readRequest(&r, m) != nil {
				continue
			}
			checks, err := r.Append(nil, identity.Client{Trusted: true})
			if err != nil && (len(checks) > 0 || request.AsError(err).Message == "") {
				t.Errorf("%v asks for %v and gets %v", m, checks, err)
			}
			for i := range checks {
				wantInBounds(t, &checks[i])
			}
		}
	})
}

// isWellFormed reports whether both the generated code and the protobuf library accept a batch.
func isWellFormed(data []byte) bool {
	var m tokenringv1.CheckBatchRequest
	return m.UnmarshalVT(data) == nil && proto.Unmarshal(data, &m) == nil
}

// wantAsLibrary compares the known fields of a message with the ones that the protobuf library reads from the
// same data, if it accepts the data.
func wantAsLibrary(t *testing.T, data []byte, got *tokenringv1.CheckBatchRequest) {
	t.Helper()
	want := new(tokenringv1.CheckBatchRequest)
	known := proto.UnmarshalOptions{DiscardUnknown: true}
	if known.Unmarshal(data, want) != nil {
		return
	}
	again, err := proto.Marshal(got)
	if err != nil {
		t.Errorf("%q is read as what cannot be written: %v", data, err)
		return
	}
	got = new(tokenringv1.CheckBatchRequest)
	if err := known.Unmarshal(again, got); err != nil || !proto.Equal(got, want) {
		t.Errorf("%q is read as %v, by the library as %v (%v)", data, got, want, err)
	}
}

func wantInBounds(t *testing.T, c *node.Check) {
	t.Helper()
	if len(c.Key) > bucket.MaxKeyBytes || c.Cost > bucket.MaxCost || c.Cost < -bucket.MaxCost ||
		len(c.Plan) > 64 || c.AnchorDay < 0 || c.AnchorDay > 31 {
		t.Errorf("check %+v", c)
	}
}
