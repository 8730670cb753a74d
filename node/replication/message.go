package replication

import (
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/ownership"
)

// A Note is one message on a replication stream. It carries either a message of the ownership protocol, or buckets and
// their changes. Notes arrive in order.
type Note struct {
	Message ownership.Message // nil if there are Steps or Chunks
	Steps   *bucket.Steps     // changes that name buckets by index, or nil; never together with Chunks
	Chunks  []Chunk

	Clock  int64  // the sender's system clock, in Unix nanoseconds; 0 from an older node
	Latest int64  // start of the latest quota period at the sender: see bucket.Clock.Latest
	Gaps   []byte // encoded changes of the register of gaps in usage reports, or nil

	Correction time.Duration // how far Clock is ahead of the time by which the sender decides
	Trust      uint8         // how reliable the sender's corrected time is, as a clocks.Trust
}

// Heard is a cumulative acknowledgement of the messages on a stream.
type Heard struct {
	Notes uint64 // number of messages handled so far
	Lost  []int  // partitions whose replicas are out of sync, and have to be sent again in full
	// Incomplete has all partitions whose replicas have lost buckets to eviction, in ascending order.
	Incomplete []int
	Crowded    bool // the node has a zone, and is short of memory for more replicas
	Unsaved    bool // the last message was a goodbye, and the node could not write to its disk
}

// ChunkKind says what the receiver of a chunk should do with its buckets.
type ChunkKind uint8

// The kinds of chunks.
const (
	Copied  ChunkKind = iota // the owner's buckets, to update a replica
	Fetched                  // a replica, for a node that claims the partition
	Merged                   // buckets that were set aside, for the owner to merge
	Based                    // the partition's writer ID, for the next owner; older nodes send a merge base
)

// A Chunk is some buckets of one partition.
type Chunk struct {
	Kind      ChunkKind
	Partition int
	Epoch     ownership.Epoch // epoch of the owner that the buckets come from
	Seq       uint64          // if End is set, the sequence number of the last change included
	Start     bool            // first chunk of a transfer of the whole partition
	End       bool            // last chunk: the receiver is now up to date
	InOrder   bool            // has the whole partition in the owner's order, so later changes can come as Steps
	Number    uint64          // Fetched: the claim's number; Merged: the stash's number; Based: the writer ID
	Fork      ownership.Epoch // only older nodes read it: see markAsCommon
	States    []bucket.State
}

// An Outgoing is the open stream to another node. Its methods may be called concurrently.
type Outgoing interface {
	Send(Note) error
	Heard() (Heard, error) // waits for the next acknowledgement
	End()                  // makes Send and Heard return
	TakesSteps() bool      // whether the peer supports Note.Steps; may turn true later, once gossip has its version
}

// An Incoming is the open stream from another node. It ends when Hear returns.
type Incoming interface {
	Recv() (Note, error)
	Ack(Heard) error
}
