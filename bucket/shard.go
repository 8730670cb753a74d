package bucket

import (
	"strings"
	"sync"
	"unique"

	"github.com/tokenring/tokenring/bucket/internal/algo"
	"github.com/tokenring/tokenring/bucket/internal/ledger"
)

// maxInlineKey is the longest key, in bytes, that is stored inside an entry rather than on the heap. The key of an IPv6
// network fits.
const maxInlineKey = 24

// entry is one bucket in a shard. It takes 64 bytes, one cache line, so that a decision has one cache miss for the
// whole bucket.
type entry struct {
	algo.Cell
	hash uint32
	// On a replica, tag is the value of shard.transfer when the bucket was last received. On the owner, it is the index
	// of the bucket's last journal entry, which a later change may overwrite.
	tag       uint16
	flags     uint8 // a bit for each replica that lacks the last change; also partBits, flagProbation, flagDisplacing
	keyLen    uint8 // length of inlineKey, or longKey; the highest bit is unsavedBit
	inlineKey [maxInlineKey]byte
}

const (
	// longKey in entry.keyLen says that the key is too long for inlineKey, and is stored in the Cell.
	longKey = 127
	// unsavedBit in entry.keyLen says that the bucket has changed since it was last written to the log on disk.
	unsavedBit = 128
)

func newEntry(hash uint32, r algo.Rule, key string) entry {
	return newEntryWithRule(hash, unique.Make(r), key)
}

func newEntryWithRule(hash uint32, r unique.Handle[algo.Rule], key string) entry {
	if len(key) > maxInlineKey {
		return entry{Cell: algo.NewCell(r, strings.Clone(key)), hash: hash, keyLen: longKey} // cloned, or it could keep a large message alive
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

// A bucketID identifies a bucket by the name of its limit and its key, so it is valid in any store.
type bucketID struct{ name, key string }

func (b *entry) id() bucketID { return bucketID{b.Rule.Value().Name, b.key()} }

// is reports whether b is the bucket of this limit and key.
func (b *entry) is(name, key string) bool {
	if b.keyLen&^unsavedBit == longKey {
		return b.LongKey() == key && b.Rule.Value().Name == name
	}
	return string(b.inlineKey[:b.keyLen&^unsavedBit]) == key && b.Rule.Value().Name == name
}

// indexSlot is an element of a shard's hash table: the hash of a bucket, and its position in entries plus one. A free
// slot has pos 0. Since the hash is stored here, probing need not read the buckets that it skips.
type indexSlot struct{ hash, pos uint32 }

const minSlots = 8

// shard holds the buckets of one partition. It takes two cache lines, and the first has all the fields that a lookup
// needs.
type shard struct {
	mu      sync.Mutex  // guards all fields below
	index   []indexSlot // hash table over entries; its length is a power of two, and at most 3/4 of it is used
	entries []entry

	role     role
	tracked  uint8  // where changes are sent: a combination of trackByKey, trackLog and trackJournal
	transfer uint16 // on a replica, identifies the current full transfer; received buckets get it as entry.tag

	partition uint16 // number of this partition; set only while there is a journal
	layout    uint16 // changes with each removal, since that moves a bucket to another position

	journal   *Journal // changes for the replica that gets them by bucket index instead of by key; or nil
	journaled int      // the journal's replica has been sent entries[:journaled]; later buckets are new to it
	replicas  [Slots]*replicaTracker
	sender    uint64 // on a replica that gets changes by bucket index, the node that sends them; otherwise 0

	writer  ledger.Writer // id under which this owner records usage for merges; 0 if it records none
	account *shardAccount
	unsaved uint64 // bit n is set if a bucket at a position i with i%64 == n may have its unsavedBit set
}

// Bits of shard.tracked.
const (
	trackByKey   = 1<<Slots - 1 // one bit for each of the two replicas, set if it gets changes by key
	trackLog     = 1 << 6       // changes are marked for the log on disk: see TrackUnsaved
	trackJournal = 1 << 7       // one replica gets changes by bucket index, through the journal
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

// insert adds a bucket that is not in the shard yet, and returns its size in bytes.
func (s *shard) insert(b entry) int64 {
	if 4*(len(s.entries)+1) > 3*len(s.index) {
		s.rehash(max(2*len(s.index), minSlots))
	}
	if len(s.entries) == cap(s.entries) {
		// The slice grows by an eighth, because doubling would leave a third of the memory unused.
		s.reallocate(len(s.entries) + len(s.entries)/8 + 4)
	}
	b.tag, s.sender = s.transfer, 0
	s.entries = append(s.entries, b)
	s.link(b.hash, uint32(len(s.entries)))
	return s.accountChange(footprint{}, b.footprint())
}

// remove drops the bucket at position i, and moves the last bucket to that position.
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
	case 2*last+8 < cap(s.entries): // shrink, since the memory budget does not count unused capacity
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

// slotsFor returns the length of the index that this number of buckets needs.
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

// slotOf returns the index slot that points to the bucket at position i.
func (s *shard) slotOf(i int) uint32 {
	mask := uint32(len(s.index) - 1)
	at := s.entries[i].hash & mask
	for s.index[at].pos != uint32(i+1) {
		at = (at + 1) & mask
	}
	return at
}

// unlink frees a slot of the index by backward-shift deletion: it moves back the slots that linear probing had pushed
// past it. So no lookup ends early, and no deletion markers pile up.
func (s *shard) unlink(gap uint32) {
	mask := uint32(len(s.index) - 1)
	for i := (gap + 1) & mask; s.index[i].pos != 0; i = (i + 1) & mask {
		// The slot may move into the gap, unless its probe sequence starts after the gap.
		if (i-s.index[i].hash)&mask >= (i-gap)&mask {
			s.index[gap] = s.index[i]
			gap = i
		}
	}
	s.index[gap] = indexSlot{}
}
