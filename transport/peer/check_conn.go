package peer

import (
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tokenring/tokenring/node/refusals"
	"github.com/tokenring/tokenring/transport/codec"
	"github.com/tokenring/tokenring/transport/frame"
)

// A checkConn is either side of a connection for checks, framed or over gRPC. It counts and logs invalid messages.
type checkConn interface {
	Send(frame.Outgoing) error
	receive(codec.Message) error
	countMalformed(error) error // records the error from decoding a received message, if any, and returns it
}

// A grpcStream is a checkConn over gRPC.
type grpcStream struct {
	stream interface {
		SendMsg(any) error
		RecvMsg(any) error
	}
	remote
}

func (c grpcStream) Send(m frame.Outgoing) error { return c.stream.SendMsg(m) }

func (c grpcStream) receive(m codec.Message) error {
	err := c.stream.RecvMsg(m)
	switch status.Code(err) {
	case codes.ResourceExhausted:
		c.refused.Add(c.from, refusals.Oversized, err)
	case codes.Internal:
		c.refused.Add(c.from, refusals.Malformed, err)
	}
	return err
}
