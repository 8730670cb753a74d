// Package redisgaps tracks the gaps in usage reports when the buckets are stored in Redis. A gap is a time span in
// which allowed checks of a quota that is used for billing (one with keep_usage) may be missing from the report.
//
// While Redis is unreachable, a node answers checks by their failure policy, and has to write their usage to Redis
// later. If the node stops before it has written that usage, the usage is lost. So each node publishes a status that
// says which usage it has yet to write. The statuses and the known gaps form a CRDT (the "register" in the code), which
// is stored as one record in Redis. A node that cannot write usage cannot write that record either, so it then sends
// its copy to the other members, which store it on its behalf.
package redisgaps

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/node/members"
	"github.com/tokenring/tokenring/node/replication"
	"github.com/tokenring/tokenring/node/usage"
	"github.com/tokenring/tokenring/transport/internal/survey"
)

const (
	syncInterval    = time.Second            // how often a node syncs its record of possibly missing usage with Redis
	minRedisTimeout = time.Second            // lower bound for the timeout of one sync with Redis
	peerTimeout     = 500 * time.Millisecond // timeout for exchanging the record of possibly missing usage with the other members
	pendingInterval = 200 * time.Millisecond // how often a usage report polls while usage is still being written
)

// Redis stores the cluster's record of possibly missing usage. redisstore.Store implements it.
type Redis interface {
	// SwapGaps replaces the stored record with next if it equals old. With an empty next it only reads. It returns the
	// record as it is afterwards, and the time on the Redis server.
	SwapGaps(ctx context.Context, old, next []byte) (stored []byte, now time.Time, err error)
}

// Config describes the node for which a Tracker works.
type Config struct {
	ID           string
	Incarnation  uint64
	Redis        Redis
	RedisTimeout time.Duration      // timeout for one sync with Redis; values below a second count as a second
	Joined       func() bool        // reports whether the node has joined, and so has the cluster's edits of limits
	Limits       func() *limits.Set // returns the current limits
	// Unbilled returns the time spans in which this node has allowed usage of quotas with keep_usage that it has yet to
	// write to Redis, or has dropped.
	Unbilled func() []bucket.Omission
}

// A Tracker keeps one node's copy of the cluster's record of possibly missing usage in sync with Redis and the other
// members.
type Tracker struct {
	Book *replication.BillingBook // the parameters under which quotas have counted usage; stored in Redis with the gaps

	config  Config
	cluster *survey.Cluster
	wasRead atomic.Bool // set once this node has learned from Redis which quotas have billed usage
	topic   *survey.Topic[json.RawMessage, response]

	cancel  context.CancelFunc // stops the sync loop; nil before Start
	running sync.WaitGroup

	// Only the sync loop uses these, and Stop after it.
	disk        Disk // nil without a data directory
	onDiskError func(error)
	isOnDisk    bool

	mu            sync.Mutex // guards the fields below
	register      *replication.SharedGaps
	stored        []byte    // the encoded record of possibly missing usage in Redis, as of the last complete sync
	storedVersion uint64    // the version of this node's copy (the field register) that stored contains completely
	foundAt       time.Time // since when Redis is known to have that record; zero if it is not
	active        bool      // this process has had a quota with keep_usage, so it publishes which usage it has yet to write
}

// A response is what a member returns when another node sends it the record of possibly missing usage: its own copy,
// with the sender's merged in.
type response struct {
	Incarnation uint64          `json:"boot"`
	Register    json.RawMessage `json:"register"`
}

// New returns a Tracker. Call Serve next.
func New(c Config) *Tracker {
	t := &Tracker{config: c, register: replication.NewSharedGaps(c.ID, c.Incarnation)}
	t.Book = t.register.Follow(c.Limits)
	return t
}

// Serve connects the Tracker with the other members. Call it before the peer port is served.
func (t *Tracker) Serve(cluster *survey.Cluster) {
	t.cluster = cluster
	t.topic = survey.Register(cluster, "gaps", peerTimeout, t.serve)
}

// Start syncs the record of possibly missing usage with Redis in the background, until Stop.
func (t *Tracker) Start() {
	ctx, cancel := context.WithCancel(context.Background())
	t.cancel = cancel
	t.running.Go(func() { t.syncLoop(ctx) })
}

// Stop reports to the other members and to Redis that this node is stopping, and which usage it has failed to write to
// Redis. Call it after the node's last attempt to write that usage. It does nothing if Start was not called.
func (t *Tracker) Stop(ctx context.Context) {
	if t.cancel == nil {
		return
	}
	t.cancel()
	t.running.Wait()
	t.mu.Lock()
	t.register.Stop()
	t.mu.Unlock()
	active, _ := t.updateStatus(true)
	if active {
		t.syncWithMembers(ctx)
		_, err := t.syncWithRedis(ctx) // if this write fails, the other members write this node's final status to Redis later
		t.syncWithDisk(err)
	}
}

