package ledger

import (
	"encoding/binary"
	"math"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/tokenring/tokenring/test/support/property"
)

// This file generates the ledgers for the property tests. It plays random histories of one bucket on several nodes, and
// calls the package as package algo does, so that every ledger is one that a cluster can have.

const (
	// tick is the time between two steps. It exceeds the resolution of a writer's start time.
	tick = int64(20 * time.Millisecond)
	// shortHold lets leases expire within a history, and longHold does not.
	shortHold = 15 * tick
	longHold  = int64(24 * time.Hour)
)

// A step is one operation on one node.
type step func(*history, *node)

var steps = map[string]step{
	"take":            (*history).take,
	"refund":          (*history).refund,
	"refund own":      (*history).refundOwn,
	"charge late":     (*history).chargeLate,
	"reset":           (*history).reset,
	"begin period":    (*history).beginPeriod,
	"compact":         (*history).compact,
	"compact early":   (*history).compactEarly,
	"refill":          (*history).refill,
	"revoke":          (*history).revoke,
	"acquire":         (*history).acquire,
	"renew":           (*history).renew,
	"release":         (*history).release,
	"drop tombstones": (*history).dropTombstones,
}

// A scenario says what can happen in a history, besides failovers and merges.
type scenario struct {
	name      string
	steps     []string
	skewed    bool  // the wall clocks of the nodes differ
	full      bool  // the history begins with about MaxShares failovers
	maxAmount int64 // largest take or refund; 0 for small ones
	hold      int64 // how long a lease lasts
}

// A node owns the bucket under its own writer.
type node struct {
	Ledger
	writer Writer
	skew   int64    // how far its wall clock is ahead
	taken  int64    // what it has taken and not refunded
	past   []Ledger // earlier versions of its ledger, and the copies that it has merged
}

// A history has the nodes, and what has really happened on all of them together.
type history struct {
	scenario
	t      *rapid.T
	now    int64
	nodes  []*node
	copies []Ledger // every version that any node has had

	writers int               // how many there have been
	used    int64             // takes minus refunds
	leases  []LeaseID         // all that were acquired
	expiry  map[LeaseID]int64 // of the leases that were neither released nor reset
}

// forHistories checks a property for random histories of each scenario. The flag -rapid.checks sets their number.
func forHistories(t *testing.T, scenarios []scenario, check func(*rapid.T, *history)) {
	for _, s := range scenarios {
		t.Run(s.name, func(t *testing.T) {
			property.Check(t, func(t *rapid.T) { check(t, play(t, s)) })
		})
	}
}

func play(t *rapid.T, s scenario) *history {
	h := &history{scenario: s, t: t, copies: []Ledger{{}}, expiry: map[LeaseID]int64{}}
	h.now = time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC).UnixNano()
	if s.full {
		for range rapid.IntRange(MaxShares-2, MaxShares+2).Draw(t, "failovers") {
			h.nodes = nil
			h.apply((*history).take, h.claim(h.copies[len(h.copies)-1]))
		}
	}
	for len(h.nodes) < 3 {
		h.claim(h.copies[len(h.copies)-1])
	}
	actions := map[string]func(*rapid.T){
		"failover": func(*rapid.T) { h.claim(h.anyCopy()) },
		"merge":    func(*rapid.T) { h.apply((*history).merge, h.anyNode()) },
	}
	for _, name := range s.steps {
		actions[name] = func(*rapid.T) { h.apply(steps[name], h.anyNode()) }
	}
	t.Repeat(actions)
	return h
}

// claim adds a node that continues from a copy.
func (h *history) claim(from Ledger) *node {
	h.now += tick
	h.writers++
	n := &node{Ledger: clone(from), past: []Ledger{from}}
	if h.skewed {
		n.skew = tick * rapid.Int64Range(-10, 10).Draw(h.t, "skew")
	}
	n.writer = Writer(h.clock(n))&^TagMask | Writer(h.writers)
	h.nodes = append(h.nodes, n)
	return n
}

func (h *history) apply(do step, n *node) {
	h.now += tick
	n.Held = n.Held.Unexpired(h.now)
	do(h, n)
	n.Bound()
	version := clone(n.Ledger)
	n.past = append(n.past, version)
	h.copies = append(h.copies, version)
}

func (h *history) clock(n *node) int64 { return h.now + n.skew }

func (h *history) anyNode() *node {
	return h.nodes[rapid.IntRange(0, len(h.nodes)-1).Draw(h.t, "node")]
}

// anyCopy prefers recent copies, since rapid prefers small numbers.
func (h *history) anyCopy() Ledger {
	age := rapid.IntRange(0, len(h.copies)-1).Draw(h.t, "age of the copy")
	return h.current(h.copies[len(h.copies)-1-age])
}

// current returns a clone without the leases that have expired, which callers remove before a merge.
func (h *history) current(g Ledger) Ledger {
	g = clone(g)
	g.Held = g.Held.Unexpired(h.now)
	return g
}

// sample returns the ledgers of all nodes and three older copies, in a random order.
func (h *history) sample() []Ledger {
	all := []Ledger{h.anyCopy(), h.anyCopy(), h.anyCopy()}
	for _, n := range h.nodes {
		all = append(all, h.current(n.Ledger))
	}
	return rapid.Permutation(all).Draw(h.t, "ledgers")
}

func (h *history) amount() int64 { return rapid.Int64Range(1, max(h.maxAmount, 9)).Draw(h.t, "amount") }

