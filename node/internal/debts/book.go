// Package debts keeps what a node owes to the owners of buckets: usage that a failure policy has allowed, and charges, refunds
// and releases that no owner has confirmed. Apart from those, it keeps the takes that the node has yet to cancel.
package debts

import (
	"cmp"
	"iter"
	"maps"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/internal/dedup"
	"github.com/tokenring/tokenring/node/internal/kinds"
)

// A Book queues the operations that a node has yet to deliver to their owners, in bounded memory. It is safe for concurrent use.
type Book struct {
	paying  atomic.Int64 // number of debts that are being delivered, between Withdraw and Done
	dropped atomic.Uint64

	mu     sync.Mutex // guards what follows
	owed   map[owedID]Debt
	leases amount // size of the entries of owed that renew or release a lease
	tokens amount // size of the other entries
	most   amount // maximum for leases, and separately for tokens

	unbilled      unbilled
	cancellations []Cancellation
}

// NewBook returns an empty book. The bounds apply separately to debts of tokens and of leases. If bytes is 0, only
// entries are bounded.
func NewBook(entries int, bytes int64) *Book {
	return &Book{owed: map[owedID]Debt{}, most: amount{entries, cmp.Or(bytes, math.MaxInt64)}}
}

// SetMaxBytes changes the memory limit that was passed to NewBook.
func (b *Book) SetMaxBytes(bytes int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.most.bytes = cmp.Or(bytes, math.MaxInt64)
}

// An amount measures entries of Book.owed.
type amount struct {
	entries int
	bytes   int64
}

// debtBytes is about the size of an entry of Book.owed without its key.
const debtBytes = 512

// An owedID is the key under which debts are summed up. A bucket has separate entries for its tokens, each lease, its
// pause, and each operation that was sent without a response.
type owedID struct {
	name, key string
	pause     bool
	lease     bucket.LeaseID
	period    bucket.PeriodID
	op        bucket.OpID
	slot      int64        // keeps different quota periods or parts of a sliding window apart: see Debt.slot
	limit     bucket.Limit // set if the check brings its own rate, since tokens of different rates cannot be added up
}

// Owe queues an operation for later delivery to its owner, unless it is of a kind that cannot be applied late.
func (b *Book) Owe(t bucket.Take) { b.OweAs(t, false) }

// OweAs is Owe for an operation that a store may have refused to write.
func (b *Book) OweAs(t bucket.Take, refused bool) { b.oweSince(t, time.Now(), refused) }

func (b *Book) oweSince(t bucket.Take, at time.Time, refused bool) {
	if t.Op().MayOwe() {
		t.Charge = !kinds.RowOf(t.Limit).Leases && t.Pause == 0
		t.Linked = false
		t.MaxWait = 0
		t.Held = false
		t.Locks = false
		b.Add(Debt{Take: t, operations: 1, OwedAt: at, first: at, drained: at, Refused: refused})
	}
}

// Add adds a debt to what is owed to its bucket. If there is no room, the debt is dropped.
func (b *Book) Add(d Debt) {
	id := owedID{name: d.Name, key: d.Key, pause: d.Pause > 0, lease: d.Lease, period: d.Period, op: d.ID, slot: d.slot()}
	if d.Replace && kinds.RowOf(d.Limit).Continuous {
		id.limit = d.Limit
	}
	if !d.Repeat {
		d.Expires = time.Time{}
	} else if d.Expires.IsZero() {
		d.Expires = time.Now().Add(dedup.DoubtFor)
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if before, ok := b.owed[id]; ok && id.pause {
		if before.pauseEnd().After(d.pauseEnd()) {
			d = before
		}
	} else if ok && kinds.RowOf(d.Limit).Leases {
		d.Cost = min(d.Cost, before.Cost) // a release (cost -1) wins over a renewal (cost 0) of the same lease
	} else if ok {
		d.Refused = d.Refused || before.Refused
		if before.Cost > 0 && before.drained.Before(d.drained) {
			d.drained = before.drained
		}
		const most = bucket.MaxCost * bucket.MaxCost
		d.Cost, d.operations = min(max(d.Cost+before.Cost, -most), most), d.operations+before.operations
		if before.first.Before(d.first) {
			d.first = before.first
		}
		if before.OwedAt.After(d.OwedAt) {
			d.OwedAt = before.OwedAt
		}
	} else if !b.reserve(&d) {
		b.drop(&d, "full")
		return
	}
	b.owed[id] = d
	b.noteOwed(&d)
}

// reserve reports whether owed has room for a new entry. Any client can make up leases, so they have a separate
// bound and cannot displace owed tokens. The caller holds the lock.
func (b *Book) reserve(d *Debt) bool {
	used := &b.tokens
	if d.Op().Needs() == bucket.LeaseHolder {
		used = &b.leases
	}
	if used.entries >= b.most.entries || used.bytes >= b.most.bytes {
		return false
	}
	used.entries, used.bytes = used.entries+1, used.bytes+debtBytes+int64(len(d.Key))
	return true
}

// Withdraw removes and returns all debts for delivery. The caller passes those that it cannot deliver to Add, and then
// calls Done. Until then, Len still counts the withdrawn debts.
func (b *Book) Withdraw() iter.Seq[Debt] {
	b.mu.Lock()
	defer b.mu.Unlock()
	owed := b.owed
	b.unbilled.paying, b.unbilled.owed = b.unbilled.owed, nil
	b.paying.Store(int64(len(owed)))
	b.owed = map[owedID]Debt{}
	b.leases = amount{}
	b.tokens = amount{}
	return maps.Values(owed)
}

// Done reports that each debt from Withdraw has been delivered, dropped or added again.
func (b *Book) Done() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.paying.Store(0)
	b.unbilled.paying = nil
}

// Len returns the number of debts.
func (b *Book) Len() int {
	b.mu.Lock()
	defer b.mu.Unlock()
	return len(b.owed) + int(b.paying.Load())
}

// Count returns how many debts match. The function is called with the lock held.
func (b *Book) Count(matches func(Debt) bool) (n int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, d := range b.owed {
		if matches(d) {
			n++
		}
	}
	return n
}

// Dropped returns how many operations were given up.
func (b *Book) Dropped() uint64 { return b.dropped.Load() }
