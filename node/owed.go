package node

import (
	"context"
	"errors"
	"slices"
	"sort"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/internal/debts"
	"github.com/tokenring/tokenring/node/ownership"
)

// settleEvery is how often owed operations are sent.
const settleInterval = 250 * time.Millisecond

// settle ages the receipts and sends what this node owes.
func (n *Node) settleOnce() {
	n.receipts.Age(settleInterval)
	n.sendAllOwed(context.Background())
	n.retryNotices(context.Background(), false)
}

// Settle sends the charges, refunds and releases that their owners have not confirmed, until none is left or ctx ends. It
// returns how many are still owed. Call it after the last check, while other nodes can still be reached.
func (n *Node) Settle(ctx context.Context) (left int) {
	defer n.retryNotices(ctx, true)
	for left = n.sendAllOwed(ctx); left > 0; left = n.sendAllOwed(ctx) {
		if to, ok := n.owners.(depositor); ok && n.belowMinNodes() {
			left = n.deposit(ctx, to)
			if left == 0 || ctx.Err() != nil {
				return left
			}
		}
		select {
		case <-time.After(settleInterval):
		case <-ctx.Done():
			return n.owed.Len()
		}
	}
	return 0
}

// Orphaned returns how many of the owed operations were sent to an owner that has failed over since, without an answer. They
// may count already, and no other node can apply them.
func (n *Node) Orphaned() (operations int) {
	return n.owed.Count(func(d debts.Debt) bool { return d.Repeat && d.ID.To != n.owners.Route(d.Partition).To })
}

// beginSettling waits until no other goroutine is sending owed operations. It returns false if ctx ends first.
func (n *Node) beginSettling(ctx context.Context) bool {
	select {
	case n.settling <- struct{}{}:
		return true
	case <-ctx.Done():
		return false
	}
}

func (n *Node) endSettling() { <-n.settling }

// A depositary is a [Holders] that can keep operations for their owners after this node has ended.
type depositor interface {
	Deposit(ctx context.Context, takes []bucket.Take) error
}

// A stasher is a [Holders] that saves operations, and delivers them once their owners are back.
type stasher interface {
	Stash(takes []bucket.Take) (refused []int)
}

// retryFullFor is how long the debt of a key is kept that its owner has no room for. A customer who keeps calling is admitted
// meanwhile, and the debts of a flood must not crowd out others.
const retryFullFor = 2 * time.Second

// stash moves debts from memory to the stash.
func (n *Node) stash(to stasher, all []debts.Debt) {
	var takes []bucket.Take
	var of []int // by take, the position of its debt
	for i, d := range all {
		for t := range d.Parts {
			takes, of = append(takes, t), append(of, i)
		}
	}
	for _, i := range to.Stash(takes) {
		d := all[of[i]]
		d.Cost = takes[i].Cost
		n.owed.Add(d)
	}
}

// Unbilled returns the dates of the operations on billed quotas that this node has dropped, and without an end of those that it
// still owes.
func (n *Node) Unbilled() []bucket.Omission { return n.owed.Unbilled() }

// deposit hands over what is owed, since owners may be paused for longer than this node runs. It returns how many
// operations are still owed: those in doubt, which only their receiver may get again.
func (n *Node) deposit(ctx context.Context, to depositor) (left int) {
	if !n.beginSettling(ctx) {
		return n.owed.Len()
	}
	defer n.endSettling()
	var takes, refunds []bucket.Take
	var all []debts.Debt
	for d := range n.owed.Withdraw() {
		if d.Repeat {
			n.owed.Add(d)
			continue
		}
		all = append(all, d)
		list := &takes
		if d.Op() == bucket.OpRefund {
			list = &refunds
		}
		*list = slices.AppendSeq(*list, d.Parts)
	}
	n.owed.Done()
	if len(all) > 0 && to.Deposit(ctx, append(takes, refunds...)) != nil {
		for _, d := range all { // they may still arrive, so they are not owed again
			n.owed.Drop(d, "lost")
		}
		return n.owed.Len() + len(all)
	}
	return n.owed.Len()
}

// payAll sends all that is owed once, and returns how many operations are still owed.
func (n *Node) sendAllOwed(ctx context.Context) (left int) {
	if !n.beginSettling(ctx) {
		return n.owed.Len()
	}
	defer n.endSettling()
	var refunds, others []debts.Debt
	now, nodes := time.Now(), n.peers.Load().shareCount()
	awaited := map[uint64]time.Duration{}
	for d := range n.owed.Withdraw() {
		switch {
		case d.Drain(now, nodes):
		case d.Repeat && !n.shouldResend(&d, awaited):
			n.owed.Drop(d, "lost")
		case d.Op() == bucket.OpRefund:
			refunds = append(refunds, d)
		default:
			others = append(others, d)
		}
	}
	// A refund that overtook the usage that it refunds would find nothing to refund.
	n.sendDebts(ctx, refunds, n.sendDebts(ctx, others, nil))
	n.owed.Done()
	return n.owed.Len()
}

