package bucket

import (
	"cmp"
	"context"
	"hash/maphash"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tokenring/tokenring/bucket/internal/algo"
	"github.com/tokenring/tokenring/bucket/internal/calendar"
)

// Config configures a Store. Zero values select the defaults.
type Config struct {
	Shards  int           // number of partitions; default 1
	MaxKeys int           // most owned buckets, and separately most replica buckets (but see Elastic); default 1 000 000
	IdleTTL time.Duration // time without checks after which a bucket that never refills is dropped; default 1 h

	// MaxBytes bounds the memory of all buckets with their keys and leases: those of owned partitions, of replicas, and
	// those set aside for merging (see NewStash). 0 means no bound.
	MaxBytes int64
	// Elastic lets the store exceed MaxKeys in two cases, instead of evicting: for buckets that another store
	// transfers, and for new keys of a limit that has too small a share of the store.
	Elastic bool

	Clock   *Clock        // wall clock for quotas and lockouts; default: the system clock
	Passive bool          // all partitions start as replicas, and decide nothing until Hold is called
	MaxGap  time.Duration // a longer time between two calls of Tick is a stall, which stops decisions; 0 for no bound
}

func (c Config) withDefaults() Config {
	c.Shards = cmp.Or(c.Shards, 1)
	c.MaxKeys = cmp.Or(c.MaxKeys, 1_000_000)
	c.IdleTTL = cmp.Or(c.IdleTTL, time.Hour)
	if c.Clock == nil {
		c.Clock = NewClock(time.Now)
	}
	return c
}

// Store keeps buckets in memory. Its methods may be called concurrently.
type Store struct {
	maxKeys      int64
	idleTTL      int64 // nanoseconds
	start        time.Time
	clock        *calendar.Clock
	seed         maphash.Seed
	shards       []shard
	writers      *writers
	strays       *strayLimiter
	currentLimit atomic.Pointer[func(*Take)]            // looks up the current limit of a key: see FollowEdits
	isAtRisk     atomic.Pointer[func(name string) bool] // reports whether an edited limit would lose billed usage: see SpareUsage
	findErasure  atomic.Pointer[func(string, Limit) (int64, bool)]
	divider      atomic.Pointer[Divider]

	elastic     bool
	budget      *budget // memory accounting; this and losses are shared with the store that NewStash returns
	losses      *losses
	parent      *Store // if NewStash created this store, the store that it belongs to; otherwise nil
	victims     [3]victimPool
	refusedKeys refusedKeys
	// marked has one bit per partition. It is set if the partition is a replica that has lost usage through eviction: see
	// Incomplete. In a stash (buckets set aside for merging), it is set if the partition has yet to be sent to its owner.
	marked []atomic.Uint64
	// hasFreeBuckets is set if over a tenth of the buckets in the last eviction sample had no usage, so that room can be
	// made without losing any.
	hasFreeBuckets atomic.Bool

	keptWriters    atomic.Int64 // how many former owners keep a separate usage counter, or -1 for all: see AllowCompaction
	lastCompaction atomic.Int64

	keys             keyCounter // buckets of owned partitions, including those being handed over
	replicaKeys      keyCounter // buckets of replica partitions
	borrowed         keyCounter // how many owned buckets were admitted above the bounds: see mayBorrow
	borrowedByBilled keyCounter // keys of invoiced quotas admitted above the bounds since the store last had room
	frozenShards     keyCounter // number of partitions whose decisions Freeze has stopped
	maxGap           int64
	lastTick         atomic.Int64
	ignoresStalls    atomic.Bool
	// pending has, for each of the two replicas, one bit per partition that is set while changes wait to be sent.
	pending      [Slots][]atomic.Uint64
	hasNewChange atomic.Bool   // a change was queued for a replica since AwaitChange last checked
	hasWaiter    atomic.Bool   // a goroutine is waiting in AwaitChange
	wakeup       chan struct{} // wakes that goroutine; buffers one signal

	droppedFull       atomic.Uint64
	droppedUsed       *atomic.Uint64 // dropped buckets that had usage; shared with the store that NewStash returns
	droppedTombstones atomic.Uint64  // records of refunds, resets and releases that were dropped for lack of room
	droppedSpares     atomic.Uint64  // evicted buckets that were only backups: see Stats.Spares
	nextShard         atomic.Uint64  // the shard that the sweep visits next

	stop     chan struct{}
	stopOnce sync.Once
	running  sync.WaitGroup
}

