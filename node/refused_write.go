package node

import (
	"errors"

	"github.com/tokenring/tokenring/bucket"
)

// A refusedWrite is the error of a shared store that responds, but has not applied an operation because it cannot write. Any
// client can fill a store with invented keys, so this never fails open. It opens no breaker either: the store still denies.
type refusedWrite interface {
	error
	TokensLeft() int64 // in the store's bucket
}

func isRefusedWrite(err error) bool {
	_, ok := errors.AsType[refusedWrite](err)
	return ok
}

// fitsShareOf reports whether a take stays within this node's share of the tokens that the store has left. A key with one token
// would otherwise get its whole limit again.
func (n *Node) fitsShareOf(left int64, t *bucket.Take) bool {
	if !t.Asks() || t.Charge {
		return true
	}
	peek, among := peekOf(*t), n.peers.Load()
	peek.Lease, peek.DryCost = bucket.LeaseID{}, 0
	share, spare := n.ownShare.decide(&peek, among), float64(left-t.Wanted())
	if tokens, per := t.Limit.Rate(); t.MaxWait > 0 && tokens > 0 {
		spare += float64(tokens) * float64(t.MaxWait) / float64(per)
	}
	return float64(share.Burst-share.Remaining)*float64(max(among.sharing(), 1)) <= max(spare, 0)
}

// creditShare takes a paid debt out of this node's share, since what the store has left reflects it from now on.
func (n *Node) creditShare(paid debt) {
	if paid.refused && paid.Cost > 0 {
		paid.Cost, paid.Charge, paid.Age = -paid.Cost, false, 0
		n.ownShare.decide(&paid.Take, n.peers.Load())
	}
}
