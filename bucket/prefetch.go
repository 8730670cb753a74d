package bucket

import (
	"runtime"

	"github.com/tokenring/tokenring/bucket/internal/algo"
)

// A lookup has two cache misses, for the index and for the entry, and each lock operation keeps the CPU from starting
// on the next lookup meanwhile. So a batch first reads that memory for several buckets, with all their shards locked
// and no lock operation in between. The misses then overlap, and the decisions find everything in the cache.

const (
	// PrefetchSize is the most buckets whose memory is read together. Processors overlap about that many reads.
	PrefetchSize = 16
	// minPrefetch is the number of buckets below which too few reads would overlap to justify the additional locking.
	minPrefetch = 3
)

// A prefetch holds the locks of the shards whose buckets are being read into the CPU cache.
type prefetch struct {
	shards [PrefetchSize]*shard
	at     [PrefetchSize]uint32 // each bucket's index in shard.entries, or its key's hash until readIndexes replaces that
	n      int
}

// add locks a shard and adds it. It skips a shard that is already locked, so holding several locks cannot deadlock.
func (p *prefetch) add(sh *shard, at uint32) {
	if sh.mu.TryLock() {
		p.shards[p.n], p.at[p.n] = sh, at
		p.n++
	}
}

// readIndexes replaces each hash with the bucket position in the first hash table slot that a lookup would probe. That
// is usually the wanted bucket.
func (p *prefetch) readIndexes() {
	for i, sh := range p.shards[:p.n] {
		if len(sh.index) > 0 {
			p.at[i] = sh.index[p.at[i]&uint32(len(sh.index)-1)].pos - 1
		}
	}
}

// readEntries reads both ends of each bucket, which may lie in two cache lines.
func (p *prefetch) readEntries() {
	var sum int64
	for i, sh := range p.shards[:p.n] {
		if at := p.at[i]; at < uint32(len(sh.entries)) {
			sum += int64(sh.entries[at].inlineKey[maxInlineKey-1])
			if sh.entries[at].Level == (algo.Level{}) {
				sum++
			}
		}
	}
	runtime.KeepAlive(sum) // or the compiler would remove the reads
	p.readLongKeys()
}

// readLongKeys loads into the CPU cache the keys that are too long to be stored inline, such as Envoy descriptors and
// digests. Reaching each costs two more cache misses.
func (p *prefetch) readLongKeys() {
	var sum byte
	for i, sh := range p.shards[:p.n] {
		if at := p.at[i]; at < uint32(len(sh.entries)) {
			if key := sh.entries[at].LongKey(); key != "" {
				sum += key[0]
			}
		}
	}
	runtime.KeepAlive(sum)
}

func (p *prefetch) unlock() {
	for _, sh := range p.shards[:p.n] {
		sh.mu.Unlock()
	}
}

// Prefetch loads the buckets of the first PrefetchSize takes into the CPU cache, which speeds up calls of Take that
// follow immediately. It changes nothing.
func (s *Store) Prefetch(takes []Take) {
	if len(takes) < minPrefetch {
		return
	}
	var p prefetch
	defer p.unlock()
	for i := range min(len(takes), PrefetchSize) {
		p.add(&s.shards[takes[i].Partition], s.hash(takes[i].Key))
	}
	p.readIndexes()
	p.readEntries()
}

// prefetchSteps is Prefetch for the buckets of a replica that changes from the owner are about to update.
func (s *Store) prefetchSteps(steps []Step) {
	if len(steps) < minPrefetch {
		return
	}
	var p prefetch
	defer p.unlock()
	for _, t := range steps[:min(len(steps), PrefetchSize)] {
		p.add(&s.shards[t.Partition], uint32(t.Position()))
	}
	p.readEntries()
}
