package replication

import (
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/ownership"
)

// Note is what one node tells another at a time: either a message about who holds what, or buckets and their
// changes. Notes arrive in order.
type Note struct {
	Message ownership.Message // nil if there is anything else
	Steps   *bucket.Steps     // of replicas in order, or nil; then there are no chunks
	Chunks  []Chunk

	Clock  int64  // time of day at the sender, in Unix nanoseconds; 0 from an older node
	Latest int64  // see bucket.Clock
	Gaps   []byte // changes of the register of gaps, or nil

	Correction time.Duration // how far Clock is ahead of the time by which the sender decides
	Trust      uint8         // rank of that time among those of other nodes
}

// Heard acknowledges notes.
type Heard struct {
	Notes uint64 // how many were dealt with
	Lost  []int  // partitions whose replicas are out of order, and have to be sent again
	// Incomplete has all partitions whose replicas have lost buckets to eviction, in ascending order.
	Incomplete []int
	Crowded    bool // the node has a zone, and is short of memory for more replicas
	Unsaved    bool // the last note was a goodbye, and the node could not write to its disk
}

// ChunkKind says why buckets travel.
type ChunkKind uint8

// The kinds of chunks.
const (
	Copied  ChunkKind = iota // from the holder, for a replica
	Fetched                  // a replica, for a node that claims the partition
	Merged                   // a stash, for the holder to merge
	Based                    // the writer of a partition, for the next holder; older nodes send a merge base
)

// A Chunk is some buckets of one partition.
type Chunk struct {
	Kind      ChunkKind
	Partition int
	Epoch     ownership.Epoch // of the holder from which the buckets are
	Seq       uint64          // number of the last change that is in them, when End
	Start     bool            // it is the first of all buckets of the partition
	End       bool            // with it, the receiver has everything that the sender has
	InOrder   bool            // these are all buckets, in the order of the holder, and steps follow
	Number    uint64          // of the claim that Fetched answers, of the stash that is Merged, or the writer of Based
	Fork      ownership.Epoch // only older nodes read it: see markAsCommon
	States    []bucket.State
}

// An Outgoing is the open stream to another node. Its methods may be called concurrently.
type Outgoing interface {
	Send(Note) error
	Heard() (Heard, error) // waits for the next acknowledgement
	End()                  // makes Send and Heard return
	TakesSteps() bool      // the other node keeps replicas in order; gossip may say so later than it begins
}

// An Incoming is the open stream from another node. It ends when Hear returns.
type Incoming interface {
	Recv() (Note, error)
	Ack(Heard) error
}