// New returns an empty store. Call Start to drop expired buckets in the background.
func New(c Config) *Store {
	c = c.withDefaults()
	s := &Store{
		maxKeys:     int64(c.MaxKeys),
		idleTTL:     int64(c.IdleTTL),
		start:       time.Now(),
		clock:       (*calendar.Clock)(c.Clock),
		seed:        maphash.MakeSeed(),
		shards:      make([]shard, c.Shards),
		writers:     newWriters(c.Shards),
		strays:      newStrayLimiter(c.MaxKeys),
		droppedUsed: new(atomic.Uint64),
		maxGap:      int64(c.MaxGap),
		stop:        make(chan struct{}),
		wakeup:      make(chan struct{}, 1),

		elastic: c.Elastic,
		budget:  newBudget(c.MaxBytes),
		losses:  &losses{all: map[class]*Loss{}, omitted: map[omissionID]Omission{}},
		marked:  make([]atomic.Uint64, c.Shards/64+1),
	}
	s.keptWriters.Store(-1)
	for slot := range s.pending {
		s.pending[slot] = make([]atomic.Uint64, c.Shards/64+1)
	}
	accounts := make([]shardAccount, c.Shards)
	for i := range s.shards {
		accounts[i].store = s
		s.shards[i].account = &accounts[i]
		if c.Passive {
			s.shards[i].role = roleReplica
		}
	}
	return s
}

// A keyCounter counts buckets, including those for which room is reserved but which are not inserted yet.
type keyCounter = atomic.Int64

// now reads the store's monotonic clock.
func (s *Store) now() calendar.Moment {
	return calendar.Moment{Mono: int64(time.Since(s.start)), Clock: s.clock, Start: &s.start}
}

// Clock returns the wall clock that the store uses for quotas and lockouts.
func (s *Store) Clock() *Clock { return (*Clock)(s.clock) }

// hash returns the hash of a key for a shard's hash table. Leaving out the limit's name causes few collisions: the
// buckets of one key lie in different shards, unless their limits are configured to share a partition (colocated).
func (s *Store) hash(key string) uint32 {
	h := maphash.String(s.seed, key)
	return uint32(h ^ h>>32)
}

// Take decides one check and updates its bucket. If Outcome.Err is ErrNotHeld, ErrFrozen or ErrFull, nothing was
// decided or charged. An operation that the kind of limit does not support is denied: see [Mismatch]. Take
// ignores Take.Linked: see [Store.TakeAll].
func (s *Store) Take(t *Take) (o Outcome) {
	if !t.Op().Fits(t.Limit) {
		return Outcome{Decision: Mismatch(t.Limit)}
	}
	if t.Advisory {
		return s.takeAdvisory(t)
	}
	hash := s.hash(t.Key)
	existed, grown := s.takeExisting(t, hash, &o)
	if !existed {
		grown = s.takeNew(t, hash, &o)
	}
	if grown > 0 {
		s.makeRoomAfter(t, &o, existed, grown)
	}
	return o
}

// takeExisting decides a check whose bucket exists, and returns by how many bytes the bucket has grown. Done is false
// if there is no such bucket. It is true if o has a decision or an error.
func (s *Store) takeExisting(t *Take, hash uint32, o *Outcome) (done bool, grown int64) {
	sh := &s.shards[t.Partition]
	sh.mu.Lock()
	defer sh.mu.Unlock() // front ends recover from panics, which must not leave the partition locked
	// The clock is read under the lock, so that time never goes back from one check of a bucket to the next.
	now := s.now()
	o.Err = s.checkDeciding(sh, now)
	if o.Err != nil {
		return true, 0
	}
	if i := sh.find(hash, t.Name, t.Key); i >= 0 {
		return true, sh.apply(i, t, now, o)
	}
	return false, 0
}

// takeNew decides a check whose bucket was not found, and returns by how many bytes the store has grown. It reserves
// room before it locks the shard, because eviction may lock any shard.
func (s *Store) takeNew(t *Take, hash uint32, o *Outcome) (grown int64) {
	if !s.needsBucket(t) {
		o.set(t, new(t.request().DecideFull(s.now())), "")
		return 0
	}
	r, ok := s.reserveRoom(t, hash, false)
	if !ok {
		o.Err = ErrFull
		return 0
	}
	return s.takeReserved(t, hash, r, o)
}

// A room is a reservation of space for one new bucket. Store.keys already counts that bucket.
type room struct {
	flags uint8 // eviction flags that the new bucket gets: flagProbation, flagDisplacing and partBits
	freed int64 // bytes that were evicted for it
}

// reserveRoom reserves room for the new bucket of a take. It fails only for a quota that is kept for invoices. The caller holds no
// lock. holdsRoom says that the caller has already reserved room for another bucket, and not inserted it yet.
func (s *Store) reserveRoom(t *Take, hash uint32, holdsRoom bool) (r room, ok bool) {
	if algo.Limit(t.Limit).KeepsUsage() {
		return r, s.admitBilled(t, hash)
	}
	r.flags, r.freed = s.reserveForNewKey(new(s.classOf(t)), holdsRoom)
	return r, true
}

// takeReserved inserts a bucket for which room is reserved, and decides the check. It cancels the reservation if it
// inserts nothing. It returns by how many bytes the store has grown, less the bytes that were freed for the bucket.
func (s *Store) takeReserved(t *Take, hash uint32, r room, o *Outcome) (grown int64) {
	sh := &s.shards[t.Partition]
	sh.mu.Lock()
	defer sh.mu.Unlock()
	now := s.now()
	o.Err = s.checkDeciding(sh, now)
	if o.Err != nil {
		s.keys.Add(-1)
		return 0
	}
	i := sh.find(hash, t.Name, t.Key)
	if i >= 0 { // another check has created the bucket while the shard was unlocked
		s.keys.Add(-1)
	} else {
		i = len(sh.entries)
		grown = sh.insertFull(t, hash, r.flags, now)
	}
	return grown + sh.apply(i, t, now, o) - r.freed
}

