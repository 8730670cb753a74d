package replication

import (
	"context"
	"errors"
	"time"

	"github.com/tokenring/tokenring/node/ownership"
)

// This file has the graceful stop of a node: Leave while it still serves, and Goodbye once it takes no more checks.

// ErrInDoubt means that this node stops with billed operations that a live owner has not confirmed, so usage reports have a gap.
var ErrInDoubt = errors.New("billed checks or charges may not count, since their owners have not confirmed them")

// lingerTimeout bounds how long a stopping node delays its goodbye for peers that still need it: see linger.
const lingerTimeout = 750 * time.Millisecond

// Leave hands this node's partitions and stashed buckets over, and returns once other nodes have them or ctx ends.
func (k *Keeper) Leave(ctx context.Context) error {
	var drained <-chan struct{}
	k.event(func() []ownership.Effect {
		k.leaving, drained = true, k.drained
		return k.machine.Leave(k.now())
	})
	select {
	case <-drained:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Stranded returns how many buckets of a leaving node have not reached the rest of the cluster, and the ids of the
// members that no longer respond. If any bucket is stranded, the node's last status tells usage reports so too.
func (k *Keeper) Stranded() (buckets int, silent []string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.inventory.stranded()
}

// Goodbye tells all other nodes that this one is stopping, and waits until they have saved what it has handed over.
func (k *Keeper) Goodbye(ctx context.Context) error {
	k.linger(ctx)
	k.mu.Lock()
	k.accountant.setStopped(true)
	k.accountant.updateStatus()
	inDoubt := k.accountant.register.LeavesDoubts()
	sent := k.broadcast(k.machine.Goodbye())
	k.mu.Unlock()
	err := sent.wait(ctx)
	k.mu.Lock()
	defer k.mu.Unlock()
	switch {
	case sent.unsaved:
		return ErrNotSaved
	case inDoubt:
		return ErrInDoubt
	}
	return err
}

// linger gives peers time to retry billed operations that they have sent here without getting a response. If the whole
// cluster stops, it waits until no node takes checks, so that all replicas are final before the streams close.
func (k *Keeper) linger(ctx context.Context) {
	k.mu.Lock()
	since := k.now()
	together := k.machine.AllStop() && k.config.Keeps
	k.accountant.setStopped(together)
	k.accountant.updateStatus()
	isBilled := k.accountant.quotas.anyBilled
	if isBilled && together {
		k.broadcast(ownership.Beat{})
	}
	k.mu.Unlock()
	if !isBilled {
		return
	}
	k.accountant.waitUntil(ctx, lingerTimeout, func() bool { return k.accountant.register.MayStop(since, together) })
}

// A delivery tracks the acknowledgements of a broadcast.
type delivery struct {
	waits   [][2]<-chan struct{} // two per peer: one is closed by its acknowledgement, the other when its stream ends
	unsaved bool                 // a peer has reported that it could not write to its disk; guarded by the keeper's lock
}

// broadcast sends a message on all open streams. The lock is held.
func (k *Keeper) broadcast(m ownership.Message) *delivery {
	d := new(delivery)
	for _, box := range k.outboxes {
		done := make(chan struct{})
		box.push(envelope{note: Note{Message: m}, onAck: func() {
			d.unsaved = d.unsaved || box.unsaved
			close(done)
		}})
		d.waits = append(d.waits, [2]<-chan struct{}{done, box.ended})
	}
	return d
}

func (d *delivery) wait(ctx context.Context) error {
	for _, w := range d.waits {
		select {
		case <-w[0]:
		case <-w[1]:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}
