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

// applyLocal applies the policy local to a take that has failed with this error. If the store has said what is left, the nodes
// share only that, or a key with one token would get its whole limit again. A take that waits reserves tokens that are yet to come.
func (n *Node) applyLocal(a *Answer, t *bucket.Take, err error) {
	if refusal, ok := errors.AsType[refusedWrite](err); ok && t.Asks() && !t.Charge && t.MaxWait == 0 {
		peek, among := peekOf(*t), n.peers.Load()
		peek.Lease, peek.DryCost = bucket.LeaseID{}, 0
		share := n.ownShare.take(&peek, among)
		if share.Burst-share.Remaining > (refusal.TokensLeft()-t.Wanted())/int64(max(among.sharing(), 1)) {
			a.Allowed = false
			return
		}
	}
	n.applyOwnShare(a, t)
}