// Gaps returns the time spans in which the usage report of a limit may lack allowed checks. It is a [usage.GapSource].
//
// With s.Await it queries Redis and the other members, and waits briefly for usage that is still being written.
// Otherwise it uses only what this node already knows, and ignores usage whose write to Redis has been pending for just
// a moment.
func (t *Tracker) Gaps(ctx context.Context, s usage.Scope) []usage.Interval {
	began := time.Now()
	if !s.Await {
		return t.knownGaps(s, began.Add(-replication.GapPatience))
	}
	isPending := func(gap usage.Interval) bool { return gap.Reason == usage.Pending }
	for {
		gaps := t.queryGaps(ctx, s, began)
		if !slices.ContainsFunc(gaps, isPending) || time.Since(began) >= replication.GapPatience {
			return gaps
		}
		select {
		case <-ctx.Done():
			return gaps
		case <-time.After(pendingInterval):
		}
	}
}

// Accept records that an operator accepts a gap (a time span in which usage may be missing), so that it no longer marks
// usage reports as incomplete. It returns once the acceptance has been sent to the other members and stored in Redis.
func (t *Tracker) Accept(ctx context.Context, id string, a usage.Acceptance) (usage.Interval, error) {
	// Read Redis first, because the operator may have got the id from another node, and this one may not know it yet.
	// If Redis is down, the second sync below reports the error.
	_, _ = t.syncWithRedis(ctx)
	t.mu.Lock()
	gap, err := t.register.Accept(id, a.By, a.Reason)
	t.mu.Unlock()
	if err != nil {
		return gap, err
	}
	if err := t.Publish(ctx); err != nil {
		return gap, fmt.Errorf("%w: %w", usage.ErrNotSaved, err)
	}
	return gap, nil
}

// Publish sends the record of possibly missing usage to the other members, and stores it in Redis.
func (t *Tracker) Publish(ctx context.Context) error {
	t.updateStatus(false)
	t.syncWithMembers(ctx)
	_, err := t.syncWithRedis(ctx)
	return err
}

// knownGaps returns the time spans in which usage of a limit may be missing, as far as this node already knows. It
// ignores usage that a running node has yet to write to Redis, if that write has been pending only since after owedBy.
func (t *Tracker) knownGaps(s usage.Scope, owedBy time.Time) []usage.Interval {
	t.mu.Lock()
	defer t.mu.Unlock()
	return append(t.register.Gaps(s.Limit, owedBy), t.register.EditGaps(s)...)
}

// queryGaps fetches current data, and returns the gaps (time spans in which usage may be missing) of a limit, or of all
// limits if s.Limit is "". For a quota with keep_usage, a member that does not respond and an unreadable Redis count as
// gaps too.
func (t *Tracker) queryGaps(ctx context.Context, s usage.Scope, owedBy time.Time) []usage.Interval {
	isBilled := slices.ContainsFunc(t.billedQuotas(), func(name string) bool { return s.Limit == "" || name == s.Limit })
	var unresponsive []members.Member
	if isBilled {
		unresponsive = t.syncWithMembers(ctx)
	}
	wasRead, _ := t.syncWithRedis(ctx) // a usage report only needs to read from Redis, so a failed write does not matter
	gaps := t.knownGaps(s, owedBy)
	for _, m := range unresponsive {
		gaps = append(gaps, usage.Unheard(m.ID))
	}
	if isBilled && !wasRead {
		gaps = append(gaps, usage.Interval{Reason: usage.Unreachable, To: time.Now().UnixNano()})
	}
	return gaps
}

// syncLoop publishes this node's status, which says what usage it has yet to write to Redis, until ctx is done. It
// stores the status in Redis. While there is such usage or Redis fails, it also sends the status to the other members.
func (t *Tracker) syncLoop(ctx context.Context) {
	tick := time.NewTicker(syncInterval)
	defer tick.Stop()
	redisFailing, everWritten := false, false
	for ctx.Err() == nil {
		active, owing := t.updateStatus(redisFailing)
		if active {
			if owing || redisFailing {
				t.syncWithMembers(ctx)
			}
			_, err := t.syncWithRedis(ctx)
			t.syncWithDisk(err)
			redisFailing = err != nil
			if !everWritten && ctx.Err() == nil {
				t.recordFirstWrite(redisFailing)
				everWritten = !redisFailing
			}
		} else if !t.wasRead.Load() || t.Book.Protects() {
			t.Read(ctx) // Redis may have billed usage of a quota that is missing from this node's limits
		}
		select {
		case <-ctx.Done():
		case <-tick.C:
		}
	}
}

