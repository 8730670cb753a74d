package grpcapi

import (
	"context"
	"fmt"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protowire"

	tokenringv1 "github.com/tokenring/tokenring/proto/tokenring/v1"
	"github.com/tokenring/tokenring/transport/codec"
	"github.com/tokenring/tokenring/transport/fairqueue"
	"github.com/tokenring/tokenring/transport/identity"
	"github.com/tokenring/tokenring/transport/internal/admission"
	"github.com/tokenring/tokenring/transport/request"
)

// incoming wraps a message that is passed to the gRPC library for decoding. The library would report a decoding error
// as INTERNAL. So the codec stores the error in err, and receive reports it as INVALID_ARGUMENT.
type incoming struct {
	ctx     context.Context // of the call or stream
	gate    *admission.Gate
	message any
	turn    fairqueue.Turn // the message's turn in the fair queue; the caller of receive ends it
	err     error
}

// receive reads a message by recv, a function of the gRPC library. A large message waits for its turn before
// it is decoded. The caller must end the turn.
func (s *Server) receive(ctx context.Context, recv func(any) error, message any) (fairqueue.Turn, error) {
	in := incoming{ctx: ctx, gate: s.gate, message: message}
	if err := recv(&in); err != nil {
		return in.turn, err
	}
	if in.err != nil {
		return in.turn, status.Error(codes.InvalidArgument, in.err.Error())
	}
	return in.turn, nil
}

// messages is the server's gRPC codec. It extends codec.Proto with special cases for the types incoming and batchResponse,
// and for the messages of another service on the same port (guest).
type messages struct {
	codec.Proto
	guest *Guest
}

func (c messages) Marshal(v any) (mem.BufferSlice, error) {
	if r, ok := v.(*batchResponse); ok {
		defer r.memory.release()
	}
	return c.Proto.Marshal(v)
}

func (c messages) Unmarshal(data mem.BufferSlice, v any) error {
	in, ok := v.(*incoming)
	if !ok {
		return c.unmarshalOther(data, v)
	}
	var err error
	if in.turn, err = in.gate.Wait(in.ctx, identity.Peer(peerOf(in.ctx).Addr), data.Len()); err != nil {
		return err
	}
	in.err = c.unmarshal(data, in.message)
	return nil
}

func (c messages) unmarshalOther(data mem.BufferSlice, v any) error {
	buffer := data.MaterializeToBuffer(mem.DefaultBufferPool())
	defer buffer.Free()
	if err := codec.Weigh(buffer.ReadOnlyData(), v); err != nil {
		return fmt.Errorf("decode message: %w", err)
	}
	if known, err := c.guest.Decode(buffer.ReadOnlyData(), v); known {
		return err
	}
	return c.Proto.Unmarshal(data, v)
}

// unmarshal refuses a batch with too many checks before it decodes it: an empty check has two bytes in a
// message, but takes a hundred in memory.
func (c messages) unmarshal(data mem.BufferSlice, v any) error {
	batch, isBatch := v.(*batchRequest)
	if !isBatch {
		return c.Proto.Unmarshal(data, v)
	}
	buffer := data.MaterializeToBuffer(mem.DefaultBufferPool())
	defer buffer.Free()
	count, checks, err := countFields(buffer.ReadOnlyData())
	if count > request.MaxChecks {
		return request.Invalid("too many checks: expected at most %d", request.MaxChecks)
	}
	if err == nil {
		err = batch.decode(buffer.ReadOnlyData(), checks)
	}
	if err != nil {
		return fmt.Errorf("decode message: %w", err)
	}
	return nil
}

// countFields counts the fields of an encoded batch, and the checks among them. An error means that the batch must be
// refused: the generated code may be able to read a field that this function cannot, and further fields behind it that
// were not counted.
func countFields(b []byte) (count, checks int, err error) {
	for ; len(b) > 0; count++ {
		number, _, n := protowire.ConsumeField(b)
		if n < 0 {
			return 0, 0, protowire.ParseError(n)
		}
		if number == checksField {
			checks++
		}
		b = b[n:]
	}
	return count, checks, nil
}

// service returns a description of the service in which messages are read by receive.
func (s *Server) service() *grpc.ServiceDesc {
	desc := tokenringv1.RateLimitService_ServiceDesc
	desc.Methods = []grpc.MethodDesc{method("Check", s, s.check), method("CheckBatch", s, s.checkBatch),
		method("Release", s, s.release), method("Renew", s, s.renew)}
	return &desc
}

// method describes a method whose message is read by receive. answer is told how long the message has waited
// for its turn.
func method[Q, A any](name string, s *Server, answer func(context.Context, time.Duration, *Q) (*A, error)) grpc.MethodDesc {
	fullMethod := "/" + tokenringv1.RateLimitService_ServiceDesc.ServiceName + "/" + name
	return grpc.MethodDesc{MethodName: name, Handler: func(
		_ any, ctx context.Context, recv func(any) error, _ grpc.UnaryServerInterceptor,
	) (_ any, err error) {
		ctx, span := s.tracer.StartRPC(ctx, fullMethod, s.gate.TrustsCall)
		defer func() { span.EndRPC(err) }()
		defer s.gate.Recover(func(e *request.Error) { err = admission.Status(e) })
		m := new(Q)
		turn, err := s.receive(ctx, recv, m)
		defer turn.End()
		var a *A
		if err == nil {
			a, err = answer(ctx, turn.Waited, m)
		}
		if ctx.Err() != nil { // cancellation or the deadline is the real cause of any other error
			err = status.FromContextError(ctx.Err()).Err()
		}
		return a, err
	}}
}
