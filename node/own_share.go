package node

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/ring"
)

// settleEvery is how often owed tokens are charged to the buckets of their holders.
const settleEvery = 250 * time.Millisecond

// ownShare decides for the failure policy local. It has a bucket of its own for each limit and key, with this
// node's share of the limit. Tokens that are taken from it are owed to the holder's bucket, and are charged
// there when the holder answers again.
//
// It also remembers tokens of denied joint checks that could not be given back in time.
type ownShare struct {
	buckets *bucket.Store

	mu     sync.Mutex // guards owed and leases
	owed   map[owedID]bucket.Take
	leases int // entries of owed that renew or release a lease
	most   int // bound for leases, and for the other entries of owed
}

type bucketID struct{ name, key string }

// An owedID names what is owed to a bucket: all tokens of the same worth together, or one place.
type owedID struct {
	bucketID
	lease bucket.LeaseID
	limit bucket.Limit // of checks whose rate replaces that of the bucket, since it says how much time a token is worth
}

func newOwnShare(maxKeys int, clock *bucket.Clock) *ownShare {
	buckets := bucket.New(bucket.Config{Shards: ring.Partitions, MaxKeys: maxKeys, Clock: clock})
	return &ownShare{buckets: buckets, owed: map[owedID]bucket.Take{}, most: buckets.MaxKeys()}
}

// take reports whether this node's share of the limit allows a take, and owes its tokens. A charge is owed in any
// case.
func (l *ownShare) take(t *bucket.Take, among *peers) bool {
	share := *t
	share.Limit, share.Version = t.Limit.Share(among.nodes), among.version
	allowed := l.buckets.Take(&share).Allowed
	if (allowed || t.Op() == bucket.OpCharge) && t.Cost != 0 && !t.Limit.Concurrent() { // places that are taken here end here
		l.owe(*t)
	}
	return allowed
}

// takeAllFromOwnShare decides all takes of a batch from this node's share of their limits.
func (n *Node) takeAllFromOwnShare(_ context.Context, b *batch) {
	for i := range b.groups {
		for j := range b.groups[i].takes {
			n.ownShare.take(&b.groups[i].takes[j], n.peers.Load())
		}
	}
}

// owe remembers the tokens of a take, to be charged later, or given back later if its cost is negative. If
// owed is full, the tokens of other keys are forgotten, so tokens that were spent are free for the client.
func (l *ownShare) owe(t bucket.Take) {
	if !t.Op().MayOwe() {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	id := owedID{bucketID: bucketID{t.Name, t.Key}, lease: t.Lease}
	if t.Replace && kindOf(t.Limit) == Rate {
		id.limit = t.Limit
	}
	if before, ok := l.owed[id]; ok && t.Limit.Concurrent() {
		t.Cost = min(t.Cost, before.Cost) // a place that is to be given back is not renewed
	} else if ok {
		t.Cost = min(max(t.Cost+before.Cost, -bucket.MaxCost), bucket.MaxCost)
	} else if !l.reserve(t.Op()) {
		return
	}
	t.Charge = !t.Limit.Concurrent()
	l.owed[id] = t
}

// reserve reports whether owed has room for a new entry. Any client can make up leases, so they have a separate
// bound and cannot displace owed tokens. The caller holds the lock.
func (l *ownShare) reserve(op bucket.Op) bool {
	if op.Needs() != bucket.LeaseHolder {
		return len(l.owed)-l.leases < l.most
	}
	if l.leases >= l.most {
		return false
	}
	l.leases++
	return true
}

func (l *ownShare) takeOwed() map[owedID]bucket.Take {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.owed) == 0 {
		return nil
	}
	owed := l.owed
	l.owed, l.leases = map[owedID]bucket.Take{}, 0
	return owed
}

// owe notes the undecided takes of a group that gives tokens back or renews leases, so that settle repeats them. It leaves out
// takes that may have arrived.
func (n *Node) owe(g *group, undecided []int) {
	for _, i := range undecided {
		if !maybeGivenBack(&g.takes[i], g.outs[i].Err) {
			n.ownShare.owe(g.takes[i])
		}
	}
}

// settle charges owed tokens to the buckets of their holders, until this node closes.
func (n *Node) settle() {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	tick := time.NewTicker(settleEvery)
	defer tick.Stop()
	for {
		select {
		case <-n.stop:
			return
		case <-tick.C:
			n.settleOnce(ctx)
		}
	}
}

// settleOnce charges everything that is owed, in messages of up to 512 takes. What could not be charged stays
// owed.
func (n *Node) settleOnce(ctx context.Context) {
	const atOnce = 512
	var b batch
	for _, take := range n.ownShare.takeOwed() {
		b.add(n.holders.Route(take.Partition), 0, take)
	}
	for i := range b.groups {
		g := &b.groups[i]
		for from := 0; from < len(g.takes); from += atOnce {
			to := min(from+atOnce, len(g.takes))
			n.charge(ctx, &group{to: g.to, takes: g.takes[from:to], outs: g.outs[from:to]})
		}
	}
}

func (n *Node) charge(ctx context.Context, g *group) {
	n.ask(ctx, n.config.Budget, g)
	for i := range g.outs {
		err := g.outs[i].Err
		if err == nil || errors.Is(err, bucket.ErrLimit) || maybeGivenBack(&g.takes[i], err) {
			continue // a store that cannot represent the limit never will
		}
		n.ownShare.owe(g.takes[i])
	}
}

// maybeGivenBack reports whether a failed take may have given tokens back. It must not be repeated then,
// since to give back twice would allow more than the limit.
func maybeGivenBack(t *bucket.Take, err error) bool {
	return !t.Op().MayRetry() && (errors.Is(err, ErrLost) || errors.Is(err, ErrLate))
}
