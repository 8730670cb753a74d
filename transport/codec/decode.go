package codec

import (
	"errors"
	"fmt"
	"sync"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// Approximate sizes of decoded values in memory, in bytes. Encoded, they can be much smaller: a nested message takes
// two bytes, and a number in a list takes one.
const (
	messageSize = 256
	textSize    = 40
	numberSize  = 8

	// MaxParts bounds the memory of all nested messages and list elements of one decoded message, in bytes.
	MaxParts = 4 << 20
	// small is the encoded length up to which a message cannot exceed MaxParts.
	small = MaxParts / (messageSize / 2)
)

var errTooMuch = errors.New("the message has too many parts")

// Message has the methods of generated messages that Decode needs.
type Message interface {
	ProtoReflect() protoreflect.Message
	UnmarshalVT([]byte) error
}

// Decode adds the fields in data to a message. It refuses data that would take much more memory than it has
// bytes: otherwise a sender could use up the memory of a node with little data.
func Decode(data []byte, m Message) error {
	if err := Weigh(data, m); err != nil {
		return err
	}
	return m.UnmarshalVT(data)
}

// Weigh returns an error if an encoded message would take much more memory than it has bytes.
func Weigh(data []byte, message any) error {
	m, ok := message.(protoreflect.ProtoMessage)
	if !ok || len(data) <= small {
		return nil
	}
	left := MaxParts
	return shapeOf(m.ProtoReflect().Descriptor()).weigh(data, &left)
}

// A shape says how much memory each field of a message takes when decoded, by field number. It has only nested messages and lists.
type shape map[protowire.Number]part

type part struct {
	size  int   // bytes that each value takes in memory
	inner shape // fields of the value if it is a message, otherwise nil
}

var shapes sync.Map // caches the shape of each message type, by its full name

func shapeOf(d protoreflect.MessageDescriptor) shape {
	if s, ok := shapes.Load(d.FullName()); ok {
		return s.(shape)
	}
	s := shape{}
	for i := range d.Fields().Len() {
		f := d.Fields().Get(i)
		switch kind := f.Kind(); {
		case f.Message() == d: // a message that contains its own type, as CheckResponse does; recursing would never end
			s[f.Number()] = part{messageSize, s}
		case f.Message() != nil:
			s[f.Number()] = part{messageSize, shapeOf(f.Message())}
		case f.IsList() && (kind == protoreflect.StringKind || kind == protoreflect.BytesKind):
			s[f.Number()] = part{size: textSize}
		case f.IsList():
			s[f.Number()] = part{size: numberSize}
		}
	}
	shapes.Store(d.FullName(), s)
	return s
}

// weigh subtracts the decoded size of a message from left, and fails if left becomes negative. It also rejects
// malformed data, because the generated decoder would accept some of it.
func (s shape) weigh(data []byte, left *int) error {
	for len(data) > 0 {
		number, kind, n := protowire.ConsumeTag(data)
		if n < 0 {
			return fmt.Errorf("read tag: %w", protowire.ParseError(n))
		}
		data = data[n:]
		n = protowire.ConsumeFieldValue(number, kind, data)
		if n < 0 {
			return fmt.Errorf("read field %d: %w", number, protowire.ParseError(n))
		}
		value := data[:n]
		data = data[n:]
		p, ok := s[number]
		if !ok {
			continue
		}
		count := 1
		if kind == protowire.BytesType {
			value, _ = protowire.ConsumeBytes(value)
			if p.size == numberSize {
				count = len(value) // upper bound for a packed list: one byte per number
			}
		}
		*left -= count * p.size
		if *left < 0 {
			return errTooMuch
		}
		if p.inner != nil && kind == protowire.BytesType {
			if err := p.inner.weigh(value, left); err != nil {
				return err
			}
		}
	}
	return nil
}
