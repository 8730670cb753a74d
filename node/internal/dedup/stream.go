// Package dedup lets an operation that is sent twice count once. The sender numbers it with a [Stream], and the receiver keeps
// [Receipts]. node/dedup.go has the protocol.
package dedup

import (
	"math/rand/v2"
	"sync/atomic"
	"time"

	"github.com/tokenring/tokenring/bucket"
)

// How long an operation that got no response is retried. Receivers remember ids for longer.
const (
	DoubtFor            = time.Minute
	BilledDoubtFor      = 24 * time.Hour  // for billed usage, if its receiver is a node that may return
	OlderBilledDoubtFor = 9 * time.Minute // the same for a node of v0.4.0, which remembers ids for ten minutes
)

// A Stream numbers the operations for one receiver.
type Stream struct {
	id   uint64
	last atomic.Uint64
}

// NewStream returns a stream with a random id.
func NewStream() *Stream { return &Stream{id: rand.Uint64() | 1} }

// Number gives an id to each operation that would count twice if it were resent. Retries keep their id. Ordinary
// requests for tokens (OpTake) get one only if all is set.
func (s *Stream) Number(takes []bucket.Take, to uint64, all bool) {
	seq := s.last.Add(uint64(len(takes))) - uint64(len(takes))
	for i := range takes {
		t := &takes[i]
		if op := t.Op(); !t.Repeat && op.NeedsID() && (all || op != bucket.OpTake) {
			t.ID = bucket.OpID{Stream: s.id, Seq: seq + 1 + uint64(i), To: to}
		}
	}
}
