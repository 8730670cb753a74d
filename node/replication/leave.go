package replication

import (
	"context"
	"errors"
	"time"

	"github.com/tokenring/tokenring/node/ownership"
)

// This file has the graceful stop of a node: Leave while it still serves, and Goodbye once it takes no more checks.

// ErrInDoubt says that a node ends with billed operations that a living node has not confirmed, so usage reports have a gap.
var ErrInDoubt = errors.New("billed checks or charges may not count, since their owners have not confirmed them")

// lingering is how long a node waits before its goodbye for others that still need it.
const lingering = 750 * time.Millisecond

// Leave hands everything over, and returns once other nodes have it or ctx ends.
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

// Stranded returns how many buckets of a leaving node have not reached the rest of the cluster, and the ids of the members
// that have fallen silent. The node's last status has the same verdict.
func (k *Keeper) Stranded() (buckets int, silent []string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.inventory.stranded()
}

// Goodbye tells all other nodes that this one ends, and waits until they have saved what it has handed over.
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

// linger lets other nodes settle the billed operations that they have in doubt here. If the whole cluster stops, it waits until all
// have stopped taking checks. The replicas are then final, although their streams end one after another.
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
	k.accountant.waitUntil(ctx, lingering, func() bool { return k.accountant.register.MayStop(since, together) })
}

// A delivery follows a message to all other nodes.
type delivery struct {
	waits   [][2]<-chan struct{} // by node: closed when it has acknowledged the message, and when its stream has ended
	unsaved bool                 // one has acknowledged it with Heard.Unsaved; guarded by the keeper's lock
}

// broadcast sends a message on all open streams. The lock is held.
func (k *Keeper) broadcast(m ownership.Message) *delivery {
	d := new(delivery)
	for _, box := range k.boxes {
		done := make(chan struct{})
		box.push(parcel{note: Note{Message: m}, heard: func() {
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
