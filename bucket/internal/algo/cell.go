package algo

import (
	"slices"
	"unique"
	"unsafe"

	"github.com/tokenring/tokenring/bucket/internal/calendar"
	"github.com/tokenring/tokenring/bucket/internal/ledger"
)

// A Rule is a limit with its name, its version and other data that many buckets have in common. Rules are interned, so
// each bucket needs only one pointer for its rule.
type Rule struct {
	Limit
	Version uint64
	Name    string        // name of the limit
	Writer  ledger.Writer // id of the owner that changed the bucket last, under which merges count its usage
	Tiers   Tiers
}

// A Cell is the state of one bucket. It takes 32 bytes, which leaves half of a cache line for the key. Its methods
// change only the cell and the clock's record of the latest period. They are not safe for concurrent use on one cell.
type Cell struct {
	Level Level
	Rule  unique.Handle[Rule]
	ext   *extension // nil for most rates
}

// An extension has the fields of a bucket that do not fit into a Cell. A rate with a short key and no merge records needs
// none.
type extension struct {
	key string // a key that is too long for the store's entry: see LongKey
	// ledger has a usage counter for each owner, for merges, and no leases. Usage that Cell.Level shows and these
	// counters lack belongs to Rule.Writer. So an ordinary take need not rewrite the ledger, here or on a replica.
	ledger  ledger.Text
	written int64 // Unix nanoseconds of the last take of a quota, or the writer's latest lease timestamp
	rare    *rareFields
}

// rareFields has the fields that few buckets need, so that an extension stays small.
type rareFields struct {
	history History
	lock    *lockState // immutable, so that clones can share it
	lists   *leaseLists
}

// leaseLists has the leases of a concurrency limit, or the hits of a window.
type leaseLists struct {
	held     ledger.Leases // active leases; they expire on the monotonic clock
	released ledger.Leases // tombstones of released leases; they expire by Unix time
}

// NewCell returns a bucket whose token count is not set yet: call Fill or Import next.
func NewCell(r unique.Handle[Rule], longKey string) Cell {
	if longKey == "" {
		return Cell{Rule: r}
	}
	return Cell{Rule: r, ext: &extension{key: longKey}}
}

// Fill makes a new bucket full.
func (b *Cell) Fill(now calendar.Moment) { b.Level = full(b.Rule.Value().Limit, now) }

// LongKey returns the key that was passed to NewCell because it is too long for the store's entry. It never changes, so
// it may be read from a copy of the cell at any time.
func (b *Cell) LongKey() string {
	if b.ext == nil {
		return ""
	}
	return b.ext.key
}

func (b *Cell) kind() *kindInfo { return b.Rule.Value().kind() }

// Deficit returns how many units the bucket was below full at its last refill.
func (b *Cell) Deficit() int64 { return b.Rule.Value().capacity() - b.Level.units }

// HasPlenty reports whether a rate or a quota has at least half of its tokens left. If so, the last take cannot have
// exhausted the bucket: the same cost would fit again.
func (b *Cell) HasPlenty() bool { return !b.kind().hasLeases && b.Level.units >= b.Deficit() }

func (b *Cell) written() int64 {
	if b.ext == nil {
		return 0
	}
	return b.ext.written
}

func (b *Cell) ensureExt() *extension {
	if b.ext == nil {
		b.ext = new(extension)
	}
	return b.ext
}

func (b *Cell) rare() rareFields {
	if b.ext == nil || b.ext.rare == nil {
		return rareFields{}
	}
	return *b.ext.rare
}

func (b *Cell) setRare(r rareFields) {
	switch {
	case r == rareFields{}:
		if b.ext != nil {
			b.ext.rare = nil
		}
	case b.ensureExt().rare == nil:
		b.ext.rare = new(r)
	default:
		*b.ext.rare = r
	}
}

// Clone returns a copy of the bucket that shares no mutable memory with it.
func (b Cell) Clone() Cell {
	if b.ext != nil {
		r := b.rare()
		if r.lists != nil {
			r.lists = &leaseLists{slices.Clone(r.lists.held), slices.Clone(r.lists.released)}
		}
		b.ext = new(*b.ext)
		b.ext.rare = nil
		b.setRare(r)
	}
	return b
}

// HeapBytes estimates the heap memory that the cell points to, including the allocator's rounding to size classes.
func (b *Cell) HeapBytes() int64 {
	a := b.ext
	if a == nil {
		return 0
	}
	n := unsafe.Sizeof(*a) + textBytes(len(a.key)) + textBytes(len(a.ledger))
	if r := a.rare; r != nil {
		n += unsafe.Sizeof(*r) + textBytes(len(r.history))
		if r.lock != nil {
			n += unsafe.Sizeof(*r.lock)
		}
		if r.lists != nil {
			n += unsafe.Sizeof(*r.lists) + uintptr(cap(r.lists.held)+cap(r.lists.released))*unsafe.Sizeof(ledger.Lease{})
		}
	}
	return int64(n)
}

func textBytes(length int) uintptr { return uintptr(length+length/8+7) &^ 7 }

// Extras returns how much larger than a plain bucket this one is in a message: its number of leases, and its bytes of
// key, ledger and history.
func (b *Cell) Extras() (leases, bytes int) {
	if b.ext == nil {
		return 0, 0
	}
	return len(b.held()) + len(b.released()), len(b.ext.key) + len(b.ext.ledger) + len(b.history())
}
