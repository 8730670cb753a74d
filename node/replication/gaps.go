package replication

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/tokenring/tokenring/node/internal/gaps"
	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/node/ownership"
	"github.com/tokenring/tokenring/node/usage"
)

// OnLimits takes each new set of limits, since one that is soon replaced may cost usage too.
func (k *Keeper) OnLimits(set *limits.Set) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.watchLimits(set)
}

// Closed says that the machine of a boot has closed a connection in order. With Gone, that shows a crash.
func (k *Keeper) Closed(boot uint64) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.account.register.Closed(boot)
}

// Greeted says that a boot has responded on a new connection, which withdraws Closed.
func (k *Keeper) Greeted(boot uint64) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.account.register.Greeted(boot)
}

// DoubtFor returns up to which age billed operations that a boot has not responded to should be repeated.
func (k *Keeper) DoubtFor(boot uint64) time.Duration {
	k.mu.Lock()
	defer k.mu.Unlock()
	isMember := slices.ContainsFunc(k.machine.Peers(), func(m ownership.Member) bool { return m.Boot == boot })
	return k.account.register.DoubtFor(boot, isMember)
}

// Gaps is a [usage.GapSource].
func (k *Keeper) Gaps(ctx context.Context, s usage.Scope) []usage.Interval {
	q := gaps.Query{Scope: s, Since: k.now()}
	if s.Await {
		k.await(ctx, gaps.Patience, func() bool { return k.account.register.Current(q) })
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.account.register.Gaps(q)
}

// AcceptGap is for [usage.Config]. It returns once the acceptance is on disk, and other nodes have it or have had their time.
func (k *Keeper) AcceptGap(ctx context.Context, id string, a usage.Acceptance) (usage.Interval, error) {
	k.mu.Lock()
	k.updateStatus()
	gap, err := k.account.register.Accept(id, a.By, a.Reason)
	if err != nil {
		k.mu.Unlock()
		return gap, err
	}
	sent := k.broadcast(ownership.Beat{})
	k.mu.Unlock()
	if k.config.Disk != nil {
		if _, err := k.SaveChanges(); err != nil {
			return gap, fmt.Errorf("%w: %w", usage.ErrNotSaved, err)
		}
	}
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	_ = sent.wait(ctx) // heartbeats bring it to the others
	return gap, nil
}

// SharedGaps is what a node in Redis mode, which has no Keeper, knows of the gaps in usage reports. It has no lock.
type SharedGaps = gaps.Shared

// GapPatience is how long a usage report waits for usage that is on its way.
const GapPatience = gaps.Patience

// NewSharedGaps returns the SharedGaps of a run that begins now.
func NewSharedGaps(id string, boot uint64) *SharedGaps { return gaps.NewShared(id, boot, time.Now) }