// billedQuotas returns the names of the quotas whose usage is retained for billing (those with keep_usage).
func (t *Tracker) billedQuotas() (names []string) {
	set := t.config.Limits()
	for name := range set.Names() {
		if rule := set.Resolve(name, ""); rule != nil && rule.Limit.Billing().Keep > 0 {
			names = append(names, name)
		}
	}
	return names
}

// updateStatus records in t.register this node's status: which usage it has allowed but has yet to write to Redis. With
// force, it renews the status even if there is no such usage. Until the node has had a quota with keep_usage, it does
// nothing, and active is false. owing is true if the new or the previous status has unwritten usage.
func (t *Tracker) updateStatus(force bool) (active, owing bool) {
	t.Poll()
	hasBilled := len(t.billedQuotas()) > 0 || t.Book.InUse()
	t.mu.Lock()
	defer t.mu.Unlock()
	unbilled := t.config.Unbilled() // read under the lock, so that a newer status never contains older data
	t.active = t.active || hasBilled || len(unbilled) > 0
	if !t.active {
		return false, false
	}
	return true, t.register.Update(unbilled, force)
}

// recordFirstWrite notes whether an attempt at this process's first write of its status to Redis has failed. If Redis
// was down when the node restarted, the previous process may have lost usage without being able to report that.
func (t *Tracker) recordFirstWrite(failed bool) {
	billed := t.billedQuotas()
	t.mu.Lock()
	defer t.mu.Unlock()
	if failed {
		t.register.BeginBlind()
	} else {
		t.register.Succeed(billed)
	}
}

// serve merges another member's record of possibly missing usage into this node's copy, and responds with the result.
func (t *Tracker) serve(theirs json.RawMessage) response {
	t.updateStatus(true)
	defer t.Book.Enforce()
	t.mu.Lock()
	defer t.mu.Unlock()
	_ = t.register.Merge(theirs) // the sender could do nothing about an error, and still needs this node's copy
	return response{t.config.Incarnation, t.register.Encode()}
}

// syncWithMembers exchanges the record of possibly missing usage with all other members. It returns the live members
// that have published a status before, but have not responded this time.
func (t *Tracker) syncWithMembers(ctx context.Context) (unresponsive []members.Member) {
	t.mu.Lock()
	own := t.register.Encode()
	t.mu.Unlock()
	result := t.topic.Ask(ctx, own)
	view := t.cluster.Members()

	t.mu.Lock()
	defer t.mu.Unlock()
	responded := map[uint64]bool{}
	for _, r := range result.Replies {
		err := t.register.Merge(r.Reply.Register)
		responded[r.Reply.Incarnation] = err == nil
	}
	for _, m := range view {
		if m.State != members.Dead && !responded[m.Boot] && t.register.Runs(m.Boot) {
			unresponsive = append(unresponsive, m)
		}
	}
	return unresponsive
}

// syncWithRedis reads the record of possibly missing usage from Redis, merges it into this node's copy, and writes the
// result back with compare-and-swap until the stored record lacks nothing. wasRead can be true despite an error, if
// only a write has failed.
func (t *Tracker) syncWithRedis(ctx context.Context) (wasRead bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, max(minRedisTimeout, t.config.RedisTimeout))
	defer cancel()
	t.mu.Lock()
	stored := t.stored
	t.mu.Unlock()
	var next []byte // nil in the first round, which only reads
	for {
		sent := time.Now()
		var redisTime time.Time
		stored, redisTime, err = t.config.Redis.SwapGaps(ctx, stored, next)
		if err != nil {
			return wasRead, err
		}
		next, err = t.mergeRecord(stored, redisTime, sent)
		if err != nil {
			return false, err
		}
		t.Book.Enforce()
		t.wasRead.Store(true)
		if next == nil {
			return true, nil
		}
		wasRead = true
	}
}

// mergeRecord merges the record of possibly missing usage from Redis into this node's copy. It returns the record that
// should replace it, or nil if Redis is up to date. redisTime and sent, the local time of the request, give the offset
// of the Redis server's clock.
func (t *Tracker) mergeRecord(stored []byte, redisTime, sent time.Time) (next []byte, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.register.SetClock(redisTime, sent, time.Now())
	if bytes.Equal(stored, t.stored) && t.storedVersion == uint64(t.register.Version()) {
		return nil, nil
	}
	if err := t.register.Merge(stored); err != nil {
		return nil, err
	}
	t.register.WasRead(t.wasLost(stored, sent))
	if !t.active {
		return nil, nil
	}
	next = t.register.Amend(stored)
	if next == nil {
		t.stored = stored
		t.storedVersion = uint64(t.register.Version())
	}
	return next, nil
}
