// Package localshare is the failure policy local: each node decides by its share of the limit.
package localshare

import (
	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/internal/debts"
)

// A Share enforces this node's fraction of each limit, with a bucket for each limit and key. It is safe for concurrent use.
type Share struct {
	buckets *bucket.Store
}

// A Division says among how many nodes each limit is divided.
type Division struct {
	Nodes   int
	Version uint64 // rises with each change, so that buckets adopt their new share
}

// New returns a share that keeps its buckets in a store.
func New(buckets *bucket.Store) *Share { return &Share{buckets} }

// Take applies a take to the share.
func (s *Share) Take(of *bucket.Take, among Division) bucket.Decision {
	return s.buckets.Take(new(shareOf(of, among))).Decision
}

// shareOf returns a copy of a take whose limit is divided by the number of nodes. It removes the lockout, since this
// fraction can deny a client that is within the whole limit.
func shareOf(of *bucket.Take, among Division) bucket.Take {
	t := *of
	t.Limit, t.Version = t.Limit.WithoutLockout().Share(among.Nodes), among.Version
	t.Since = 0 // Since says when the rule's version took effect, and that version was just replaced
	// Drop keep_usage, since no report reads these buckets. That cannot fail: the billing day was validated before.
	t.Limit, _ = t.Limit.WithBilling(bucket.Billing{AnchorDay: t.Limit.Billing().AnchorDay})
	return t
}

// Reserve applies the takes of a multi-limit check with MaxWait, all or none: see [bucket.Store.TakeAll]. With overdraw, a cost
// above the share's burst waits only for a full bucket. The rest overdraws the bucket, so later callers wait longer.
func (s *Share) Reserve(of []*bucket.Take, among Division, overdraw bool) []bucket.Outcome {
	takes, outs := make([]bucket.Take, len(of)), make([]bucket.Outcome, len(of))
	for i := range of {
		takes[i] = shareOf(of[i], among)
		if t := &takes[i]; overdraw {
			t.Cost = min(t.Cost, t.Limit.Burst())
			t.DryCost = min(t.DryCost, t.Limit.Burst())
		}
	}
	s.buckets.TakeAll(takes, outs)
	for i, t := range takes {
		if rest := of[i].Cost - t.Cost; rest > 0 && outs[i].Allowed && !outs[i].Withheld {
			t.Cost, t.Charge = rest, true
			s.buckets.Take(&t)
		}
	}
	return outs
}

// Paused reports whether the key of a take has a pause that this node has yet to deliver to its owner.
func (s *Share) Paused(t *bucket.Take, among Division) bool {
	peek := bucket.Take{Partition: t.Partition, Name: t.Name, Key: t.Key, Limit: t.Limit, Planned: t.Planned, Advisory: true}
	return s.Take(&peek, among).Paused
}

// Fits reports whether a take stays within this node's share of the tokens left in a Redis that refuses writes. Without
// this test, a key with one token left there would get its whole limit again from the nodes' local buckets.
func (s *Share) Fits(t *bucket.Take, among Division, left int64) bool {
	if !t.Asks() || t.Charge {
		return true
	}
	peek := *t
	peek.Cost = 0
	peek.DryCost = 0
	peek.Lease = bucket.LeaseID{}
	share, spare := s.Take(&peek, among), float64(left-t.Wanted())
	if tokens, per := t.Limit.Rate(); t.MaxWait > 0 && tokens > 0 {
		spare += float64(tokens) * float64(t.MaxWait) / float64(per)
	}
	return float64(share.Burst-share.Remaining)*float64(max(among.Nodes, 1)) <= max(spare, 0)
}

// Paid updates the local bucket once a queued operation has reached its owner. It refunds tokens that Redis had refused to write, or
// Fits would count them both here and in Redis. It also ends a pause here, since a later unlock reaches only the owner.
func (s *Share) Paid(d debts.Debt, among Division) {
	if d.Pause > 0 {
		d.Pause, d.Cost = 0, bucket.Unlock
		s.Take(&d.Take, among)
	}
	if d.Refused && d.Cost > 0 {
		d.Cost = -d.Cost
		d.Charge = false
		d.Age = 0
		s.Take(&d.Take, among)
	}
}
