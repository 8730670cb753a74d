package replication

import (
	"context"
	"fmt"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/internal/debts"
	"github.com/tokenring/tokenring/node/ownership"
)

// debtListener lets the Keeper embed a debts.Listener as an unexported field.
type debtListener = debts.Listener

// recordDelivery records, for usage reports, that a node has received billed usage that had waited here for at most age.
func (k *Keeper) recordDelivery(receiver uint64, age time.Duration) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.accountant.register.Delivered(receiver, age)
}

// Stash keeps charges, refunds and releases that no owner can apply now. It applies them to the stash, the store of
// buckets that await merging, so they are saved, delivered and counted once like usage from the other side of a network
// partition. It returns the indexes of the takes for which there was no room.
func (k *Keeper) Stash(takes []bucket.Take) (refused []int) {
	const batchSize = 256 // the lock is released between batches, so that ticks can run
	for first := 0; first < len(takes); first += batchSize {
		k.mu.Lock()
		k.clockSync.endProvisional()
		touched := map[int]bool{}
		for i := first; i < min(first+batchSize, len(takes)); i++ {
			if k.stash.Record(&takes[i]) {
				touched[takes[i].Partition] = true
			} else {
				refused = append(refused, i)
			}
		}
		for i := range touched {
			k.older.diverged[i] = true
			k.eventLocked(func() []ownership.Effect { return k.machine.Stashed(i) })
			if k.leaving {
				// If this node has merged the operations itself, its replicas must get the changes before it exits.
				for _, box := range k.outboxes {
					k.flushPartition(box, i)
				}
			}
		}
		k.mu.Unlock()
	}
	return refused
}

// Deposit calls [Keeper.Stash] on a node that is leaving, and waits until other nodes have all usage set aside here, or ctx ends.
func (k *Keeper) Deposit(ctx context.Context, takes []bucket.Take) error {
	if refused := k.Stash(takes); len(refused) > 0 {
		return fmt.Errorf("stash %d owed operations: %w", len(refused), bucket.ErrFull)
	}
	k.mu.Lock()
	k.drained = make(chan struct{})
	k.mu.Unlock()
	return k.Leave(ctx)
}

// Redrain follows a successful Leave. It waits until other nodes also have the usage that this node has got since, or ctx ends.
func (k *Keeper) Redrain(ctx context.Context) {
	k.mu.Lock()
	drained := k.drained
	k.mu.Unlock()
	select {
	case <-drained:
		_ = k.Deposit(ctx, nil) // the caller learns from Stranded what was not delivered
	default:
	}
}
