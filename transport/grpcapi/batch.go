package grpcapi

import (
	"fmt"
	"slices"
	"sync"

	"google.golang.org/protobuf/encoding/protowire"

	tokenringv1 "github.com/tokenring/tokenring/proto/tokenring/v1"
)

// The generated messages of one check take over 600 bytes. Allocating and collecting them was a tenth of the CPU time of
// a batch, so calls of CheckBatch reuse them.

// batchMemory has the messages of one call. Those beyond the length of a slice are zero.
type batchMemory struct {
	requests  []tokenringv1.CheckRequest
	responses []tokenringv1.CheckResponse
}

var batchMemories = sync.Pool{New: func() any { return new(batchMemory) }}

// release gives the memory back to the pool. A call that fails before its response is encoded may leave that out.
func (m *batchMemory) release() {
	clear(m.requests)
	clear(m.responses)
	m.requests, m.responses = m.requests[:0], m.responses[:0]
	batchMemories.Put(m)
}

// A batchRequest is a CheckBatchRequest that is decoded into reused memory.
type batchRequest struct {
	tokenringv1.CheckBatchRequest
	memory *batchMemory
}

// checksField is the number of CheckBatchRequest.checks.
const checksField = 1

// UnmarshalVT replaces the generated method. It skips unknown fields.
func (r *batchRequest) UnmarshalVT(data []byte) error {
	count, err := countFields(data)
	if err != nil {
		return err
	}
	r.memory = batchMemories.Get().(*batchMemory)
	r.memory.requests = slices.Grow(r.memory.requests, count)[:count]
	r.Checks = make([]*tokenringv1.CheckRequest, 0, count)
	for len(data) > 0 {
		number, kind, tagSize := protowire.ConsumeTag(data) // countFields has validated each field
		value := data[tagSize:]
		data = value[protowire.ConsumeFieldValue(number, kind, value):]
		if number != checksField {
			continue
		}
		if kind != protowire.BytesType {
			return fmt.Errorf("checks: has the wire type %d: expected a message", kind)
		}
		encoded, _ := protowire.ConsumeBytes(value)
		check := &r.memory.requests[len(r.Checks)]
		if err := check.UnmarshalVT(encoded); err != nil {
			return err
		}
		r.Checks = append(r.Checks, check)
	}
	return nil
}

// newResponses returns an empty response for each check, in the memory of the request.
func (r *batchRequest) newResponses() []tokenringv1.CheckResponse {
	r.memory.responses = slices.Grow(r.memory.responses, len(r.Checks))[:len(r.Checks)]
	return r.memory.responses
}

// A batchResponse is the response to a batchRequest. The codec releases their memory once it has encoded the response.
type batchResponse struct {
	tokenringv1.CheckBatchResponse
	memory *batchMemory
}
