package grpcapi

import (
	"slices"

	tokenringv1 "github.com/tokenring/tokenring/proto/tokenring/v1"
	"github.com/tokenring/tokenring/transport/request"
)

// Per-limit results make a response up to 17 times larger, even for clients that ignore them. If a message exceeds the
// client's size limit, the client loses the responses to checks that were already charged. So this file bounds the size
// of messages that have such results.
const (
	maxReceived = 4 << 20 // bytes; the default limit of gRPC clients

	// One message of a stream carries at most this many bytes of responses with per-limit results, and this many such
	// results. Responses without results are not counted, so the bounds leave room for them.
	maxStreamedBytes   = 1 << 20
	maxStreamedResults = 8 * request.MaxChecks // the Go client refuses a message above codec.MaxParts
)

func hasResults(m *tokenringv1.CheckResponse) bool { return len(m.Results) > 0 }

// firstMessage returns how many responses go into the next message of a stream: at least one.
func firstMessage(responses []*tokenringv1.CheckResponse) int {
	bytes, results := 0, 0
	for i, m := range responses {
		if !hasResults(m) {
			continue
		}
		bytes, results = bytes+m.SizeVT(), results+len(m.Results)
		if i > 0 && (bytes > maxStreamedBytes || results > maxStreamedResults) {
			return i
		}
	}
	return len(responses)
}

// shrink makes the response to a batch, which cannot be split, fit into maxReceived. Starting at the last check, it
// clears the long texts in results, and if that is not enough, drops results.
func shrink(batch *tokenringv1.CheckBatchResponse) {
	if !slices.ContainsFunc(batch.Results, hasResults) {
		return
	}
	excess := batch.SizeVT() - maxReceived
	for _, cut := range []func(*tokenringv1.CheckResponse){clearTexts, dropResults} {
		for _, m := range slices.Backward(batch.Results) {
			if excess <= 0 {
				return
			}
			before := m.SizeVT()
			cut(m)
			excess -= before - m.SizeVT()
		}
	}
}

func clearTexts(m *tokenringv1.CheckResponse) {
	for _, r := range m.Results {
		r.Key = ""
		r.Node = ""
		r.Lease = ""
	}
}

func dropResults(m *tokenringv1.CheckResponse) { m.Results = nil }
