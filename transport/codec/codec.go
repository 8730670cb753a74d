// Package codec encodes and decodes the messages of gRPC, for clients and between nodes. It uses the methods
// that protoc-gen-go-vtproto has generated for them, which take a third of the time that reflection takes. It
// also bounds the memory that a decoded message takes, for frames between nodes as well.
//
// Stability: this package is a building block of Tokenring. Its exported names keep working, but most programs should start with
// [github.com/tokenring/tokenring/transport/client] to call a cluster, or [github.com/tokenring/tokenring/transport/embedded] to run a node.
package codec

import (
	"fmt"

	"google.golang.org/grpc/encoding"
	"google.golang.org/grpc/encoding/proto"
	"google.golang.org/grpc/mem"
)

// Proto is the codec for protocol buffers. Messages without generated methods are left to the codec of the
// gRPC library.
type Proto struct{ library encoding.CodecV2 }

// New returns the codec.
func New() Proto { return Proto{encoding.GetCodecV2(proto.Name)} }

// generated has the methods that protoc-gen-go-vtproto generates for a message.
type generated interface {
	Reset()
	SizeVT() int
	MarshalToSizedBufferVT([]byte) (int, error)
	Message
}

// A pooled message can be cleared without losing the memory of its lists.
type pooled interface{ ResetVT() }

// Name returns the name of the library's codec, because both have the same format.
func (Proto) Name() string { return proto.Name }

// Marshal encodes a message.
func (c Proto) Marshal(v any) (mem.BufferSlice, error) {
	m, ok := v.(generated)
	if !ok {
		return c.library.Marshal(v)
	}
	size, pool := m.SizeVT(), mem.DefaultBufferPool()
	if mem.IsBelowBufferPoolingThreshold(size) {
		pool = mem.NopBufferPool{}
	}
	buffer := pool.Get(size)
	if _, err := m.MarshalToSizedBufferVT((*buffer)[:size]); err != nil {
		pool.Put(buffer)
		return nil, fmt.Errorf("encode message: %w", err)
	}
	return mem.BufferSlice{mem.NewBuffer(buffer, pool)}, nil
}

// Unmarshal decodes a message. It accepts strings that are not valid UTF-8: the reader of the message has to
// refuse them.
func (c Proto) Unmarshal(data mem.BufferSlice, v any) error {
	m, ok := v.(generated)
	if !ok {
		return c.library.Unmarshal(data, v)
	}
	buffer := data.MaterializeToBuffer(mem.DefaultBufferPool())
	defer buffer.Free()
	if p, ok := m.(pooled); ok {
		p.ResetVT()
	} else {
		m.Reset()
	}
	if err := Decode(buffer.ReadOnlyData(), m); err != nil {
		return fmt.Errorf("decode message: %w", err)
	}
	return nil
}
