package ownership

// Role is what this node does for a partition.
type Role uint8

// The roles. Only a node that Holds decides.
const (
	None     Role = iota // another node decides, or none
	Claiming             // has asked all other nodes whether it may hold the partition
	Holds                // decides
	Frozen               // decided a moment ago, and is handing over or waits for what another holder has spent
	Paused               // decided before this process stood still or fell below Config.MinNodes
)

func (r Role) String() string {
	return [...]string{"none", "claiming", "holding", "frozen", "paused"}[r]
}

// holds reports whether no other node may hold the partition.
func (r Role) owns() bool { return r >= Holds }

// Cause says why a role has changed, for logs and metrics.
type Cause uint8

// The causes.
const (
	Claimed  Cause = iota + 1 // no node held the partition, or its holder is out
	Received                  // by a handover
	Resumed                   // after a refusal, a merge or a pause
	Offered                   // to the next holder
	Given                     // the next holder has accepted it
	Yielded                   // to a holder in a newer epoch
	Halted                    // this process stood still or fell below Config.MinNodes
)

// An Effect is something that has to be done after an event. Effects are carried out in their order.
type Effect interface{ effect() }

// Send sends a message to a boot, if a stream to it is open. Before a Handover, the last changes of its
// partitions are sent.
type Send struct {
	To      uint64
	Message Message
}

// SetRole changes what the buckets of a partition do: they decide (Holds), wait (Frozen, Paused) or are a
// replica (None). There is none for Claiming, which changes nothing for them.
type SetRole struct {
	Partition int
	Role      Role
	Epoch     Epoch
	Cause     Cause
}

// Forget drops the replica of a partition that this node keeps.
type Forget struct{ Partition int }

// StartReplica keeps a replica of a held partition up to date at another node. Index is 0 or 1, since a
// partition can have two replicas at a time. Whole says that the node has nothing yet, so everything is sent
// to it first; once the node has dealt with that, Copied is called. Otherwise the node has everything.
type StartReplica struct {
	Partition, Index int
	To               uint64
	Epoch            Epoch
	Whole            bool
}

// StopReplica sends no more changes to a replica.
type StopReplica struct {
	Partition, Index int
	To               uint64
}

// Stash puts what this node has spent of a partition into a stash, for the holder to merge. docs/internals/merging.md
// explains stashes.
type Stash struct{ Partition int }

// Retire puts a replica into the stash before it is dropped or replaced. Unlike after Stash, the owner probably has
// all of it.
type Retire struct{ Partition int }

// MergeStash merges the stash into the partition here.
type MergeStash struct{ Partition int }

// Unstash drops the stash, since the owner has had the time to replicate and save it.
type Unstash struct{ Partition int }

// Export sends the replica of a partition to a node that claims it. With Merge, it sends the stash to the
// holder, and Delivered is called once the holder has dealt with it.
type Export struct {
	To        uint64
	Partition int
	Epoch     Epoch
	Seq       uint64
	Number    uint64 // of the claim, or for Delivered
	Merge     bool
}

// Snapshot says that the history of a partition forks, so that RecallFrom has to name it. The holder has
// fallen silent, and may have gone on deciding.
type Snapshot struct {
	Partition int
	Silent    Epoch // in which that holder holds it
}

// Lose says that this node has taken a partition over without a complete replica. What is missing is merged if the former
// owner, this boot, comes back.
type Lose struct{ Owner uint64 }

// RecallFrom recalls kept replicas from a boot whose stream is new, for the partitions whose history has a
// fork. Only nodes of older releases wait for that.
type RecallFrom struct{ Boot uint64 }

// Route sends checks of a partition to a boot. 0 is no node.
type Route struct {
	Partition int
	To        uint64
	Epoch     Epoch
}

// Dial says that the members which Peers returns have changed.
type Dial struct{}

// Cut ends the stream from a boot. What still arrives on it does not count.
type Cut struct{ From uint64 }

// Reset ends all streams, since this process stood still.
type Reset struct{}

// Activate tells the cluster that this node is active.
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
