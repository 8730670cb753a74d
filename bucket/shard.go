package bucket

import (
	"strings"
	"sync"
	"unique"

	"github.com/tokenring/tokenring/bucket/internal/algo"
	"github.com/tokenring/tokenring/bucket/internal/ledger"
)

// maxInlineKey is the longest key that a bucket has in itself. The key of an IPv6 network fits.
const maxInlineKey = 24

// entry is one bucket in a shard. It takes 64 bytes, one cache line, so that a decision waits for memory once
// and not for each field.
type entry struct {
	algo.Cell
	hash      uint32
	tag       uint16 // in a copy, the number of the transfer that brought the bucket last; else see shard.step
	flags     uint8  // a bit for each replica that has noted a change and not sent it yet; and partBits, late, displacing
	keyLen    uint8  // length of the key, or longKey; and unsavedBit
	inlineKey [maxInlineKey]byte
}

const (
	longKey    = 127
	unsavedBit = 128
)

func newEntry(hash uint32, r algo.Rule, key string) entry {
	return newEntryWithRule(hash, unique.Make(r), key)
}

func newEntryWithRule(hash uint32, r unique.Handle[algo.Rule], key string) entry {
	if len(key) > maxInlineKey {
		return entry{Cell: algo.NewCell(r, strings.Clone(key)), hash: hash, keyLen: longKey} // key may be part of a large message
	}
	b := entry{Cell: algo.NewCell(r, ""), hash: hash}
	b.keyLen = uint8(copy(b.inlineKey[:], key))
	return b
}

func (b *entry) key() string {
	if b.keyLen&^unsavedBit == longKey {
		return b.LongKey()
	}
	return string(b.inlineKey[:b.keyLen&^unsavedBit])
}

// A bucketID names a bucket in any store.
type bucketID struct{ name, key string }

func (b *entry) id() bucketID { return bucketID{b.Rule.Value().Name, b.key()} }

// is reports whether b is the bucket of this limit and key.
func (b *entry) is(name, key string) bool {
	if b.keyLen&^unsavedBit == longKey {
		return b.LongKey() == key && b.Rule.Value().Name == name
	}
	return string(b.inlineKey[:b.keyLen&^unsavedBit]) == key && b.Rule.Value().Name == name
}

// indexSlot is an element of the index: the hash of a bucket, and its position in entries plus one. A free slot
// has pos 0. With the hash here, a search need not read the buckets that it passes.
type indexSlot struct{ hash, pos uint32 }

const minSlots = 8

// shard holds the buckets of one partition. It takes two cache lines, and the first has all that finding a
// bucket needs.
type shard struct {
	mu      sync.Mutex  // guards all fields below
	index   []indexSlot // finds entries by hash; its length is a power of two, and at most three quarters are used
	entries []entry

	role     role
	tracked  uint8  // who follows the changes
	transfer uint16 // in a copy, the number of the present transfer

	partition uint16 // of this partition, if a replica is kept in order
	layout    uint16 // changes with each removal

	journal   *Journal // for the replica that is kept in order
	journaled int      // how many buckets, from the front of entries, that replica has been told of
	replicas  [Slots]*replicaTracker
	sender    uint64 // of a copy in order: from whom it takes steps; else 0

	writer  ledger.Writer // of the partition while it is owned here; 0 if it keeps no ledgers
	account *shardAccount
	unsaved uint64 // bit n is set if a bucket at a position n modulo 64 may have its unsavedBit
}

// Bits of shard.tracked.
const (
	trackByKey   = 1<<Slots - 1 // replicas that get changes by name
	trackLog     = 1 << 6       // see TrackUnsaved
	trackJournal = 1 << 7       // one replica is kept in order
)

// find returns the position of the bucket of this limit and key, or -1.
func (s *shard) find(hash uint32, name, key string) int {
	if len(s.index) == 0 {
		return -1
	}
	mask := uint32(len(s.index) - 1)
	for i := hash & mask; s.index[i].pos != 0; i = (i + 1) & mask {
		if at := int(s.index[i].pos) - 1; s.index[i].hash == hash && s.entries[at].is(name, key) {
			return at
		}
	}
	return -1
}

// insert adds a bucket that is not in the shard yet, and returns its size.
func (s *shard) insert(b entry) int64 {
	if 4*(len(s.entries)+1) > 3*len(s.index) {
		s.rehash(max(2*len(s.index), minSlots))
	}
	if len(s.entries) == cap(s.entries) {
		// It grows by an eighth: doubling would leave a third of the memory unused.
		s.reallocate(len(s.entries) + len(s.entries)/8 + 4)
	}
	b.tag, s.sender = s.transfer, 0
	s.entries = append(s.entries, b)
	s.link(b.hash, uint32(len(s.entries)))
	return s.accountChange(footprint{}, b.footprint())
}

// remove drops the bucket at position i and moves the last one into its place.
func (s *shard) remove(i int) {
	s.sender = 0
	s.accountChange(s.entries[i].footprint(), footprint{})
	s.unlink(s.slotOf(i))
	last := len(s.entries) - 1
	if i != last {
		s.index[s.slotOf(last)].pos = uint32(i + 1)
		s.entries[i] = s.entries[last]
		s.unsaved |= s.unsaved >> (last % 64) & 1 << (i % 64)
	}
	s.entries[last] = entry{}
	s.entries = s.entries[:last]
	switch {
	case last == 0:
		s.entries, s.index = nil, nil
	case 2*last+8 < cap(s.entries): // the budget does not count unused capacity
		s.reallocate(last + last/8 + 4)
		if slots := slotsFor(cap(s.entries)); slots < len(s.index) {
			s.rehash(slots)
		}
	}
}

func (s *shard) reallocate(capacity int) {
	moved := make([]entry, len(s.entries), capacity)
	copy(moved, s.entries)
	s.entries = moved
}

// slotsFor returns the length of an index for so many buckets.
func slotsFor(buckets int) int {
	slots := minSlots
	for 4*buckets > 3*slots {
		slots *= 2
	}
	return slots
}

func (s *shard) rehash(slots int) {
	s.index = make([]indexSlot, slots)
	for i := range s.entries {
		s.link(s.entries[i].hash, uint32(i+1))
	}
}

func (s *shard) link(hash, pos uint32) {
	mask := uint32(len(s.index) - 1)
	i := hash & mask
	for s.index[i].pos != 0 {
		i = (i + 1) & mask
	}
	s.index[i] = indexSlot{hash, pos}
}

// slotOf returns the slot of the bucket at position i.
func (s *shard) slotOf(i int) uint32 {
	mask := uint32(len(s.index) - 1)
	at := s.entries[i].hash & mask
	for s.index[at].pos != uint32(i+1) {
		at = (at + 1) & mask
	}
	return at
}

// unlink frees a slot and moves entries back that had been pushed past it. So no search ends early, and no
// markers for deleted entries pile up.
func (s *shard) unlink(gap uint32) {
	mask := uint32(len(s.index) - 1)
	for i := (gap + 1) & mask; s.index[i].pos != 0; i = (i + 1) & mask {
		// The entry may move into the gap, unless its search starts after the gap.
		if (i-s.index[i].hash)&mask >= (i-gap)&mask {
			s.index[gap] = s.index[i]
			gap = i
		}
	}
	s.index[gap] = indexSlot{}
}
