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

// An operation is owed if this node has answered it without its owner, and still has to deliver it. Examples are usage
// that a failure policy has allowed, and charges, refunds and releases that timed out. Package debts keeps them in
// memory as debts, and the functions in this file send them. A debt is in doubt if it was sent without a response: see
// dedup.go.

// settleInterval is how often this node tries to deliver the operations that it has answered without their owners.
const settleInterval = 250 * time.Millisecond

// nettingWindow applies if a refund for a billed quota exceeds the usage that the owner knows of. The excess then
// offsets late charges that are timestamped up to this long after it. Each node sums its undelivered charges under the
// time of the last one, so such a sum can include the refunded take from the start of a failover.
const nettingWindow = 5 * time.Second

// ageSlack returns by how much an operation that is delivered late may be older than its Take.Age says. That includes
// its time in transit, which the sender's timeout bounds. All nodes have the same timeout.
func (n *Node) ageSlack(l bucket.Limit) time.Duration {
	if keepsUsage(l) {
		return n.config.Budget + nettingWindow
	}
	return n.config.Budget
}

// settleOnce is one round of background work: it forgets old deduplication ids, delivers the operations that were
// answered without their owners, cancels the takes of denied checks, and retries pending quota alerts.
func (n *Node) settleOnce() {
	n.receipts.Age(settleInterval)
	n.sendAllOwed(context.Background())
	if n.sendCancellations() {
		n.sendAllOwed(context.Background())
	}
	n.retryNotices(context.Background(), false)
}

// Settle sends the charges, refunds and releases that their owners have not confirmed, until none is left or ctx ends.
// It returns how many are still unconfirmed. Call it after the last check, while other nodes can still be reached.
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

// beginSettling takes the lock that lets one goroutine at a time send the operations queued in n.owed. It returns false
// if ctx ends first.
func (n *Node) beginSettling(ctx context.Context) bool {
	select {
	case n.settling <- struct{}{}:
		return true
	case <-ctx.Done():
		return false
	}
}

func (n *Node) endSettling() { <-n.settling }

// sendAllOwed makes one attempt to deliver every operation that this node has answered without its owner, and returns
// how many are still queued afterwards.
func (n *Node) sendAllOwed(ctx context.Context) (left int) {
	if !n.beginSettling(ctx) {
		return n.owed.Len()
	}
	defer n.endSettling()
	var refunds, others []debts.Debt
	now, nodes := time.Now(), n.peers.Load().shareCount()
	resendFor := map[uint64]time.Duration{}
	for d := range n.owed.Withdraw() {
		coveredByRefill := d.Drain(now, nodes)
		if coveredByRefill {
			continue
		}
		switch {
		case d.Repeat && !n.shouldResend(&d, resendFor):
			n.owed.Drop(d, "lost")
		case d.Op() == bucket.OpRefund:
			refunds = append(refunds, d)
		default:
			others = append(others, d)
		}
	}
	// Refunds go last, and only to buckets for which no other operation is still queued. A refund that overtook the
	// usage that it refunds would have no effect.
	unpaid := n.sendDebts(ctx, others, nil)
	n.sendDebts(ctx, refunds, unpaid)
	n.owed.Done()
	return n.owed.Len()
}

// A crashWitness is a [Holders] that knows which incarnations of other nodes have exited.
type crashWitness interface {
	// DoubtFor returns up to which age an operation on a quota that is used for billing should be resent to the node
	// with this incarnation, if that node has not responded to it.
	DoubtFor(boot uint64) time.Duration
}

// shouldResend reports whether an operation that was sent without a response is sent again, instead of being dropped.
// resendFor caches, by receiver, up to which age operations are resent.
func (n *Node) shouldResend(d *debts.Debt, resendFor map[uint64]time.Duration) bool {
	if !n.receiversDeduplicate() {
		return false
	}
	witness, ok := n.owners.(crashWitness)
	if !ok || !d.Billed() {
		return time.Now().Before(d.Expires)
	}
	if _, known := resendFor[d.ID.To]; !known {
		resendFor[d.ID.To] = witness.DoubtFor(d.ID.To)
	}
	return time.Since(d.OwedAt) < resendFor[d.ID.To]
}

