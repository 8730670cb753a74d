package ownership

import (
	"cmp"
	"fmt"
)

// An Epoch identifies one ownership term of a partition. Boot is the boot ID of the owner. The zero Epoch means that
// the partition has never had an owner.
type Epoch struct {
	Counter uint64
	Boot    uint64
}

// Compare orders epochs by counter, then by boot ID.
func (e Epoch) Compare(f Epoch) int {
	return cmp.Or(cmp.Compare(e.Counter, f.Counter), cmp.Compare(e.Boot, f.Boot))
}

// After reports whether e is newer than f.
func (e Epoch) After(f Epoch) bool { return e.Compare(f) > 0 }

// afterClaim and afterHandover return the next epoch for a new owner. Takeovers by vote (claims) have even counters and
// handovers odd ones, so a node that takes over a partition while it is being handed over to it cannot get the same
// epoch both ways.
func (e Epoch) afterClaim(boot uint64) Epoch    { return Epoch{(e.Counter | 1) + 1, boot} }
func (e Epoch) afterHandover(boot uint64) Epoch { return Epoch{(e.Counter + 1) | 1, boot} }

// isHandover reports whether the epoch began with a handover from the former owner, rather than a takeover by vote.
func (e Epoch) isHandover() bool { return e.Counter%2 == 1 }

func newest(e, f Epoch) Epoch {
	if f.After(e) {
		return f
	}
	return e
}

func (e Epoch) String() string { return fmt.Sprintf("%d/%x", e.Counter, e.Boot) }

// State is the stage of a member's life cycle. It only moves forward.
type State uint8

// The states of a member.
const (
	Joining State = iota // gets no partitions yet
	Active               // gets partitions
	Leaving              // hands its partitions over, and accepts no new ones
	Left                 // has shut down, and announced that with a Goodbye message
)

func (s State) String() string {
	return [...]string{"joining", "active", "leaving", "left"}[min(s, Left)]
}

// A Member is one incarnation of a node: a restarted node is a new Member with the same ID.
type Member struct {
	Boot  uint64 // boot ID: a random number that identifies the incarnation, never 0
	ID    string // stable node name, on which placement is based
	Addr  string // host:port on which the node accepts connections from peers
	State State
}

// A Holding pairs a partition with an epoch in which it is, or was, owned.
type Holding struct {
	Partition int
	Epoch     Epoch
}

// Version describes how up to date a replica is. The zero Version means that there is no replica.
type Version struct {
	Complete bool   // all buckets of the partition have arrived
	Epoch    Epoch  // epoch of the owner that sent the buckets
	Seq      uint64 // sequence number of the last change received from that owner
}

// ownerSeq is the Version.Seq of buckets that a node has kept from when it was the owner. They include every change of
// that epoch.
const ownerSeq = 1<<64 - 1

// Compare orders versions from worst to best. A complete replica beats an incomplete one. Ties are broken by epoch,
// then by sequence number.
func (v Version) Compare(w Version) int {
	if v.Complete != w.Complete {
		if v.Complete {
			return 1
		}
		return -1
	}
	return cmp.Or(v.Epoch.Compare(w.Epoch), cmp.Compare(v.Seq, w.Seq))
}

// Message is what one node sends to another. Messages arrive in order, but the last ones may be lost if the stream
// between the nodes ends.
type Message interface{ message() }

// Hello is the first message on every stream. It has the sender's whole view of members and partitions.
type Hello struct {
	Members []Member  // the sender first, then the members that it does not consider failed or departed
	Held    []Holding // the partitions that the sender owns
	Last    []Epoch   // by partition, the newest epoch that the sender knows of
}

// Announce reports partitions that the sender now owns, and the current states of the members.
type Announce struct {
	Members []Member
	Held    []Holding
}

// Beat is a heartbeat.
type Beat struct{}

// Goodbye is the last message of a node that shuts down.
type Goodbye struct {
	// Unfinished is true if the sender has not handed everything over, because no node could take it or time ran out.
	// Older releases neither set nor read it.
	Unfinished bool
}

// Handover offers the receiver ownership of partitions, whose buckets it has already received. Parts has the new
// epochs, whose Boot is the receiver's. From has, in the same order, the epochs in which the sender owned them.
type Handover struct {
	Members []Member
	Parts   []Holding
	From    []Epoch
}

// Accepted is a response to a Handover: the receiver has taken over the partitions, in these epochs or newer ones.
type Accepted struct{ Parts []Holding }

// Refused is a response to a Handover: the receiver does not take over the partitions in these epochs.
type Refused struct{ Parts []Holding }

// Ask requests a vote: may the sender take over these partitions? Each comes with the newest epoch that the sender
// knows for it.
type Ask struct {
	Claim   uint64 // identifies the request; echoed in the Answer
	Members []Member
	Parts   []Holding
}

// Answer is the response to an Ask.
type Answer struct {
	Claim   uint64
	Members []Member
	Parts   []Verdict
}

// A Verdict is a member's vote on whether another node may take over one partition.
type Verdict struct {
	Partition int
	Yes       bool
	Last      Epoch   // the newest epoch that the voter knows of
	Copy      Version // version of the voter's replica
}

// Recall is a special value of Fetch.Claim. It requests replicas that the receiver has restored from disk or kept from
// a failed owner. The sender already owns the partitions, so it merges the replicas into its buckets.
const Recall = 0

// Fetch requests the receiver's replicas of some partitions.
type Fetch struct {
	Claim uint64
	Parts []int
}

// Drop instructs the receiver to drop its replicas of these partitions, because another node has a complete one.
// Replicas from newer epochs are kept.
type Drop struct {
	Parts []Holding
	// Replica is the boot ID of the node with the complete replica, or of the sender if the partitions have no replica.
	// Older releases send 0.
	Replica uint64
}

func (Hello) message()    {}
func (Announce) message() {}
func (Beat) message()     {}
func (Goodbye) message()  {}
func (Handover) message() {}
func (Accepted) message() {}
func (Refused) message()  {}
func (Ask) message()      {}
func (Answer) message()   {}
func (Fetch) message()    {}
func (Drop) message()     {}
