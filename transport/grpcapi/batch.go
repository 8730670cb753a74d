package grpcapi

import (
	"fmt"
	"math/bits"
	"sync"

	"google.golang.org/protobuf/encoding/protowire"

	tokenringv1 "github.com/tokenring/tokenring/proto/tokenring/v1"
	"github.com/tokenring/tokenring/transport/codec"
)

// The generated messages of one check take over 600 bytes. Allocating and collecting them would take a tenth of the CPU
// time of a batch, so CheckBatch and CheckStream reuse them.

// batchMemory has the reusable messages of one batch. Elements between a slice's length and its capacity are zeroed.
type batchMemory struct {
	requests  []checkRequest
	responses []tokenringv1.CheckResponse
	pool      *sync.Pool
}

// batchMemories has one pool per size class: index n is for up to 2^n checks. With a single pool, a stream that does
// not read its responses could pin a large buffer with each small batch.
var batchMemories [bits.UintSize]sync.Pool

// newBatchMemory returns empty request and response messages for the given number of checks, from a pool if possible.
func newBatchMemory(checks int) *batchMemory {
	n := bits.Len(uint(max(checks, 1) - 1))
	m, ok := batchMemories[n].Get().(*batchMemory)
	if !ok {
		m = &batchMemory{make([]checkRequest, 1<<n), make([]tokenringv1.CheckResponse, 1<<n), &batchMemories[n]}
	}
	m.requests, m.responses = m.requests[:checks], m.responses[:checks]
	return m
}

// dropRequests clears the requests early, since they can refer to much more memory than the responses.
func (m *batchMemory) dropRequests() {
	clear(m.requests)
	m.requests = m.requests[:0]
}

// release returns m to its pool. A batch that fails before its response is encoded need not call it.
func (m *batchMemory) release() {
	m.dropRequests()
	clear(m.responses)
	m.pool.Put(m)
}

// A batchRequest is a CheckBatchRequest that is decoded into reused memory.
type batchRequest struct {
	tokenringv1.CheckBatchRequest
	memory *batchMemory
}

// checksField is the number of CheckBatchRequest.checks.
const checksField = 1

// decode reads a batch in which countFields has found count checks. It skips unknown fields.
func (r *batchRequest) decode(data []byte, count int) error {
	if err := codec.Weigh(data, r); err != nil {
		return err
	}
	r.memory = newBatchMemory(count)
	r.Checks = make([]*tokenringv1.CheckRequest, 0, count)
	previousLimit := ""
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
		if err := check.decode(encoded, previousLimit); err != nil {
			return err
		}
		previousLimit = check.Limit
		r.Checks = append(r.Checks, &check.CheckRequest)
	}
	return nil
}

// A checkRequest is a CheckRequest plus storage for its pointer fields Key and Cost, which saves their allocations.
type checkRequest struct {
	tokenringv1.CheckRequest
	key  string
	cost int64
}

// The tags of the first fields of a CheckRequest.
const (
	limitTag = 1<<3 | byte(protowire.BytesType)
	keyTag   = 2<<3 | byte(protowire.BytesType)
	costTag  = 3<<3 | byte(protowire.VarintType)
)

// decode reads a leading limit, key and cost with one allocation, where UnmarshalVT needs four. UnmarshalVT reads the
// rest, including these fields if they come later.
func (c *checkRequest) decode(data []byte, previousLimit string) error {
	limit, data, _ := cut(data, limitTag, protowire.ConsumeBytes)
	c.Limit = previousLimit
	if string(limit) != previousLimit {
		c.Limit = string(limit)
	}
	key, data, found := cut(data, keyTag, protowire.ConsumeBytes)
	if found {
		c.key = string(key)
		c.Key = &c.key
	}
	cost, data, found := cut(data, costTag, protowire.ConsumeVarint)
	if found {
		c.cost = int64(cost)
		c.Cost = &c.cost
	}
	return c.UnmarshalVT(data)
}

// cut removes the first field of a message if it has the given tag and consume can read its value.
func cut[T any](data []byte, tag byte, consume func([]byte) (T, int)) (value T, rest []byte, found bool) {
	if len(data) > 0 && data[0] == tag {
		if read, size := consume(data[1:]); size >= 0 {
			return read, data[1+size:], true
		}
	}
	return value, data, false
}

// A batchResponse is the response to a batchRequest. The codec releases their memory once it has encoded the response.
type batchResponse struct {
	tokenringv1.CheckBatchResponse
	memory *batchMemory
}
