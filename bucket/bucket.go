// Package bucket is the in-memory store of a Tokenring node. It keeps millions of buckets, and decides checks against
// them. A bucket is the state of one key under one limit: a rate, a quota, a sliding window or a concurrency limit.
//
// Start with [New], [NewLimit] and [Store.Take]. A [Take] is one operation on a bucket, and an [Outcome] is its result.
// Most other methods of [Store] serve replication, persistence and usage reports.
//
// # Reading the code
//
// An algorithm transforms one bucket and reports what has changed. Only the store locks, replicates and evicts:
//
//	Store.Take ──> shard: lock, read the clock, find ──> algo.Cell.Apply ──> shard.commit, unlock
//
// The algorithms are in internal/algo, the merge rules in internal/ledger, and the periods of quotas in internal/calendar.
//
//	Job                        Files
//	deciding a check           store.go, then commit.go; linked.go, advisory.go, prefetch.go
//	public types               take.go, op.go, limit.go, period.go, state.go
//	hash table, ownership      shard.go, role.go
//	replication, on the owner  tracking.go, journal.go
//	replication, on a replica  transfer.go, follow.go
//	merging                    join.go, writers.go, stash.go, strays.go
//	expiry and memory          sweep.go, budget.go, capacity.go
//	eviction                   evict.go, then victims.go, choose.go, growth.go, sample.go, class.go
//	billing and persistence    billed.go, report.go, omissions.go, unsaved.go
//
// # Shards
//
// The store has one shard for each partition of the key space, each with its own lock. A shard keeps its buckets in a
// slice, and finds them through a hash table with open addressing. Each process picks a random seed for the hash, so
// clients cannot choose keys that collide. The slice keeps the other jobs cheap: the background sweep walks over it,
// eviction picks a random position in it, and removal moves the last bucket into the gap.
//
// A decision takes 60 ns, half of it for reading the clock. With a million keys it takes at least four times as long,
// because of cache misses for the shard, the index and the bucket. That is why a bucket and its key fit into one cache line.
//
// A full bucket has all its tokens and can be recreated from its limit, so the sweep drops it. The exception is a
// tombstone: a full bucket that records a refund, reset or release, so that a merge with older state cannot undo it. A
// bucket that never refills is dropped after a time without checks. A new bucket is counted against MaxKeys before its
// shard is locked, so eviction never locks two shards of a store together.
//
// # Replication
//
// On each node, a partition is owned ("held" in exported names), frozen (paused, as for a handover), or a replica
// ("copy"). Only an owned partition decides checks, and its role is read under the same lock as the bucket. The owner
// tracks the unsent changes for up to two replicas on other nodes. So it keeps deciding while its buckets are handed
// over:
//
//	owner: Track ── Changes, repeatedly ──> replica: Begin, Install ..., Complete
//	owner: Freeze ── Changes, the last ──> replica: Install, Hold      owner: Release
//
// One of the replicas can be ordered: it keeps its buckets at the same slice positions as the owner. Its changes are
// then sent as positions and token counts instead of keys, which costs much less: see [Journal].
//
// # Eviction
//
// A new key never evicts the usage of a billed quota, which is one whose usage is kept for invoices (Billing.Keep): see
// billed.go. Keys of other limits are never refused for lack of room. At MaxKeys, or at four fifths of MaxBytes, a new
// key evicts from the first of these groups that a sample of the store contains. The growing limits are those that get
// most of the new keys.
//
//  1. Full buckets, then tombstones.
//  2. Barely used buckets of another limit that has filled the store, until the growing limits have nearly as many.
//  3. The least used buckets of the growing limits, if those have 15 % of the store. Buckets that are exhausted or have
//     a lease qualify only if they were created while the store was nearly full.
//  4. Buckets of another limit that were created by evicting buckets of that same limit, and are not exhausted.
//  5. Nothing: an Elastic store exceeds MaxKeys by up to a fifth, until the growing limits have their share.
//  6. The least used buckets of the growing limits, or of others if those are small. Exhausted buckets go last.
//
// So a flood of new keys evicts its own buckets (invariant I11 in docs/internals/architecture.md), and a limit still
// works in a store that another limit has filled. Sampling was chosen over a queue for each limit, which would cost
// memory in every bucket and time in every take. One sample serves for 256 evictions.
//
// Transfers into an Elastic store are bounded only by MaxBytes, and only a flood makes the store shrink afterwards. At
// MaxBytes, replicas and the stash (buckets set aside for merging: see [Store.NewStash]) lose their least used buckets
// before owned partitions do. [Store.Incomplete] lists the replicas that have lost usage.
//
// Stability: this package is a building block of Tokenring. Its exported names keep working, but most programs should start with
// [github.com/tokenring/tokenring/transport/client] to call a cluster, or [github.com/tokenring/tokenring/transport/embedded] to run a node.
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

// DigestPrefix begins every key that is the hash of another text: see KeyOf.
const DigestPrefix = "sha256:"

// KeyOf turns any text into a valid key. A text that is too long or is not UTF-8 is replaced by its SHA-256 digest.
func KeyOf(text string) string {
	if len(text) <= MaxKeyBytes && utf8.ValidString(text) {
		return text
	}
	return Digest(text)
}

const digestBytes = len(DigestPrefix) + 2*sha256.Size

// Digest returns the hashed key for a text: DigestPrefix, followed by the text's SHA-256 in lower-case hexadecimal.
func Digest(text string) string {
	sum := sha256.Sum256([]byte(text))
	return string(hex.AppendEncode(append(make([]byte, 0, digestBytes), DigestPrefix...), sum[:]))
}

// IsDigest reports whether a key has the form that Digest returns.
func IsDigest(key string) bool {
	return len(key) == digestBytes && strings.TrimRight(key, "0123456789abcdef") == DigestPrefix
}