// A witness is a [Holders] that knows which nodes have ended.
type crashWitness interface {
	// DoubtFor returns up to which age billed operations in doubt should be repeated to a boot.
	DoubtFor(boot uint64) time.Duration
}

// repeats reports whether an operation in doubt is sent again. Awaited caches the responses of the witness.
func (n *Node) shouldResend(d *debts.Debt, awaited map[uint64]time.Duration) bool {
	if !n.receiversDeduplicate() {
		return false
	}
	w, ok := n.owners.(crashWitness)
	if !ok || !d.Billed() {
		return time.Now().Before(d.Expires)
	}
	if _, known := awaited[d.ID.To]; !known {
		awaited[d.ID.To] = w.DoubtFor(d.ID.To)
	}
	return time.Since(d.OwedAt) < awaited[d.ID.To]
}

// pay sends debts, except those of the blocked buckets. It returns the buckets to which some stay owed.
func (n *Node) sendDebts(ctx context.Context, due []debts.Debt, blocked map[bucketID]bool) (unpaid map[bucketID]bool) {
	atOnce := 512
	if slices.ContainsFunc(due, func(d debts.Debt) bool { return d.Refused }) && n.config.Holders == nil {
		atOnce = 32 // the buffers of a long pipeline would take the room that a full store has regained
	}
	sort.Slice(due, func(i, j int) bool { return due[i].ID.To > due[j].ID.To }) // those in doubt first
	var b batch
	var notices []*notice
	unpaid = map[bucketID]bool{}
	for i, d := range due {
		switch {
		case d.Repeat:
			b.add(ownership.Route{To: d.ID.To}, i, &d.Take)
		case blocked[bucketID{d.Name, d.Key}]:
			n.owed.Add(d)
		default:
			if most := min(max(d.Cost, -bucket.MaxCost), bucket.MaxCost); most != d.Cost {
				rest := d
				rest.Cost, d.Cost = d.Cost-most, most
				n.owed.Add(rest)
			}
			b.add(n.owners.Route(d.Partition), i, &d.Take)
		}
	}
	for _, g := range b.groups {
		setErr(g.outs, ErrDown)
		for from, end := 0, n.countSendable(ctx, &g); from < end; from += atOnce {
			to := min(from+atOnce, end)
			for j := from; j < to; j++ {
				g.takes[j].Age = time.Since(due[g.positions[j]].OwedAt)
			}
			n.send(ctx, n.config.Budget, &group{to: g.to, takes: g.takes[from:to], outs: g.outs[from:to]})
			if err := g.outs[to-1].Err; isRefusedWrite(err) || isLate(err) { // more would delay the checks, or be in doubt too
				setErr(g.outs[to:], err)
				break
			}
		}
		to, stashes := n.owners.(stasher)
		var billed []debts.Debt
		for j, i := range g.positions {
			d := due[i]
			d.Take = g.takes[j]
			err := g.outs[j].Err
			d.Refused = d.Refused || isRefusedWrite(err) || err == bucket.ErrFull
			switch {
			case err == nil:
				n.localShare.Paid(d, n.shareDivision())
				rule := n.Limits().Resolve(d.Name, d.Key)
				n.observeOutcome(rule, d.Tier.Plan, &g.takes[j], &g.outs[j])
				if c := noticeOf(rule, d.Tier.Plan, &g.takes[j], &g.outs[j], time.Now()); c != nil {
					notices = append(notices, c)
				}
			case errors.Is(err, bucket.ErrLimit): // the store will never apply it
				n.owed.Drop(d, "lost")
			case (stashes && d.Refused || err == bucket.ErrFull) && time.Since(d.OwedAt) > retryFullFor:
				n.owed.Drop(d, "full")
			case stashes && d.Billed() && !d.Repeat && !d.Refused:
				billed = append(billed, d)
			default:
				unpaid[bucketID{d.Name, d.Key}] = true
				n.owed.Add(d)
			}
		}
		if len(billed) > 0 {
			n.stash(to, billed)
		}
	}
	n.sendNotices(ctx, notices, 0)
	return unpaid
}

// sendable returns how many leading debts of a group should be sent. Those in doubt have nothing to lose. The others would be in
// doubt for good if their owner ended without a response, so they wait until it has decided a peek.
func (n *Node) countSendable(ctx context.Context, g *group) int {
	fresh := slices.IndexFunc(g.takes, func(t bucket.Take) bool { return !t.Repeat })
	if fresh < 0 || n.pathTo(g.to) != pathForwarded {
		return len(g.takes)
	}
	peek := group{to: g.to, takes: []bucket.Take{peekOf(g.takes[fresh])}, outs: make([]bucket.Outcome, 1)}
	peek.takes[0].Lease = bucket.LeaseID{}
	n.send(ctx, n.config.Budget, &peek)
	if peek.outs[0].Err != nil && !isMoved(peek.outs[0].Err) {
		return fresh
	}
	return len(g.takes)
}
