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

	Clock int64 // the sender's system clock, in Unix nanoseconds; 0 from an older node
	// Latest is the most recent start of a period among all quotas on the sender, in Unix nanoseconds. It keeps a receiver whose
	// clock is slightly behind from reopening a period that has ended.
	Latest int64
	Gaps   []byte // encoded changes of the register of gaps in usage reports, or nil

	Correction time.Duration // how far Clock is ahead of the cluster's agreed time, which the sender uses for checks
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
	Based                    // for the next owner: the ID under which usage is counted; older nodes send a merge base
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
	Number    uint64          // Fetched, Merged: identifies the transfer; Based: the ID under which usage is counted
	Fork      ownership.Epoch // the epoch in which two owners diverged; only older nodes read it: see markAsCommon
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