// deficit returns what the node's bucket lacks.
func (n *node) deficit() int64 { return max(n.Sum(), 0) }

func (h *history) merge(n *node) {
	other := h.anyCopy()
	n.past = append(n.past, other)
	n.Join(clone(other))
}

func (h *history) reset(n *node) {
	n.Reset(h.clock(n))
	n.KeepUntil = max(n.KeepUntil, h.clock(n)+shortHold)
	n.Held = nil
	clear(h.expiry)
}

func (h *history) take(n *node) {
	units := h.amount()
	n.Reach(Add(n.deficit(), units), n.writer, h.clock(n))
	n.taken = Add(n.taken, units)
	h.used = Add(h.used, units)
}

// refundOwn refunds only what the same node has taken, so no tokens are refunded twice.
func (h *history) refundOwn(n *node) {
	if units := min(h.amount(), n.taken); units > 0 {
		n.Refund(n.writer, units, n.deficit()-units, h.clock(n))
		n.taken -= units
		h.used -= units
	}
}

// refund refunds any amount of a quota. What exceeds its usage becomes a credit.
func (h *history) refund(n *node) {
	units, used := h.amount(), n.deficit()
	h.used = Add(h.used, -units)
	if used > 0 {
		n.Refund(n.writer, min(units, used), max(used-units, 0), h.clock(n))
	}
	if units > used {
		n.AddCredit(n.writer, units-used, h.clock(n))
	}
}

// chargeLate applies a charge that a refund may have overtaken.
func (h *history) chargeLate(n *node) {
	before := n.deficit()
	h.take(n)
	n.Redeem(n.writer, n.deficit()-before, h.clock(n)-shortHold, h.clock(n))
}

// beginPeriod starts a billing period on one node. Copies of other nodes may bring the previous one back.
func (h *history) beginPeriod(n *node) {
	begin := h.clock(n)
	n.writer = n.writer.Since(begin)
	n.Ledger = n.Extract(begin, math.MaxInt64)
}

// compact replaces all nodes with one that has merged their ledgers, as Compact requires.
func (h *history) compact(*node) {
	former := h.nodes
	h.nodes = nil
	h.apply(func(h *history, n *node) {
		for _, other := range former {
			n.Join(clone(other.Ledger))
			n.past = append(n.past, other.past...)
		}
		n.Compact(n.writer, rapid.IntRange(0, 2).Draw(h.t, "spare"), h.clock(n))
	}, h.claim(Ledger{}))
}

// compactEarly compacts although other nodes may have more usage of the same writers.
func (h *history) compactEarly(n *node) { n.Compact(n.writer, 0, h.clock(n)) }

func (h *history) refill(n *node) {
	if n.KeepUntil != 0 && n.KeepUntil <= h.clock(n) {
		n.Expire()
	}
	n.Reach(max(n.deficit()-h.amount(), 0), n.writer, 0)
	n.DropUnused(n.writer)
	n.Include(n.writer)
}

func (h *history) revoke(n *node) {
	n.Revoke(n.writer, min(h.amount(), n.deficit()), h.clock(n))
	n.KeepUntil = max(n.KeepUntil, h.clock(n)+shortHold)
}

func (h *history) acquire(n *node) {
	var id LeaseID
	binary.BigEndian.PutUint64(id[:], uint64(len(h.leases)+1))
	binary.LittleEndian.PutUint64(id[8:], uint64(n.writer))
	h.leases = append(h.leases, id)
	h.expiry[id] = 0
	h.stamp(n, Lease{ID: id})
}

func (h *history) renew(n *node) {
	if len(n.Held) > 0 {
		h.stamp(n, rapid.SampledFrom(n.Held).Draw(h.t, "lease"))
	}
}

func (h *history) stamp(n *node, l Lease) {
	l.Stamp = max(h.clock(n), l.Stamp+1, n.ResetAt+1, n.LastWrite(n.writer)+1)
	l.Writer = n.writer
	l.Until = h.now + h.hold
	n.SetLastWrite(n.writer, l.Stamp)
	n.Held = n.Held.With(l)
	if _, live := h.expiry[l.ID]; live {
		h.expiry[l.ID] = l.Until
	}
}

// release releases any lease, also one that this node has never had.
func (h *history) release(n *node) {
	if len(h.leases) == 0 {
		return
	}
	tombstone := Lease{ID: rapid.SampledFrom(h.leases).Draw(h.t, "lease")}
	if at := n.Held.Find(tombstone.ID); at >= 0 {
		tombstone = n.Held[at]
	}
	tombstone.Until = h.clock(n) + h.hold
	n.Held = n.Held.Without(tombstone.ID)
	n.Released = n.Released.With(tombstone)
	delete(h.expiry, tombstone.ID)
}

// dropTombstones removes the released leases that have expired or exceed a small bound.
func (h *history) dropTombstones(n *node) { n.Released = n.Released.Unexpired(h.clock(n)).Trim(1) }

func clone(g Ledger) Ledger {
	g.shares = slices.Clone(g.shares)
	g.Held = slices.Clone(g.Held)
	g.Released = slices.Clone(g.Released)
	return g
}

// equal compares all fields.
func equal(a, b Ledger) bool {
	sameTimes := a.ResetAt == b.ResetAt && a.KeepUntil == b.KeepUntil
	sameLeases := slices.Equal(a.Held, b.Held) && slices.Equal(a.Released, b.Released)
	return sameTimes && sameLeases && slices.Equal(a.shares, b.shares)
}
