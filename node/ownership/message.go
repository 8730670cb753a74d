package ownership

import (
	"cmp"
	"fmt"
)

// An Epoch numbers one time of holding a partition. Boot is that of the holder. The zero Epoch means that no
// node has held the partition.
type Epoch struct {
	Counter uint64
	Boot    uint64
}

// Compare orders epochs: by counter, then by boot.
func (e Epoch) Compare(f Epoch) int {
	return cmp.Or(cmp.Compare(e.Counter, f.Counter), cmp.Compare(e.Boot, f.Boot))
}

// After reports whether e is newer than f.
func (e Epoch) After(f Epoch) bool { return e.Compare(f) > 0 }

// claimed and handed return the epoch that follows by a claim or a handover. Claims have even counters and
// handovers odd ones, so a node that claims a partition while it is being handed over to it does not come to
// hold it in the same epoch.
func (e Epoch) afterClaim(boot uint64) Epoch    { return Epoch{(e.Counter | 1) + 1, boot} }
func (e Epoch) afterHandover(boot uint64) Epoch { return Epoch{(e.Counter + 1) | 1, boot} }

// isHandover reports whether the epoch began with a handover rather than a claim.
func (e Epoch) isHandover() bool { return e.Counter%2 == 1 }

func newest(e, f Epoch) Epoch {
	if f.After(e) {
		return f
	}
	return e
}

func (e Epoch) String() string { return fmt.Sprintf("%d/%x", e.Counter, e.Boot) }

// State is how far a member has come. It never goes back.
type State uint8

// The states of a member.
const (
	Joining State = iota // no partition is placed on it yet
	Active               // partitions are placed on it
	Leaving              // hands over what it holds, and takes nothing
	Left                 // has said goodbye
)

func (s State) String() string {
	return [...]string{"joining", "active", "leaving", "left"}[min(s, Left)]
}

// A Member is one run of a node.
type Member struct {
	Boot  uint64 // random number of the run, never 0
	ID    string // stable name, by which partitions are placed
	Addr  string // host:port of its peer port
	State State
}

// A Holding says that a partition is, or was, held in an epoch.
type Holding struct {
	Partition int
	Epoch     Epoch
}

// Version says how much a replica has: a newer one has more. The zero Version means that there is no replica.
type Version struct {
	Complete bool   // all buckets of the partition have arrived
	Epoch    Epoch  // of the holder that sent them
	Seq      uint64 // number of the last change of that holder that has arrived
}

// ownerSeq is the Seq of buckets that an owner has kept from its own term. They include every change of that epoch.
const ownerSeq = 1<<64 - 1

// Compare orders versions: a complete replica has more than an incomplete one. Then the epoch counts, and
// then the number of the last change.
func (v Version) Compare(w Version) int {
	if v.Complete != w.Complete {
		if v.Complete {
			return 1
		}
		return -1
	}
	return cmp.Or(v.Epoch.Compare(w.Epoch), cmp.Compare(v.Seq, w.Seq))
}

// Message is what one node tells another. Messages arrive in order. If the stream between the nodes ends, the
// last ones may not arrive.
type Message interface{ message() }

// Hello is the first message on every stream: all that the sender knows.
type Hello struct {
	Members []Member  // the sender first, then the members that are not out for it
	Held    []Holding // what the sender holds
	Last    []Epoch   // by partition, the newest epoch that the sender has heard of
}

// Announce says what the sender has come to hold, and how the states of members have changed.
type Announce struct {
	Members []Member
	Held    []Holding
}

// Beat says that the sender is alive.
type Beat struct{}

// Goodbye says that the sender ends.
type Goodbye struct {
	// Unfinished says that it has not handed everything over: no node could take it, or time ran out. Older releases
	// neither set nor read it.
	Unfinished bool
}

// Handover makes the receiver the holder of partitions, in the given epochs, whose Boot is that of the
// receiver. It has received all their buckets before. From are the epochs in which the sender held them.
type Handover struct {
	Members []Member
	Parts   []Holding
	From    []Epoch
}

// Accepted answers a Handover: the receiver has taken the partitions in these epochs, or in newer ones.
type Accepted struct{ Parts []Holding }

// Refused answers a Handover: the receiver does not take the partitions in these epochs.
type Refused struct{ Parts []Holding }

// Ask is a claim: may the sender hold these partitions? The epochs are the newest that it knows of them.
type Ask struct {
	Claim   uint64 // number of the claim, given back in the answer
	Members []Member
	Parts   []Holding
}

// Answer answers an Ask.
type Answer struct {
	Claim   uint64
	Members []Member
	Parts   []Verdict
}

// A Verdict is the answer about one partition.
type Verdict struct {
	Partition int
	Yes       bool
	Last      Epoch   // newest epoch that the answering node has heard of
	Copy      Version // of the replica that the answering node keeps
}

// Recall is the Claim of a Fetch for replicas that the receiver has kept from an earlier run. It sends them
// as a stash, since the sender holds the partitions already.
const Recall = 0

// Fetch asks the receiver for its replicas of partitions.
type Fetch struct {
	Claim uint64
	Parts []int
}

// Drop tells the receiver to drop its replicas of these partitions, unless they are from newer epochs:
// another node has a complete one.
type Drop struct {
	Parts []Holding
	// Replica is the boot of that node, or of the sender if there is none. It is 0 from an older release.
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
