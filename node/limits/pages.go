package limits

import (
	"iter"
	"slices"
)

// Edits are divided into shards by their hash. A node that catches up sends a digest of each shard, and gets only the
// shards that differ, a page at a time.
const shards = 256

// hashedEdits returns what edits does, each entry after its hash. It can leave out the layers.
func (s *Set) hashedEdits(layered bool) iter.Seq2[uint64, *Entry] {
	return func(yield func(uint64, *Entry) bool) {
		for _, l := range s.limits {
			if l.entry.Version > 0 && !yield(l.entry.hash(), &l.entry) {
				return
			}
			for _, o := range l.overrides.all {
				if o.entry.Version > 0 && !yield(o.hash, &o.entry) {
					return
				}
			}
			for y := range l.layers.all {
				if layered && !yield(y.hash, &y.entry) {
					return
				}
			}
		}
	}
}

func shardOf(hash uint64) int { return int(hash >> 32 % shards) }

func (s *Set) shardDigests(layered bool) []uint64 {
	digests := make([]uint64, shards)
	for hash := range s.hashedEdits(layered) {
		digests[shardOf(hash)] ^= hash
	}
	return digests
}

// ShardDigests returns a digest of each shard of the edits, for Page at another node.
func (r *Registry) ShardDigests() []uint64 { return r.Set().shardDigests(r.sharesLayers()) }

// Page returns a message with the edits of the shards that differ from another node's digests, or nil if there are
// none. It begins at the shard from, and takes whole shards up to the size of a message. next is where the following
// page begins, or 0 after the last one.
func (r *Registry) Page(theirs []uint64, from int) (page []byte, next int) {
	set, layered := r.Set(), r.sharesLayers()
	ours := set.shardDigests(layered)
	var differing [shards][]*Entry
	for hash, e := range set.hashedEdits(layered) {
		if shard := shardOf(hash); shard >= from && (len(theirs) != shards || theirs[shard] != ours[shard]) {
			differing[shard] = append(differing[shard], e)
		}
	}
	var edits []Entry
	size := 0
	for shard, entries := range differing {
		if size > maxMessageBytes && len(entries) > 0 {
			next = shard
			break
		}
		for _, e := range entries {
			edits, size = append(edits, *e), size+e.size()
		}
	}
	edits = slices.Collect(r.sendable(slices.Values(edits)))
	if len(edits) == 0 {
		return nil, next
	}
	return set.encode(message{Edits: edits, Offers: set.offers()}), next
}