// sendDebts delivers debts (operations that were answered without their owner) to their owners. Those for the buckets in
// blocked stay queued. It returns the buckets for which a delivery has failed and stays queued.
func (n *Node) sendDebts(ctx context.Context, due []debts.Debt, blocked map[bucketID]bool) (unpaid map[bucketID]bool) {
	sort.Slice(due, func(i, j int) bool { return due[i].ID.To > due[j].ID.To }) // operations that were sent before have an ID.To, and go first
	chunkSize := n.debtsPerRequest(due)
	groups := n.groupDebts(due, blocked)
	unpaid = map[bucketID]bool{}
	var notices []*notice
	for i := range groups {
		n.sendDebtGroup(ctx, &groups[i], due, chunkSize)
		notices = append(notices, n.handleDebtOutcomes(&groups[i], due, unpaid)...)
	}
	n.sendNotices(ctx, notices, 0)
	return unpaid
}

// debtsPerRequest returns how many of the operations that are queued for their owners are sent in one request.
func (n *Node) debtsPerRequest(due []debts.Debt) int {
	isSharedStore := n.config.Holders == nil
	if isSharedStore && slices.ContainsFunc(due, func(d debts.Debt) bool { return d.Refused }) {
		return 32 // Redis was full, and the buffers of a long pipeline would use up the memory that it has regained
	}
	return 512
}

// groupDebts groups queued operations by the node to send them to. group.positions has their indexes in due. Operations
// for the buckets in blocked go back into the queue, and so does any part of a cost beyond bucket.MaxCost.
func (n *Node) groupDebts(due []debts.Debt, blocked map[bucketID]bool) []group {
	var b batch
	for i, d := range due {
		switch {
		case d.Repeat: // sent before without a response, so only that receiver knows whether it was applied
			b.add(ownership.Route{To: d.ID.To}, i, &d.Take)
		case blocked[bucketID{d.Name, d.Key}]:
			n.owed.Add(d)
		default:
			capped := min(max(d.Cost, -bucket.MaxCost), bucket.MaxCost)
			if capped != d.Cost {
				rest := d
				rest.Cost -= capped
				n.owed.Add(rest)
				d.Cost = capped
			}
			b.add(n.owners.Route(d.Partition), i, &d.Take)
		}
	}
	return b.groups
}

// sendDebtGroup delivers the operations that are queued for one node, in chunks. Those that it does not send get an
// error as their outcome.
func (n *Node) sendDebtGroup(ctx context.Context, g *group, due []debts.Debt, chunkSize int) {
	setErr(g.outs, ErrDown)
	end := n.countSendable(ctx, g)
	for from := 0; from < end; from += chunkSize {
		to := min(from+chunkSize, end)
		for j := from; j < to; j++ {
			t := &g.takes[j]
			t.Age = time.Since(due[g.positions[j]].OwedAt)
			if t.Op() == bucket.OpRefund && !t.Limit.IsQuota() {
				// A coarse clock can give an age of 0, and the owner would mistake this late refund for a caller's negative charge.
				t.Age = max(t.Age, 1)
			}
		}
		n.send(ctx, n.config.Budget, &group{to: g.to, takes: g.takes[from:to], outs: g.outs[from:to]})
		// Stop if the receiver is full or slow. More chunks would delay clients' checks, or end without a response too.
		if err := g.outs[to-1].Err; isRefusedWrite(err) || isLate(err) {
			setErr(g.outs[to:], err)
			return
		}
	}
}

// countSendable returns how many leading operations of those queued for one node should be sent now. Resends always go
// out. The others go out only if the owner responds to a peek first: once sent to a node that dies without a response,
// an operation may have been applied, and so can never be delivered to the next owner.
func (n *Node) countSendable(ctx context.Context, g *group) int {
	firstUnsent := slices.IndexFunc(g.takes, func(t bucket.Take) bool { return !t.Repeat })
	if firstUnsent < 0 || n.pathTo(g.to) != pathForwarded {
		return len(g.takes)
	}
	peek := group{to: g.to, takes: []bucket.Take{peekOf(g.takes[firstUnsent])}, outs: make([]bucket.Outcome, 1)}
	n.send(ctx, n.config.Budget, &peek)
	if peek.outs[0].Err != nil && !isMoved(peek.outs[0].Err) {
		return firstUnsent
	}
	return len(g.takes)
}

// retryFullFor is how long the delivery of queued usage is retried while its owner's store has no room for the key. That
// is long enough for the key of a customer who keeps calling to get a bucket, and short enough that a flood of new keys
// does not crowd other usage out of the queue.
const retryFullFor = 2 * time.Second

