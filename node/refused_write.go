package node

import "errors"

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
