package bucket

import (
	"slices"
	"unique"
	"unsafe"
)

// A rule is a limit with its name and version. Buckets of one limit share their rule, which costs each of
// them one word.
type rule struct {
	Limit
	version uint64
	name    string // of the limit
	writer  Writer // who changed the bucket last
}

// A cell is the state of one bucket. It takes 32 bytes, which leaves half of a cache line for the key. Its methods change
// nothing but the cell and the clock's record of periods, and calls for one cell must not overlap.
type cell struct {
	level level
	rule  unique.Handle[rule]
	more  *annex // nil for most rates
}

// An annex has what does not fit into a cell. A rate with a short key and one writer needs none.
type annex struct {
	key string // see LongKey
	// The ledger is rewritten only when it has to be. What the level lacks beyond it was taken by the writer in the
	// bucket's rule, so a take changes neither it nor the ledger of a replica. It has no leases here.
	ledger  Ledger
	written int64 // Unix nanoseconds of the last take of a quota, or the writer's last stamp of a lease
	rare    *rare
}

// rare has the fields that few annexes need.
type rare struct {
	history History
	lock    *Lock // it is replaced, never changed
	lists   *leaseLists
}

// leaseLists has the leases of a concurrency limit, or the hits of a window.
type leaseLists struct {
	held     leases // they expire on the monotonic clock
	released leases // tombstones, which expire by Unix time
}

// newCell returns a cell without a level: call Fill or Import next.
func newCell(r unique.Handle[rule], longKey string) cell {
	if longKey == "" {
		return cell{rule: r}
	}
	return cell{rule: r, more: &annex{key: longKey}}
}

// Fill makes a new bucket full.
func (b *cell) Fill(now moment) { b.level = full(b.rule.Value().Limit, now) }

// LongKey returns the key for which the caller has no room. It never changes, so it may be read from a copy of the cell at
// any time.
func (b *cell) LongKey() string {
	if b.more == nil {
		return ""
	}
	return b.more.key
}

func (b *cell) kind() *kindInfo { return b.rule.Value().kind() }

// deficit returns the units that the bucket lacked at its last refill.
func (b *cell) deficit() int64 { return b.rule.Value().capacity() - b.level.units }

func (b *cell) written() int64 {
	if b.more == nil {
		return 0
	}
	return b.more.written
}

func (b *cell) annex() *annex {
	if b.more == nil {
		b.more = new(annex)
	}
	return b.more
}

func (b *cell) rare() rare {
	if b.more == nil || b.more.rare == nil {
		return rare{}
	}
	return *b.more.rare
}

func (b *cell) setRare(r rare) {
	switch {
	case r == rare{}:
		if b.more != nil {
			b.more.rare = nil
		}
	case b.annex().rare == nil:
		b.more.rare = new(r)
	default:
		*b.more.rare = r
	}
}

// Clone returns a copy of the bucket that shares no mutable memory with it.
func (b cell) Clone() cell {
	if b.more != nil {
		r := b.rare()
		if r.lists != nil {
			r.lists = &leaseLists{slices.Clone(r.lists.held), slices.Clone(r.lists.released)}
		}
		b.more = new(*b.more)
		b.more.rare = nil
		b.setRare(r)
	}
	return b
}

// HeapBytes returns the memory that the cell points to, with the average slack of size classes.
func (b *cell) HeapBytes() int64 {
	a := b.more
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
			n += unsafe.Sizeof(*r.lists) + uintptr(cap(r.lists.held)+cap(r.lists.released))*unsafe.Sizeof(lease{})
		}
	}
	return int64(n)
}

func textBytes(length int) uintptr { return uintptr(length+length/8+7) &^ 7 }

// Extras returns what the bucket adds to a message beyond a plain one: a number of leases, and bytes of text.
func (b *cell) Extras() (leases, bytes int) {
	if b.more == nil {
		return 0, 0
	}
	return len(b.held()) + len(b.released()), len(b.more.key) + len(b.more.ledger) + len(b.history())
}