// handleDebtOutcomes decides what becomes of each queued operation after an attempt to deliver it: it is done, is
// dropped, is handed to a [stasher] to be saved, or goes back into the queue. It adds the buckets of the last kind to
// unpaid, and returns the quota alerts that the delivered operations may have triggered.
func (n *Node) handleDebtOutcomes(g *group, due []debts.Debt, unpaid map[bucketID]bool) (notices []*notice) {
	stash, canStash := n.owners.(stasher)
	var toStash []debts.Debt
	var applied, stashed debts.Delivery
	for j, i := range g.positions {
		t, o := &g.takes[j], &g.outs[j]
		d := due[i]
		d.Take = *t
		d.Refused = d.Refused || isRefusedWrite(o.Err) || o.Err == bucket.ErrFull
		ownerIsFull := o.Err == bucket.ErrFull || (canStash && d.Refused)
		switch {
		case o.Err == nil:
			applied.Add(&d)
			n.localShare.Paid(d, n.shareDivision())
			rule := n.Limits().Resolve(d.Name, d.Key)
			n.observeOutcome(rule, d.Tier.Plan, t, o)
			if c := noticeOf(rule, d.Tier.Plan, t, o, time.Now()); c != nil {
				notices = append(notices, c)
			}
		case errors.Is(o.Err, bucket.ErrLimit): // the store cannot represent the limit, so a retry would fail too
			n.owed.Drop(d, "lost")
		case ownerIsFull && time.Since(d.OwedAt) > retryFullFor:
			n.owed.Drop(d, "full")
		case canStash && d.Billed() && !d.Repeat && !d.Refused:
			stashed.Add(&d)
			toStash = append(toStash, d)
		default:
			unpaid[bucketID{d.Name, d.Key}] = true
			n.owed.Add(d)
		}
	}
	if len(toStash) > 0 {
		n.stash(stash, toStash)
	}
	applied.Report(n.owners, g.to)
	stashed.Report(n.owners, n.config.Boot)
	return notices
}

// A stasher is a [Holders] that saves operations whose owners are unreachable, and delivers them once the owners are
// back. Stash returns the indexes of those for which it has no room.
type stasher interface {
	Stash(takes []bucket.Take) (refused []int)
}

// stash hands operations whose owners are unreachable to a [stasher], which saves them and delivers them later. Those
// for which it has no room go back into this node's in-memory queue.
func (n *Node) stash(to stasher, all []debts.Debt) {
	var takes []bucket.Take
	var debtOf []int // for each element of takes: the index in all of the operation that it is a part of
	for i, d := range all {
		for t := range d.Parts {
			takes = append(takes, t)
			debtOf = append(debtOf, i)
		}
	}
	for _, refused := range to.Stash(takes) {
		d := all[debtOf[refused]]
		d.Cost = takes[refused].Cost
		n.owed.Add(d)
	}
}

// A depositor is a [Holders] that can hand operations which have yet to reach their owners to other nodes. Those keep
// them for the owners after this node has exited.
type depositor interface {
	Deposit(ctx context.Context, takes []bucket.Take) error
}

// deposit runs at shutdown, and hands the operations that have yet to reach their owners to other nodes. The owners may
// reach too few members to accept them before this node exits. It returns how many were not handed over. That includes
// all that were sent without a response, since only their first receiver can deduplicate them.
func (n *Node) deposit(ctx context.Context, to depositor) (left int) {
	if !n.beginSettling(ctx) {
		return n.owed.Len()
	}
	defer n.endSettling()
	var others, refunds []bucket.Take
	var all []debts.Debt
	for d := range n.owed.Withdraw() {
		if d.Repeat {
			n.owed.Add(d)
			continue
		}
		all = append(all, d)
		if d.Op() == bucket.OpRefund {
			refunds = slices.AppendSeq(refunds, d.Parts)
		} else {
			others = slices.AppendSeq(others, d.Parts)
		}
	}
	n.owed.Done()
	if len(all) == 0 {
		return n.owed.Len()
	}
	if err := to.Deposit(ctx, append(others, refunds...)); err != nil {
		for _, d := range all { // they may still arrive, so sending them again could count them twice
			n.owed.Drop(d, "lost")
		}
		return n.owed.Len() + len(all)
	}
	return n.owed.Len()
}

// Orphaned returns how many of the operations that are queued for delivery were sent, without a response, to an owner
// that has been replaced since. They may already have been applied, so no other node may apply them.
func (n *Node) Orphaned() (operations int) {
	return n.owed.Count(func(d debts.Debt) bool { return d.Repeat && d.ID.To != n.owners.Route(d.Partition).To })
}

// Unbilled returns the time ranges in which usage reports for billing may be incomplete, because this node has dropped
// operations or has yet to deliver them to their owners. The ranges of the latter have no end.
func (n *Node) Unbilled() []bucket.Omission { return n.owed.Unbilled() }
