package envoy

import (
	"fmt"
	"slices"

	ratelimitv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/common/ratelimit/v3"
	rlsv3 "github.com/envoyproxy/go-control-plane/envoy/service/ratelimit/v3"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
)

// Decode decodes data into v if v is a rate limit request, and reports whether it is. Unlike the protobuf library, it accepts invalid
// UTF-8. Envoy copies such strings from headers and fails open on an error, so rejecting them would let any client bypass its limit.
func Decode(data []byte, v any) (isRequest bool, err error) {
	if in, ok := v.(*incoming); ok {
		if err := in.wait(len(data)); err != nil {
			return true, err
		}
		v = &in.RateLimitRequest
	}
	r, ok := v.(*rlsv3.RateLimitRequest)
	if !ok {
		return false, nil
	}
	return true, decodeRequest(fields{data: data, text: string(data)}, r)
}

func decodeRequest(f fields, r *rlsv3.RateLimitRequest) error {
	const domain, descriptors, hits = 1, 2, 3
	unused := make([]decoded, f.count(descriptors))
	r.Descriptors = slices.Grow(r.Descriptors, len(unused))
	for f.next() {
		switch {
		case f.is(domain, protowire.BytesType):
			r.Domain = f.string()
		case f.is(descriptors, protowire.BytesType):
			d := &unused[0]
			unused = unused[1:]
			r.Descriptors = append(r.Descriptors, &d.RateLimitDescriptor)
			if err := d.decode(f.message()); err != nil {
				return err
			}
		case f.is(hits, protowire.VarintType):
			r.HitsAddend = uint32(f.varint())
		}
	}
	return f.err
}

// A decoded holds a descriptor and its first entry in one allocation. Most descriptors have only one entry.
type decoded struct {
	ratelimitv3.RateLimitDescriptor
	first ratelimitv3.RateLimitDescriptor_Entry
	list  [1]*ratelimitv3.RateLimitDescriptor_Entry
}

func (d *decoded) addEntry() *ratelimitv3.RateLimitDescriptor_Entry {
	e := &d.first
	if d.Entries == nil {
		d.Entries = d.list[:0]
	} else {
		e = new(ratelimitv3.RateLimitDescriptor_Entry)
	}
	d.Entries = append(d.Entries, e)
	return e
}

func (d *decoded) decode(f fields) error {
	const entries = 1
	var rest []byte // the other fields have no strings, so the protobuf library can decode them
	for f.next() {
		if !f.is(entries, protowire.BytesType) {
			rest = append(rest, f.data[f.begin:f.end]...)
		} else if err := decodeEntry(f.message(), d.addEntry()); err != nil {
			return err
		}
	}
	if f.err != nil || len(rest) == 0 {
		return f.err
	}
	if err := (proto.UnmarshalOptions{Merge: true, DiscardUnknown: true}).Unmarshal(rest, &d.RateLimitDescriptor); err != nil {
		return fmt.Errorf("decode descriptor: %w", err)
	}
	return nil
}

func decodeEntry(f fields, e *ratelimitv3.RateLimitDescriptor_Entry) error {
	const key, value = 1, 2
	for f.next() {
		switch {
		case f.is(key, protowire.BytesType):
			e.Key = f.string()
		case f.is(value, protowire.BytesType):
			e.Value = f.string()
		}
	}
	return f.err
}

// fields reads the fields of an encoded message, one after another.
type fields struct {
	data []byte
	text string // a copy of data, which all decoded strings share
	err  error  // why next has stopped before the end

	// The current field.
	number            protowire.Number
	kind              protowire.Type
	begin, value, end int // offsets in data
}

// next moves to the next field, and reports whether there is a valid one.
func (f *fields) next() bool {
	if f.end == len(f.data) {
		return false
	}
	var size int
	f.begin = f.end
	f.number, f.kind, size = protowire.ConsumeTag(f.data[f.begin:])
	if !f.advance(size) {
		return false
	}
	f.value = f.end
	if f.kind != protowire.BytesType {
		return f.advance(protowire.ConsumeFieldValue(f.number, f.kind, f.data[f.end:]))
	}
	content, size := protowire.ConsumeBytes(f.data[f.end:])
	f.value += size - len(content)
	return f.advance(size)
}

// advance extends the current field by a size that protowire has returned, unless that stands for an error.
func (f *fields) advance(size int) bool {
	if size < 0 {
		f.err = fmt.Errorf("decode request: %w", protowire.ParseError(size))
		return false
	}
	f.end += size
	return true
}

// count returns how many messages with this field number follow.
func (f *fields) count(number protowire.Number) (n int) {
	ahead := *f
	for ahead.next() {
		if ahead.is(number, protowire.BytesType) {
			n++
		}
	}
	return n
}

func (f *fields) is(number protowire.Number, kind protowire.Type) bool {
	return f.number == number && f.kind == kind
}

func (f *fields) string() string  { return f.text[f.value:f.end] }
func (f *fields) message() fields { return fields{data: f.data[f.value:f.end], text: f.string()} }

func (f *fields) varint() uint64 {
	n, _ := protowire.ConsumeVarint(f.data[f.value:]) // next has validated it
	return n
}
