package replication

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/tokenring/tokenring/node/internal/billing"
	"github.com/tokenring/tokenring/node/internal/gaps"
	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/node/ownership"
	"github.com/tokenring/tokenring/node/usage"
)

// This file has the exported API for gaps, the times in which allowed checks may be missing from a usage report. The
// gapAccountant and its register do the work.

// GapPatience is how long a usage report waits for usage that has yet to reach its owner.
const GapPatience = gaps.Patience

// SharedGaps is the record of gaps in usage reports for a node in Redis mode, which has no Keeper. It is not safe for
// concurrent use.
type SharedGaps = gaps.Shared

// NewSharedGaps returns the SharedGaps of a node that starts now. boot is the number of this incarnation of the node.
func NewSharedGaps(id string, boot uint64) *SharedGaps { return gaps.NewShared(id, boot, time.Now) }

// These types record the definitions under which each quota has counted usage, so that an edit that loses billed usage
// is detected. They connect the parts of a node, and are not meant for other programs.
type (
	BillingBook      = billing.Book
	BillingHooks     = billing.Hooks
	BillingHistories = billing.Histories
)

// Billing returns the record of the definitions under which quotas have counted usage.
func (k *Keeper) Billing() *BillingBook { return k.accountant.quotas.book }

// Checked records under which definition of a limit a check is decided, for usage reports. It implements node.Witness.
func (k *Keeper) Checked(set *limits.Set, name string, counted bool) {
	k.Billing().Checked(set, name, counted)
}

// CountedSince returns the time at which this cluster's records of usage begin, in Unix nanoseconds.
func (k *Keeper) CountedSince() int64 {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.accountant.register.CountedSince()
}

// OnLimits must be called with each new set of limits, so that usage reports know the exact time of each edit.
func (k *Keeper) OnLimits(set *limits.Set) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.accountant.quotas.update(set)
}

// Closed reports that the host of a peer has closed a connection in an orderly way. boot is the peer's incarnation. If
// Gone is reported for it too, the peer has crashed, and is not merely unreachable.
func (k *Keeper) Closed(boot uint64) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.accountant.register.Closed(boot)
}

// Greeted reports that the peer with the incarnation boot has responded on a new connection. It is still running, so an
// earlier call of Closed no longer counts as a sign of a crash.
func (k *Keeper) Greeted(boot uint64) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.accountant.register.Greeted(boot)
}

// DoubtFor returns the maximum age at which an operation on a billed quota should still be retried, if the peer with this boot ID
// has not responded to it.
func (k *Keeper) DoubtFor(boot uint64) time.Duration {
	k.mu.Lock()
	defer k.mu.Unlock()
	isMember := slices.ContainsFunc(k.machine.Peers(), func(m ownership.Member) bool { return m.Boot == boot })
	return k.accountant.register.DoubtFor(boot, isMember)
}

// Gaps returns the times in which a usage report may lack checks. It is a [usage.GapSource]. With s.Await, it first
// waits up to GapPatience for a fresh status from every live node, and for usage that has yet to reach its owner.
func (k *Keeper) Gaps(ctx context.Context, s usage.Scope) []usage.Interval {
	register := k.accountant.register
	q := gaps.Query{Scope: s, Since: k.now()}
	if s.Await {
		k.accountant.waitUntil(ctx, gaps.Patience, func() bool { return register.Current(q) })
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	return register.Gaps(q)
}

// AcceptGap records that an operator accepts the gap with the given id: see [usage.Config]. It then calls PublishGaps.
func (k *Keeper) AcceptGap(ctx context.Context, id string, a usage.Acceptance) (usage.Interval, error) {
	k.mu.Lock()
	k.accountant.updateStatus()
	gap, err := k.accountant.register.Accept(id, a.By, a.Reason)
	k.mu.Unlock()
	if err != nil {
		return gap, err
	}
	if err := k.PublishGaps(ctx); err != nil {
		return gap, fmt.Errorf("%w: %w", usage.ErrNotSaved, err)
	}
	return gap, nil
}

// PublishGaps saves the record of gaps in usage reports, if the node has a disk, and waits up to a second for the other nodes to
// acknowledge it.
func (k *Keeper) PublishGaps(ctx context.Context) error {
	k.mu.Lock()
	sent := k.broadcast(ownership.Beat{}) // a heartbeat is enough, since every message carries the changed gaps
	k.mu.Unlock()
	if k.config.Disk != nil {
		if _, err := k.SaveChanges(); err != nil {
			return err
		}
	}
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	_ = sent.wait(ctx) // a node that misses it gets it with a later heartbeat
	return nil
}
