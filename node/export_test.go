package node

import "github.com/tokenring/tokenring/node/internal/debts"

// CompleteHolders has all optional methods of Holders, for optional_test.go.
type CompleteHolders interface {
	Witness
	replicaFinder
	depositor
	stasher
	crashWitness
	debts.WithListener
}
