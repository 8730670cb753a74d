// Package redisstore keeps token buckets in Redis, for nodes that run with a Redis backend or use Redis as
// their failure policy. It makes the same decisions as package bucket. A Lua script makes them on Redis's own
// clock.
//
//	Take ── key ──> server: queue ──> one pipeline of up to 512 checks ──> lua/take.lua
//
// A check is one call of the script by its hash (EVALSHA). The script reads the bucket, refills it, decides,
// charges, and sets when the key expires. That takes one round trip, and Redis runs no other command
// meanwhile. Each new connection loads the script first. If Redis still does not know it, the check is sent
// again with the whole script (EVAL), since nothing was charged. So is one that it refuses by its clock: see
// clock.go. One whose write it refuses is sent again as a dry run: see refusal.go.
// No other check is sent twice, because the first one may have been charged. So the retries of
// go-redis are off, and the caller gets the error. The caller may repeat a take that has an id: the script
// applies each id once.
//
// Checks share round trips without a timer. Each server has a queue and two connections. If a connection is
// idle, a check is sent at once. Checks that arrive while both are busy leave together in the next pipeline.
// All checks of one call that go to the same server travel in one pipeline, so they are decided in their
// order.
//
// # Connections
//
// Connections are opened in the background, and each attempt may take 5 s: DNS, TCP, TLS, AUTH, SELECT and
// loading the script. So Config.Timeout bounds only the round trip of a check. A connection that fails or times
// out is replaced at once. Idle ones are probed, which also loads the script again after SCRIPT FLUSH.
//
// If a server has no connection, checks wait for one. Once an attempt has failed or Config.Timeout has passed,
// they fail at once until there is one. A server that cannot be reached is tried again every 50 ms. If an
// attempt gets no answer, another one starts beside it every 500 ms.
//
// # Servers
//
// A single URL is one server. Several URLs are shards. Rendezvous hashing over their addresses assigns each
// bucket to one shard, whatever the order of the list. For a Redis Cluster, this package loads the hash
// slots of the nodes in the background (CLUSTER SLOTS), and follows redirections (MOVED, ASK).
//
// Each server has its own connections, so a slow or dead one delays only checks for its own buckets. That is
// why go-redis's own ring and cluster clients do not send the checks:
//
//   - Both wait for the slowest server of a pipeline.
//   - If a shard does not answer, the ring gives its keys to the others, where each bucket starts full again.
//   - The cluster client repeats commands that have timed out.
//
// # Keys
//
// A bucket is a Redis hash with the key "tokenring{}:" + limit + "\0" + key. Limit and key may have any
// bytes; lua/rate.lua names the fields. The empty braces make Redis Cluster hash the whole key, so a client
// cannot choose its slot with braces of its own. Two deployments of Tokenring must not share a database.
//
// Quotas, windows and concurrency limits have their kind before the colon. A lock is a field of its bucket's hash, since a
// second key could be in another slot.
//
// Plans and billing add fields to the same hash, and keep it for longer. Limits without them get neither. [Store.Usage]
// finds the keys of a quota with SCAN, over a connection of its own. The hash "tokenring{}gaps" is no bucket: see [Store.SwapGaps].
//
// # Units
//
// The script counts tokens in units as package bucket does, but with microseconds. Take a rate of n tokens in
// d microseconds and reduce the fraction n/d. One token is then d units, and n units come back in each
// microsecond. Lua's numbers are doubles, which are exact for integers up to 2^53. So Supports refuses a
// burst of more than 2^51 units and a rate of more than 2^51 units a microsecond. Durations are rounded up to
// whole microseconds. When a bucket gets a new version of its limit, its deficit may be rounded up by what
// comes back in less than a microsecond.
//
// A full bucket is not stored, unless it remembers a plan, a period or a lock. The key of a bucket expires when the bucket is full again, rounded up to a
// millisecond. If it never refills, the key expires after a time without checks. Redis's clock is a wall
// clock. If it is set back, buckets do not refill until it has caught up; if it is set forward, they refill
// too early. Redis 5 is the oldest version that works.
//
// Stability: this package is a building block of Tokenring. Its exported names keep working, but most programs should start with
// [github.com/tokenring/tokenring/transport/client] to call a cluster, or [github.com/tokenring/tokenring/transport/embedded] to run a node.
package redisstore

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/logging"

	"github.com/tokenring/tokenring/bucket"
)

