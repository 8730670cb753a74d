package grpcapi

import (
	"context"
	"io"
	"slices"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"

	"github.com/tokenring/tokenring/node"
	tokenringv1 "github.com/tokenring/tokenring/proto/tokenring/v1"
	"github.com/tokenring/tokenring/test/support/alloc"
	"github.com/tokenring/tokenring/transport/identity"
)

// forgetful is a limiter that allocates nothing.
type forgetful struct{}

func (forgetful) Check(_ context.Context, _ time.Duration, checks []node.Check, answers []node.Answer) {
	for i := range checks {
		answers[i] = byName(checks[i])
	}
}

// A pipe takes the place of the gRPC library, whose allocations are not counted.
type pipe struct {
	checkStream
	in, out chan mem.BufferSlice
}

func (pipe) Context() context.Context                       { return context.Background() }
func (pipe) SetHeader(metadata.MD) error                    { return nil }
func (p pipe) Send(m *tokenringv1.CheckBatchResponse) error { return p.SendMsg(m) }

func (p pipe) SendMsg(m any) error {
	data, err := messages{}.Marshal(m)
	p.out <- data
	return err
}

func (p pipe) RecvMsg(m any) error {
	data, open := <-p.in
	if !open {
		return io.EOF
	}
	return messages{}.Unmarshal(data, m)
}

// calls returns a function that responds to each message of a pipe with a call of a method, until one fails.
func calls(method grpc.MethodDesc) func(checkStream) error {
	return func(p checkStream) error {
		for recv := p.RecvMsg; ; {
			res, err := method.Handler(nil, p.Context(), recv, nil)
			if err == nil {
				err = p.SendMsg(res)
			}
			if err != nil {
				return err
			}
		}
	}
}

// A check allocates only its key. That is a copy, since a limiter may keep it and the buffer of the message is reused.
// The rest is paid once per message: the values and buffers that are passed to the library, the name of the limit, and
// in a stream a closure and a timer. Check has generated messages, which are not reused.
func TestAllocations(t *testing.T) {
	alloc.SkipUnderRace(t)
	s := New(Config{Limiter: forgetful{}, Identity: identity.New(identity.Config{TrustClientID: true})})
	check := &tokenringv1.CheckRequest{Limit: "api", Key: new("user:123"), Cost: new(int64(1)), Id: 7}
	hundred := batch(slices.Repeat([]*tokenringv1.CheckRequest{check}, 100)...)
	for name, c := range map[string]struct {
		serve              func(checkStream) error
		message            proto.Message
		checks, perMessage float64
	}{
		"Check":       {calls(s.service().Methods[0]), check, 1, 12},
		"CheckBatch":  {calls(s.service().Methods[1]), hundred, 100, 8},
		"CheckStream": {s.CheckStream, hundred, 100, 12},
	} {
		t.Run(name, func(t *testing.T) {
			data, err := messages{}.Marshal(c.message)
			if err != nil {
				t.Fatal(err)
			}
			p := pipe{in: make(chan mem.BufferSlice), out: make(chan mem.BufferSlice)}
			defer close(p.in)
			ended := make(chan error, 1)
			go func() { ended <- c.serve(p) }()
			allocs := testing.AllocsPerRun(200, func() {
				p.in <- data
				select {
				case res := <-p.out:
					res.Free()
				case err := <-ended:
					t.Fatal(err)
				}
			})
			if most := c.checks + c.perMessage; allocs > most {
				t.Errorf("%v allocations for %v checks, want at most %v", allocs, c.checks, most)
			}
		})
	}
}
