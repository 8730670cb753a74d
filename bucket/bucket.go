// Package bucket decides checks: it has the exact arithmetic of one token bucket, and a store that keeps
// millions of buckets in memory. Each node of the cluster has one such store.
//
// A bucket belongs to one limit and one key. Nothing fills it in the background: each check first adds the
// tokens that have come back since the last check. Tokens are counted in units so small that a whole number
// of them comes back in each nanosecond. So no fraction of a token is lost, and the state of a bucket is two
// integers: its units, and the time of the last check.
//
//	Take ── partition ──> shard: lock, read the clock, find, adopt a newer limit,
//	                             refill, decide, charge, unlock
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
// A new client is never refused for lack of room. At MaxKeys, or at four fifths of MaxBytes, it evicts the first of these
// that a sample of the store has:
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
//
// # Kinds of limits
//
// A limit is a rate (rate.go), a quota whose tokens all come back when a period ends (quota.go), a bound on the checks
// in progress (concurrent.go), or a sliding window (window.go). Each file implements the interface kind, and no other code
// asks which kind a limit has.
// All buckets lie in the same slice, so one kind costs the others nothing: each gives the level its own meaning, and
// leases stand in a map beside the slice. Only quotas and locks follow the time of day, by a Clock.
//
// To add a kind X:
//
//  1. Write X.go with a type XKind, its properties in a variable XInfo, and a constructor that puts
//     these into the params of a Limit. Embed tokenBased if the level is all the state of a bucket, or else kindDefaults.
//     The compiler names the missing methods.
//  2. Keep a list of expiry times, if the kind needs one, as leases in shard.held. The store already counts, sends and
//     drops those.
//  3. Add XInfo to the table kinds in kind.go.
//
// Its name is stored and sent to peers. Older releases reject it in [LimitOf], so it needs a new protocol version.
//
// A bucket's plan and billing day can change with each take: see plan.go and billing.go. For checks that find too few
// tokens, see reservation.go and lockout.go.
//
// # Merging
//
// Several copies of a bucket can meet: from the sides of a network partition, from replicas and from disks. So a bucket
// is a state-based CRDT. Its ledger has a counter for each [Writer], and [Store.Join] takes the later value of each
// counter. Usage is their sum. Most buckets have one writer, which their rule names, and need no ledger.
//
// Counters in each bucket were chosen over a record of sequence numbers in each partition. Such a record only says
// whether two copies have diverged; to add them up takes their common ancestor too, which would have to be replicated and
// stored. It also holds only for a whole partition, whereas transfers are cut short and buckets are evicted.
// docs/splits.md has the rules.
package bucket

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"strings"
	"time"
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

// A Take is one check as a store sees it. It carries the limit itself: the node that was asked has looked up
// its name, and a store knows no limits by name.
type Take struct {
	Partition int    // its number, below Config.Shards
	Name      string // of the limit; with Key it names the bucket
	Key       string
	Limit     Limit
	Version   uint64 // of Limit; a bucket adopts only a newer limit than its own
	Cost      int64  // tokens to take; 0 only looks, below 0 gives back
	// Own says that Limit comes from the limits of this node, not from the node that sent the check. The
	// bucket then adopts it in place of a different limit of the same version.
	Own bool
	// Charge takes the tokens even if the bucket has too few, since they were already spent. The check is denied
	// if the bucket then owes tokens.
	Charge bool
	// Replace decides the check by Limit, even if that of the bucket has a newer version. What was used stays: of a
	// quota its tokens, and of a rate the time until the bucket is full.
	Replace bool
	Lease   LeaseID // of a concurrent limit: names the place that is taken, renewed (cost 0) or given back (below 0)
	Repeat  bool    // the take may have been applied already, so only a receiver that knows ids may get it
	// Planned says that Limit can change without a new version: by a plan, a billing day or an override that expires. The
	// bucket adopts it, and keeps the tokens that were used.
	Planned bool

	// The billing day and the plan that the caller has named. Stores ignore both. The owner needs them to choose from its
	// own limit, which may be newer.
	AnchorDay uint8
	Plan      string

	// DryCost makes a peek a dry run: it gets the verdict, RetryAfter and Wait of a take with this cost.
	DryCost int64
	// MaxWait lets a take of a rate reserve tokens that come back within that time, and within Options.MaxWait.
	MaxWait time.Duration

	Since  int64    // Unix nanoseconds of the edit that made Limit, rounded down to seconds; 0 if that is not known
	Period PeriodID // of a refund: the period in which its tokens were taken; 0 for the current one
	ID     OpID     // lets another node or Redis apply the take once, however often it arrives

	// Age is how long ago a client was told that the operation is owed, or 0. Refunds and resets may have overtaken it.
	Age time.Duration
	// Applied is what an earlier attempt of a charge has cost. Cost is 0 then.
	Applied int64
}

// An OpID names one operation that is sent over the network. The zero OpID names none.
type OpID struct {
	Stream uint64 // random, for one sender and one receiver
	Seq    uint64 // counts the operations of the stream from 1

	// Only the sender knows these.
	To   uint64 // boot of the receiver
	Sent int64  // of a Repeat: Unix nanoseconds, no later than the first attempt
}

// An Outcome is the answer of a store to one check: a decision, or an error that says why there is none.
type Outcome struct {
	Decision
	Err error
	Usage
}

func (o *Outcome) set(r *response) { o.Decision, o.Usage = r.Decision, Usage{r.Used, r.Period} }

// fill decodes the take into a zero request.
func (t *Take) fill(req *request) {
	req.Op, req.Charge, req.Own, req.Replace, req.Planned = t.Op(), t.Charge, t.Own, t.Replace, t.Planned
	req.Limit, req.Version, req.Since = t.Limit, t.Version, t.Since
	req.Cost, req.DryCost, req.MaxWait, req.Age, req.Applied = t.Cost, t.DryCost, t.MaxWait, t.Age, t.Applied
	req.Lease, req.Period = t.Lease, t.Period
}

func (t *Take) request() *request {
	var req request
	t.fill(&req)
	return &req
}

// Asks reports whether the take can be denied for lack of tokens or slots: it consumes them, or is a dry run of that.
func (t *Take) Asks() bool { return t.DryCost > 0 || t.Op().Consumes() }

// Wanted returns the cost of the take, or that of its dry run.
func (t *Take) Wanted() int64 { return t.Cost + t.DryCost }

// Misses reports whether the take is a refund of tokens that no longer count in the period of the quota l at now. It then
// changes nothing.
func (t *Take) Misses(l Limit, now time.Time) bool { return t.request().Misses(l, now) }