// ErrClosed is the error of a check that comes after Close.
var ErrClosed = errors.New("redis store is closed")

// errOpen is the placeholder in the outcome of a check that has no result yet.
var errOpen = errors.New("not answered")

// Config says how a Store is built. Zero values stand for the defaults.
type Config struct {
	// URL names the servers: redis://, rediss:// or unix://. Several URLs, separated by commas, are shards. A
	// Redis Cluster is redis+cluster:// with the addresses of some nodes.
	URL     string
	Timeout time.Duration // for a round trip, and for the wait for a connection; default 100 ms
	IdleTTL time.Duration // time without checks after which a bucket that never refills is dropped; default 1 h
	Logger  *slog.Logger  // logs why checks are not decided, at most every ten seconds; nil logs nothing
}

func (c Config) withDefaults() Config {
	if c.Timeout == 0 {
		c.Timeout = 100 * time.Millisecond
	}
	if c.IdleTTL == 0 {
		c.IdleTTL = time.Hour
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	return c
}

// router finds the server that has a bucket.
type router interface {
	server(ctx context.Context, key string) (*server, error)
	all(ctx context.Context) ([]*server, error)
	layout(ctx context.Context) (layout, error)
	start()
	close()
}

// Store decides checks in Redis. Its methods may be called concurrently.
type Store struct {
	router router
	idle   int64 // IdleTTL in milliseconds
	shared *shared

	uptime atomic.Pointer[func() time.Duration] // time since the node has had all edits of limits (see Informed), or nil

	gapsConn spare // the connection for SwapGaps
}

// shared is what all servers of a store use together.
type shared struct {
	timeout        time.Duration // Config.Timeout
	connectTimeout time.Duration // timeout for opening a connection
	probeEvery     time.Duration // between two probes of a server
	script         *redis.Script
	clock          func(context.Context, redis.Pipeliner) *redis.TimeCmd // reads the clock that the script uses, for listings
	failures       failureLog
	refused        map[string]*atomic.Uint64 // counts of refused writes, by error code
	running        sync.WaitGroup            // goroutines that connect or send checks
}

// silenceLibrary turns off go-redis's log. It runs only once, since it writes a global variable that running stores read.
var silenceLibrary = sync.OnceFunc(logging.Disable)

// New returns a store for the servers of the URL. It does not connect: see Start. It also turns off
// go-redis's own log for the whole process, since callers get every error.
func New(c Config) (*Store, error) {
	c = c.withDefaults()
	addrs, err := parseURL(c.URL)
	if err != nil {
		return nil, err
	}
	silenceLibrary()
	s := &Store{
		idle: max(1, c.IdleTTL.Milliseconds()),
		shared: &shared{
			timeout: c.Timeout, connectTimeout: max(connectTimeout, c.Timeout), probeEvery: probeEvery,
			script: redis.NewScript(source), failures: failureLog{log: c.Logger}, refused: newRefusalCounts(),
			clock: func(ctx context.Context, pipe redis.Pipeliner) *redis.TimeCmd { return pipe.Time(ctx) },
		},
	}
	if addrs.cluster != nil {
		s.router = newCluster(addrs.cluster, s.shared)
	} else {
		s.router = newShards(addrs.servers, s.shared)
	}
	return s, nil
}

// Start connects to all servers in the background, and keeps the connections open until Close. It does not
// wait. Without Start, the first check for a server has the same effect.
func (s *Store) Start() { s.router.start() }

// Close refuses new checks, lets those that wait be answered, and closes the connections. It waits for that
// until ctx is done. It may be called twice.
func (s *Store) Close(ctx context.Context) error {
	s.router.close()
	s.gapsConn.close(&s.shared.running)
	done := make(chan struct{})
	go func() {
		s.shared.running.Wait()
		close(done)
	}()
	select {
	case <-done:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Take decides takes[i] and writes the result to out[i]. Out must be at least as long as takes. Take returns
// when all checks are decided or ctx is done. A check that was not sent before ctx was done is not charged.
func (s *Store) Take(ctx context.Context, takes []bucket.Take, out []bucket.Outcome) {
	c := &call{store: s, ctx: ctx, out: out, open: len(takes), done: make(chan struct{})}
	for i := range out[:len(takes)] {
		out[i] = bucket.Outcome{Err: errOpen}
	}
	if len(takes) == 0 {
		return
	}
	groups := make(map[*server][]*job, 1)
	for i := range takes {
		j := &job{call: c, index: i, key: storeKey(&takes[i]), take: takes[i]}
		// An operation that does not fit its kind of limit is refused without asking Redis. Each kind has its own Redis keys, so
		// the stored bucket cannot be of another kind.
		if t := &takes[i]; !t.Op().Fits(t.Limit) {
			j.finish(bucket.Outcome{Decision: bucket.Mismatch(t.Limit)})
		} else if sv, err := s.prepare(j); err != nil {
			j.finish(bucket.Outcome{Err: err})
		} else {
			groups[sv] = append(groups[sv], j)
		}
	}
	for sv, jobs := range groups {
		sv.add(jobs)
	}
	select {
	case <-c.done:
	case <-ctx.Done():
		c.leave()
	}
}

// Deduplicates tells a node that the store applies each bucket.OpID once.
func (*Store) Deduplicates() {}

func (s *Store) prepare(j *job) (*server, error) {
	if err := j.call.ctx.Err(); err != nil {
		return nil, err
	}
	sv, err := s.router.server(j.call.ctx, j.key)
	if err != nil {
		return nil, err
	}
	sv.anticipateRefusal(j)
	return sv, j.encode(sv.clock.at(time.Now()))
}

// A call is one call of Take. Its caller may return before all checks are answered. After that, out is not
// written any more.
type call struct {
	store *Store
	ctx   context.Context // of the caller
	done  chan struct{}   // closed when all checks are answered

	mu   sync.Mutex // guards all fields below
	out  []bucket.Outcome
	open int
	left bool
}

// leave writes the error of the context to all checks without an answer, since the caller returns now.
func (c *call) leave() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.left = true
	for i := range c.out {
		if c.out[i].Err == errOpen {
			c.out[i].Err = c.ctx.Err()
		}
	}
}

// A job is one check on its way to a server.
type job struct {
	call    *call
	index   int // position of the check in the call of Take
	key     string
	args    []any       // arguments of the script
	take    bucket.Take // a copy, since the caller may return first
	refusal error       // why Redis has refused to write; the job is a dry run then
	period  period      // for a quota, the period that args was encoded for
	expires bool        // Redis must not apply the check after its deadline: see hasDeadline
	retimed bool        // it was already resent once with the time that Redis had returned
	asking  bool        // sent with ASKING, to a cluster node that is still importing the slot
	hops    int         // how many redirections it has followed
}

// encode sets the arguments of the script for a time on the clock of Redis.
func (j *job) encode(now time.Time) (err error) {
	if j.args, err = j.call.store.scriptArgs(&j.take, now); err != nil {
		return err
	}
	if j.refusal != nil {
		j.args[chargeArg] = readOnly // Redis refuses writes, and without this flag the script writes even for a peek
	}
	if j.take.Limit.IsQuota() {
		j.period = periodAt(j.take.Limit, now)
	}
	j.expires = hasDeadline(&j.take)
	return nil
}

// finish answers the check. It is called once for each job.
func (j *job) finish(o bucket.Outcome) {
	if j.refusal != nil {
		o = j.unwritten(o)
	}
	c := j.call
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.left {
		c.out[j.index] = o
	}
	c.open--
	if c.open == 0 {
		close(c.done)
	}
}
