// Package bucket is the in-memory store of a node, which keeps millions of buckets. A bucket belongs to one limit and one key.
//
// An algorithm transforms one bucket and reports what has changed. Only the store locks, replicates and evicts:
//
//	Store.Take ──> shard: lock, read the clock, find ──> algo.Cell.Apply ──> shard.commit, unlock
//
// The algorithms are in internal/algo, the rules of [Store.Join] in internal/ledger, and periods in internal/calendar.
//
// The store has one shard for each partition, each with its own lock. A shard has its buckets in a slice, and
// an index that finds them: a hash table with open addressing. Each process picks a random seed for the hash,
// so clients cannot choose keys that collide. The slice keeps the other jobs cheap: the sweep walks over it,
// eviction picks a random position in it, and removal moves the last bucket into the gap.
//
// A decision takes 60 ns, half of it for reading the clock. With a million keys it takes at least four times
// as long, since it waits for memory: for the shard, the index and the bucket. That is why a bucket and its
// key fit into one cache line.
//
// A full bucket can be made again from its limit, so the sweep drops it, unless it is a tombstone that a merge
// may need. A bucket that never refills is dropped after a time without checks. A new bucket reserves its place in the
// count of keys before its shard is locked, so no two shards of a store are ever locked together.
//
// Each partition has a role at a node: held, frozen, or a copy. Only a held one decides, and the role is read
// under the same lock as the bucket. For each of up to two copies at other nodes, the partition notes which
// changes have not been sent there. So it goes on deciding while its buckets move to another node:
//
//	holder: Track ── Changes, again and again ──> copy: Begin, Install ..., Complete
//	holder: Freeze ── Changes, the last ──> copy: Install, Hold      holder: Release
//
// One of the copies can have its buckets in the order of the holder. Its changes are then noted as positions and
// levels, which costs much less: see Journal.
//
// # Eviction
//
// Billed usage is not evicted for a new key: see billed.go. Any other client is never refused for lack of room. At MaxKeys, or at
// four fifths of MaxBytes, it evicts the first of these that a sample of the store has:
//
//  1. Full buckets, then tombstones.
//  2. Barely used buckets of another limit that has filled the store, until the growing limits have nearly as many.
//  3. The least used buckets of the growing limits, those with most of the new keys, if they have 15 % of the store. Buckets
//     that are exhausted or have a lease only count if they were made while the store was crowded.
//  4. Buckets of another limit that have displaced their own kind, and are not exhausted.
//  5. Nothing: an Elastic store exceeds MaxKeys by up to a fifth, until the growing limits have their share.
//  6. The least used buckets of the growing limits, or of others if those are small. Exhausted ones go last.
//
// So a flood evicts itself (I11), and a limit still works in a store that another one has filled. A sample was chosen over
// a queue for each limit, since that would cost memory in every bucket and time in every take. One sample
// serves for 256 evictions.
//
// Transfers into an Elastic store are bounded by MaxBytes alone, and only a flood makes the store shrink afterwards. At
// MaxBytes, stashes and replicas lose their least used buckets before owned partitions do, and such a replica is
// [Store.Incomplete].
package bucket

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"strings"
	"unicode/utf8"
)

// ErrKey is wrapped by every error about a key.
var ErrKey = errors.New("invalid key")

// MaxKeyBytes is the longest key, in bytes.
const MaxKeyBytes = 1024

// DigestPrefix is how a key begins that stands for another text: see KeyOf.
const DigestPrefix = "sha256:"

// KeyOf returns a text as a key. One that is too long or is not UTF-8 is replaced by its SHA-256 digest.
func KeyOf(text string) string {
	if len(text) <= MaxKeyBytes && utf8.ValidString(text) {
		return text
	}
	return Digest(text)
}

const digestBytes = len(DigestPrefix) + 2*sha256.Size

// Digest returns the key that stands for a text: DigestPrefix and its SHA-256 in lower-case hexadecimal.
func Digest(text string) string {
	sum := sha256.Sum256([]byte(text))
	return string(hex.AppendEncode(append(make([]byte, 0, digestBytes), DigestPrefix...), sum[:]))
}

// IsDigest reports whether a key has the form that Digest returns.
func IsDigest(key string) bool {
	return len(key) == digestBytes && strings.TrimRight(key, "0123456789abcdef") == DigestPrefix
}
