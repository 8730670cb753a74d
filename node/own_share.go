package node

import (
	"cmp"
	"context"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/internal/kinds"
	"github.com/tokenring/tokenring/ring"
)

// ownShare decides for the failure policy local. It has a bucket of its own for each limit and key, with this
// node's share of the limit. Tokens that are taken from it are owed to the holder's bucket, and are charged
// there when the holder answers again.
//
// It also remembers the charges, refunds and releases that no owner has confirmed.
type ownShare struct {
	buckets *bucket.Store
	paying  atomic.Int64  // debts that takeOwed has handed to payAll
	dropped atomic.Uint64 // owed operations that were given up

	mu     sync.Mutex // guards what follows
	owed   map[owedID]debt
	leases amount // the entries of owed that renew or release a lease
	tokens amount // the other entries
	most   amount // bound for each of the two
}

// An amount measures entries of ownShare.owed.
type amount struct {
	entries int
	bytes   int64
}

// debtBytes is about the size of an entry of ownShare.owed without its key.
const debtBytes = 512

type bucketID struct{ name, key string }

// An owedID names what is owed to a bucket: all tokens of the same worth together, one place, or one operation
// in doubt.
type owedID struct {
	bucketID
	lease  bucket.LeaseID
	period bucket.PeriodID
	op     bucket.OpID
	slot   int64        // see debt.slot
	limit  bucket.Limit // of checks whose rate replaces that of the bucket, since it says how much time a token is worth
}

func newOwnShare(maxKeys int, maxBytes int64, clock *bucket.Clock) *ownShare {
	buckets := bucket.New(bucket.Config{Shards: ring.Partitions, MaxKeys: maxKeys, MaxBytes: maxBytes, Elastic: true, Clock: clock})
	return &ownShare{buckets: buckets, owed: map[owedID]debt{}, most: amount{buckets.MaxKeys(), cmp.Or(maxBytes, math.MaxInt64)}}
}

// SetMaxBytes changes Config.MaxBytes.
func (n *Node) SetMaxBytes(bytes int64) {
	n.ownShare.buckets.SetMaxBytes(bytes)
	n.ownShare.mu.Lock()
	defer n.ownShare.mu.Unlock()
	n.ownShare.most.bytes = cmp.Or(bytes, math.MaxInt64)
}

// take decides a take by this node's share of the limit, and owes its tokens if it is allowed. A charge is owed in any
// case. For refused, see debt.
func (l *ownShare) take(t *bucket.Take, among *peers, refused bool) bucket.Decision {
	d := l.decide(t, among)
	if (d.Allowed || t.Op() == bucket.OpCharge) && t.Cost != 0 && kinds.RowOf(t.Limit).Debt != kinds.NotOwed {
		l.oweAs(*t, refused)
	}
	return d
}

// decide applies a take to the share, and owes nothing. A share can deny what the limit would allow, so it locks no key.
func (l *ownShare) decide(t *bucket.Take, among *peers) bucket.Decision {
	share := *t
	share.Limit, share.Version = t.Limit.WithoutLockout().Share(among.sharing()), among.version
	share.Since = 0 // it belongs to the other version
	// No report reads these buckets. The day is valid already.
	share.Limit, _ = share.Limit.WithBilling(bucket.Billing{AnchorDay: t.Limit.Billing().AnchorDay})
	return l.buckets.Take(&share).Decision
}

// sharing returns among how many nodes a limit is divided.
func (p *peers) sharing() int { return max(p.nodes, p.healthy) }

// takeAllFromOwnShare decides all takes of a batch from this node's share of their limits.
func (n *Node) takeAllFromOwnShare(_ context.Context, b *batch) {
	for i := range b.groups {
		for j := range b.groups[i].takes {
			n.ownShare.take(&b.groups[i].takes[j], n.peers.Load(), false)
		}
	}
}

// oweAll owes all takes of a batch, so that they follow what is owed to their buckets already.
func (n *Node) oweAll(_ context.Context, b *batch) {
	for _, g := range b.groups {
		for _, t := range g.takes {
			n.ownShare.owe(t)
		}
	}
}

// owe remembers an operation, so that Settle sends it later.
func (l *ownShare) owe(t bucket.Take) { l.oweAs(t, false) }

func (l *ownShare) oweAs(t bucket.Take, refused bool) {
	if t.Op().MayOwe() {
		t.Charge, t.MaxWait = !kinds.RowOf(t.Limit).Leases, 0
		now := time.Now()
		l.add(debt{Take: t, operations: 1, since: now, drained: now, refused: refused})
	}
}

// add adds a debt to what is owed to its bucket. If there is no room, the debt is dropped.
func (l *ownShare) add(d debt) {
	id := owedID{bucketID: bucketID{d.Name, d.Key}, lease: d.Lease, period: d.Period, op: d.ID, slot: d.slot()}
	if d.Replace && kinds.RowOf(d.Limit).Continuous {
		id.limit = d.Limit
	}
	if !d.Repeat {
		d.expires = time.Time{}
	} else if d.expires.IsZero() {
		d.expires = time.Now().Add(doubtFor)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if before, ok := l.owed[id]; ok && kinds.RowOf(d.Limit).Leases {
		d.Cost = min(d.Cost, before.Cost) // a place that is to be given back is not renewed
	} else if ok {
		d.refused = d.refused || before.refused
		if before.Cost > 0 && before.drained.Before(d.drained) {
			d.drained = before.drained
		}
		const most = bucket.MaxCost * bucket.MaxCost
		d.Cost, d.operations = min(max(d.Cost+before.Cost, -most), most), d.operations+before.operations
		if before.since.After(d.since) {
			d.since = before.since
		}
	} else if !l.reserve(&d) {
		l.drop(d)
		return
	}
	l.owed[id] = d
}

func (l *ownShare) drop(d debt) { l.dropped.Add(d.operations) }

// reserve reports whether owed has room for a new entry. Any client can make up leases, so they have a separate
// bound and cannot displace owed tokens. The caller holds the lock.
func (l *ownShare) reserve(d *debt) bool {
	used := &l.tokens
	if d.Op().Needs() == bucket.LeaseHolder {
		used = &l.leases
	}
	if used.entries >= l.most.entries || used.bytes >= l.most.bytes {
		return false
	}
	used.entries, used.bytes = used.entries+1, used.bytes+debtBytes+int64(len(d.Key))
	return true
}

func (l *ownShare) takeOwed() map[owedID]debt {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.owed) == 0 {
		return nil
	}
	owed := l.owed
	l.paying.Store(int64(len(owed)))
	l.owed, l.leases, l.tokens = map[owedID]debt{}, amount{}, amount{}
	return owed
}

func (l *ownShare) len() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.owed) + int(l.paying.Load())
}
