package ownership

// Role is this node's relation to one partition.
type Role uint8

// The roles. A node decides checks for a partition only in the role Holds.
const (
	None     Role = iota // another node is the owner, or there is no owner
	Claiming             // this node has requested all other members' consent to own the partition
	Holds                // this node is the owner, and decides checks
	Frozen               // this node is the owner, but checks wait for a handover, or a merge of another owner's usage
	Paused               // this node was the owner, but checks wait: its process stalled, or it reaches too few nodes
)

func (r Role) String() string {
	return [...]string{"none", "claiming", "holding", "frozen", "paused"}[r]
}

// owns reports whether this node is the owner in this role, even if it decides no checks at the moment.
func (r Role) owns() bool { return r >= Holds }

// Cause says why a role has changed, for logs and metrics.
type Cause uint8

// The causes of a role change.
const (
	Claimed  Cause = iota + 1 // this node has taken over a partition that had no owner, or whose owner failed or left
	Received                  // this node has accepted a handover
	Resumed                   // this node decides checks again after a refused handover, a merge of usage or a stall
	Offered                   // this node makes checks wait during a handover, or a merge of another owner's usage
	Given                     // the next owner has accepted the handover
	Yielded                   // this node has stepped down for an owner with a newer epoch
	Halted                    // this process has stalled, or reaches fewer than Config.MinNodes nodes
)

// An Effect is an action that the caller has to carry out after an event. Effects must be carried out in order.
type Effect interface{ effect() }

// Send sends a message to the member with the boot ID To, if a stream to it is open. Before a Handover, the caller must
// send the last changes of its partitions.
type Send struct {
	To      uint64
	Message Message
}

// SetRole changes how the buckets of a partition are used: they decide checks (Holds), make checks wait (Frozen,
// Paused), or are a replica (None). It is not emitted for [Claiming], since a pending vote on ownership does not affect
// the buckets.
type SetRole struct {
	Partition int
	Role      Role
	Epoch     Epoch
	Cause     Cause
}

// Forget drops this node's replica of a partition.
type Forget struct{ Partition int }

// StartReplica starts replicating an owned partition to another node. Index is 0 or 1, since a partition can have two
// replicas at a time. If Whole is true, the caller first sends all buckets, and calls Copied once the node has applied
// them. Otherwise the node already has all buckets, and needs only later changes.
type StartReplica struct {
	Partition, Index int
	To               uint64
	Epoch            Epoch
	Whole            bool
}

// StopReplica stops sending changes to a replica.
type StopReplica struct {
	Partition, Index int
	To               uint64
}

// Stash copies this node's buckets of a partition into the stash, a separate store from which they are sent to the
// owner for merging. See docs/internals/merging.md.
type Stash struct{ Partition int }

// Retire copies a replica into the stash (the store of buckets set aside for merging) before the replica is dropped or
// replaced. It is a precaution: unlike with Stash, the owner probably has all of that usage already.
type Retire struct{ Partition int }

// MergeStash merges the buckets of a partition that were set aside (see [Stash]) into this node's own buckets.
type MergeStash struct{ Partition int }

// Unstash drops the buckets of a partition that were set aside for the owner to merge (see [Stash]), since the owner
// has had time to replicate and save them.
type Unstash struct{ Partition int }

// Export sends this node's replica of a partition to a node that is taking the partition over. If Merge is true, it
// instead sends the owner the buckets set aside for merging (see [Stash]), and the caller calls Delivered once the
// owner has processed them.
type Export struct {
	To        uint64
	Partition int
	Epoch     Epoch
	Seq       uint64
	Number    uint64 // the receiver's Fetch.Claim; with Merge, the number to pass to Delivered
	Merge     bool
}

// Snapshot reports that another node may have usage of a partition that this node lacks: this node has taken it over
// from an owner that stopped responding and may still be deciding checks, or before all nodes were back from a restart.
// The caller records the partition for [RecallFrom].
type Snapshot struct {
	Partition int
	Silent    Epoch // the ownership term of the unresponsive owner
}

// Lose reports that this node has taken over a partition without a complete replica. Owner is the boot ID of the former
// owner. If that node comes back, the missing usage is merged.
type Lose struct{ Owner uint64 }

// RecallFrom asks a member that has just been connected for its replicas of the partitions that this node took over in
// its absence (see [Snapshot]), to merge their usage. Only nodes of older releases wait for this request; newer ones
// send such replicas on their own.
type RecallFrom struct{ Boot uint64 }

// Route directs the checks of a partition to the member with the boot ID To. 0 means no node.
type Route struct {
	Partition int
	To        uint64
	Epoch     Epoch
}

// Dial reports that the result of Machine.Peers has changed, so that streams have to be opened or closed.
type Dial struct{}

// Cut closes the inbound stream from a member. Anything that still arrives on it must be ignored.
type Cut struct{ From uint64 }

// Reset closes all streams to and from other nodes, because this process has stalled and they may consider it failed.
type Reset struct{}

// Activate announces to the cluster that this node is active.
type Activate struct{}

func (Send) effect()         {}
func (SetRole) effect()      {}
func (Forget) effect()       {}
func (StartReplica) effect() {}
func (StopReplica) effect()  {}
func (Export) effect()       {}
func (Retire) effect()       {}
func (Stash) effect()        {}
func (MergeStash) effect()   {}
func (Unstash) effect()      {}
func (Snapshot) effect()     {}
func (Lose) effect()         {}
func (RecallFrom) effect()   {}
func (Route) effect()        {}
func (Dial) effect()         {}
func (Cut) effect()          {}
func (Reset) effect()        {}
func (Activate) effect()     {}