// makeRoomAfter evicts buckets, if necessary, after the operation t has added bytes to the store. The caller holds no
// lock.
func (s *Store) makeRoomAfter(t *Take, o *Outcome, existed bool, grown int64) {
	// Two kinds of growth may use the budget's headroom, and evict only above MaxBytes itself. One is an existing quota that grows
	// after a failover or at the end of a period. The other is an invoiced quota, for which admitBilled has reserved room.
	existingQuota := existed && t.Limit.IsQuota() && o.LockedFor == 0
	if existingQuota || algo.Limit(t.Limit).KeepsUsage() {
		s.enforceBudget()
		return
	}
	if existed && s.budget.reached(90) { // for a new bucket, reserveForNewKey has recorded the growth
		s.victims[poolOwned].recordGrowth(new(s.classOf(t)))
	}
	s.evictForGrowth(t, grown)
}

// insertFull inserts a new bucket with all its tokens for the key of a take, and returns its size in bytes.
func (s *shard) insertFull(t *Take, hash uint32, flags uint8, now calendar.Moment) int64 {
	b := newEntry(hash, algo.Rule{Limit: algo.Limit(t.Limit), Version: t.Version, Name: t.Name, Writer: s.writer}, t.Key)
	b.Fill(now)
	b.flags = flags
	return s.insert(b)
}

// needsBucket reports whether an operation on a key without a bucket has to create one.
func (s *Store) needsBucket(t *Take) bool {
	op := t.Op()
	if op.Restores() {
		return s.needsTombstone(t, op)
	}
	return op == OpCharge || op == OpPause || (op.Consumes() && t.Cost <= t.Limit.Burst())
}

// needsTombstone reports whether a refund, reset, unlock or release has to be recorded although its key has no bucket.
// A merge may still bring earlier usage, which the operation must then cancel. Without room, the record is dropped.
func (s *Store) needsTombstone(t *Take, op Op) bool {
	keepsLedgers := s.writers.used.Load()
	hasNoEffect := op == OpRefund && !algo.Limit(t.Limit).KeepsCredit()
	if !keepsLedgers || hasNoEffect {
		return false
	}
	if !s.fitsTombstone() {
		s.droppedTombstones.Add(1)
		return false
	}
	return op != OpRelease || s.strays.admit(0, s.now())
}

// fitsTombstone reports whether a bucket can be added without evicting one that has usage.
func (s *Store) fitsTombstone() bool {
	withinBounds := s.keys.Load() < s.keyBound() && !s.budget.reached(100)
	if withinBounds || s.hasFreeBuckets.Load() {
		return true
	}
	return s.overloaded() && s.mayBorrow()
}

// Stats says how many buckets the store has, and how many it has dropped.
type Stats struct {
	Keys   int    // buckets of owned partitions
	Copies int    // buckets of replicas, whose partitions other nodes own
	Full   uint64 // dropped buckets that were full, so nothing was lost
	Lossy  uint64 // dropped buckets that had usage: evicted at MaxKeys or MaxBytes, or idle for IdleTTL
	// Tombstones counts refunds, resets and releases whose record was dropped for lack of room. A merge with an older
	// version of their bucket can undo them.
	Tombstones uint64
	// Spares counts the buckets that were evicted at MaxBytes, and that had been set aside (see NewStash) only as a
	// backup in case another node fails. See KeepsUsage.
	Spares uint64
}

// Stats returns the store's counts.
func (s *Store) Stats() Stats {
	return Stats{
		Keys: int(s.keys.Load()), Copies: int(s.replicaKeys.Load()), Full: s.droppedFull.Load(), Lossy: s.droppedUsed.Load(),
		Tombstones: s.droppedTombstones.Load() + s.strays.refused.Load(), Spares: s.droppedSpares.Load(),
	}
}

// Start runs the sweep, which drops expired buckets, in the background until Close.
func (s *Store) Start() {
	s.running.Go(func() {
		tick := time.NewTicker(sweepTick)
		defer tick.Stop()
		perTick := len(s.shards)/int(sweepRound/sweepTick) + 1
		for {
			select {
			case <-s.stop:
				return
			case <-tick.C:
				s.Sweep(perTick)
			}
		}
	})
}

// Close stops the sweep and waits until it has ended. It may be called twice.
func (s *Store) Close(context.Context) error {
	s.stopOnce.Do(func() { close(s.stop) })
	s.running.Wait()
	return nil
}

// MaxKeys returns Config.MaxKeys.
func (s *Store) MaxKeys() int { return int(s.maxKeys) }

// Shards returns the number of partitions.
func (s *Store) Shards() int { return len(s.shards) }
