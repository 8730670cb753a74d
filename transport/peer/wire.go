// Package peer is the protocol by which the nodes of a cluster forward checks and replicate buckets. A Pool is the client side,
// and a Server listens on the peer port.
//
// Each node opens two connections to every other one, so that bucket transfers do not delay checks. The first carries checks
// and their outcomes. The second is the replication stream: it carries ownership messages and buckets (replication.Note), which
// the receiver acknowledges.
//
//	checks:       Pool.Take ──> mux, one per peer ── checks over gRPC ──> Server ──> Node.Take
//	                                              <───── outcomes ───────
//
//	replication:  Keeper.Tell ── messages in frames ──> Server ──> Keeper.Hear
//	                          <── acknowledgements ────
//
// Both connections begin with a hello message from each side. A hello has the sender's incarnation, a random number that
// identifies one run of a node and is called boot in the code. The client also names the incarnation that it expects, and the
// server closes the connection if its own differs. So messages for a dead node never reach a node that took over its address. A
// starting node also uses hellos to find out whether its id is in use. Peers take a closed connection as a sign that the node
// has exited, so the gRPC library is configured never to close one by itself.
//
// With EnableRelay, a node opens a third connection to every other one, and the first two pass through other nodes while
// their link is broken or slow: see package transport/internal/relay.
//
// Waking a process takes 10 µs, while a decision takes 0.1 µs. So checks are batched, in messages that have a column for each
// field. gRPC accounts for a quarter of a single caller's latency, and for hardly any under load.
//
// # Versions
//
// Nodes of different releases can form one cluster. Each node gossips the protocol versions that it supports, which package
// node/protocol lists, and two nodes use the highest that both have (see [Speech]). Until gossip has reported a peer's
// versions, a node uses version 3, which sends checks in length-prefixed frames instead of gRPC. To change the messages:
//
//   - A field that an older node may ignore is added to its message in peer.proto, and sent to all nodes.
//   - A field that must be understood, or a new message, needs a new version: add a constant for the feature to
//     node/protocol, and use it only with members whose Protocol is at least that. Serve older ones as before.
//   - A new field in an edit of limits is a special case, because all members pass edits on. Nodes of version
//     3 drop fields that they do not know and pass on the rest. So the field may be written only once
//     Members.Older returns no ids: see package limits.
//
// make upgrade runs every release beside the current binary.
//
// Stability: this package is a building block of Tokenring. Its exported names keep working, but most programs should start with
// [github.com/tokenring/tokenring/transport/client] to call a cluster, or [github.com/tokenring/tokenring/transport/embedded] to run a node.
package peer

import (
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node"
	peerv1 "github.com/tokenring/tokenring/proto/peer/v1"
	"github.com/tokenring/tokenring/ring"
)

// Bounds for the messages of other nodes. Correct nodes stay far below them. A message beyond a bound is
// refused, because its content could spread from this node to others.
const (
	maxName    = 128     // bytes of a node's id, and of a limit's name as part of the name of a bucket
	maxAddr    = 300     // bytes of an address; a DNS name has at most 253
	maxCounter = 1 << 62 // highest counter of an ownership epoch
	maxHello   = 1 << 10 // bytes of the first message, which comes before the sender is known
	maxChecks  = 512     // checks in a message, which is also the largest batch that a node sends
	maxBuckets = 4096    // buckets in a message; package replication sends an eighth of that

	// maxParts is how many partitions a message may name. Nearly all messages name each partition once at
	// most.
	maxParts = 2 * ring.Partitions
)

// A checkRequest is a check that is forwarded to another node.
type checkRequest struct {
	take    bucket.Take
	seq     uint64        // sequence number, which the response echoes
	timeout time.Duration // how much longer the caller waits, as of sending
}

// A checkResponse is the outcome of the checkRequest with the same seq.
type checkResponse struct {
	seq     uint64
	outcome bucket.Outcome
}

// checksToWire encodes requests into a pooled message, which the caller may release with ReturnToVTPool.
func checksToWire(requests []checkRequest) *peerv1.Checks {
	w := peerv1.ChecksFromVTPool()
	buckets := bucketsWriter{wire: peerv1.BucketsFromVTPool()}
	for i := range requests {
		q := &requests[i]
		buckets.add(rule{name: q.take.Name, limit: q.take.Limit, version: q.take.Version, takeOptions: takeOptionsOf(&q.take)}, q.take.Key)
		w.Seqs, w.Costs = append(w.Seqs, q.seq), append(w.Costs, q.take.Cost)
		w.BudgetsUs = append(w.BudgetsUs, uint32(min(q.timeout.Microseconds(), math.MaxUint32)))
		if q.take.Charge {
			w.Charged = append(w.Charged, uint32(i))
		}
		if q.take.Replace {
			w.Replaced = append(w.Replaced, uint32(i))
		}
		if q.take.Linked {
			w.Linked = append(w.Linked, uint32(i))
		}
		if q.take.Shadow {
			w.Shadowed = append(w.Shadowed, uint32(i))
		}
		if q.take.Cancel {
			w.Cancelled = append(w.Cancelled, uint32(i))
		}
		if q.take.Lease != (bucket.LeaseID{}) {
			w.Leased, w.Leases = append(w.Leased, uint32(i)), append(w.Leases, q.take.Lease[:]...)
		}
	}
	w.Buckets = buckets.wire
	writeOptionalColumns(w, requests)
	return w
}

// checksFromWire decodes a message, reusing the given slices. If check i is invalid, errs[i] says why. The last result is an
// error only if the message as a whole is malformed.
func checksFromWire(w *peerv1.Checks, into []checkRequest, errs []error) ([]checkRequest, []error, error) {
	buckets, err := readBuckets(w.GetBuckets())
	if err != nil {
		return nil, nil, err
	}
	n := len(buckets.ruleIndexes)
	if n > maxChecks || len(w.GetSeqs()) != n || len(w.GetCosts()) != n || len(w.GetBudgetsUs()) != n {
		return nil, nil, fmt.Errorf("%d checks with %d numbers, %d costs and %d budgets: expected as many of each, at most %d",
			n, len(w.GetSeqs()), len(w.GetCosts()), len(w.GetBudgetsUs()), maxChecks)
	}
	into, errs = into[:0], errs[:0]
	for i := range n {
		q := checkRequest{seq: w.Seqs[i], timeout: time.Duration(w.BudgetsUs[i]) * time.Microsecond}
		r, key, err := buckets.next()
		switch cost := w.Costs[i]; {
		case err != nil:
		case q.timeout == 0:
			err = errExpired
		case (cost > bucket.MaxCost || cost < -bucket.MaxCost) && cost != bucket.Reset && cost != bucket.Unlock:
			err = fmt.Errorf("cost %d is out of range", cost)
		default:
			q.take = r.take(key, cost)
		}
		into, errs = append(into, q), append(errs, err)
	}
	leases, err := readLeaseIDs(w.GetLeases(), len(w.GetLeased()))
	if err != nil {
		return nil, nil, err
	}
	for _, marked := range [][]uint32{w.GetCharged(), w.GetReplaced(), w.GetLeased(), w.GetLinked(), w.GetShadowed(), w.GetCancelled()} {
		for _, at := range marked {
			if !below(at, n) {
				return nil, nil, fmt.Errorf("position %d of a marked check: expected one below %d", at, n)
			}
		}
	}
	for _, at := range w.GetCharged() {
		into[at].take.Charge = true
	}
	for _, at := range w.GetReplaced() {
		into[at].take.Replace = true
	}
	for _, at := range w.GetLinked() {
		into[at].take.Linked = true
	}
	for _, at := range w.GetShadowed() {
		into[at].take.Shadow = true
	}
	for _, at := range w.GetCancelled() {
		into[at].take.Cancel = true
	}
	for i, at := range w.GetLeased() {
		into[at].take.Lease = leases[i]
	}
	return into, errs, readOptionalColumns(w, into)
}

// outcomes builds the response to a message of checks.
type outcomes struct{ wire *peerv1.Outcomes }

// newOutcomes uses a pooled message, which checkHandler.send releases.
func newOutcomes() outcomes { return outcomes{peerv1.OutcomesFromVTPool()} }

func (o outcomes) add(seq uint64, out *bucket.Outcome) {
	w := o.wire
	if out.Err != nil {
		undecided := &peerv1.Undecided{Seq: seq, Error: out.Err.Error(), BelowMinNodes: errors.Is(out.Err, node.ErrBelowMinNodes)}
		undecided.Exhausted = out.Exhausted
		// The store is out of memory. Older nodes ignore the flag Full, so set BelowMinNodes too: it keeps them from failing open,
		// and from opening their circuit breaker.
		if errors.Is(out.Err, bucket.ErrFull) {
			undecided.Full, undecided.BelowMinNodes = true, true
		}
		if moved, ok := errors.AsType[*node.MovedError](out.Err); ok {
			undecided.Moved = epochToWire(moved.To)
		}
		w.Undecided = append(w.Undecided, undecided)
		return
	}
	if out.Period != 0 {
		others := make([]int64, len(w.Seqs)-len(w.Used))
		w.Used, w.Periods = append(append(w.Used, others...), out.Used), append(append(w.Periods, others...), int64(out.Period))
	}
	if c := out.Customer; c != nil {
		w.Customers = append(w.Customers, &peerv1.Customer{
			At: uint32(len(w.Seqs)), Plan: []byte(c.Plan), AnchorDay: uint32(c.AnchorDay), PeriodEndUnixNs: c.PeriodEnd,
			OtherNamed: c.Named != c.Plan, Named: []byte(c.Named),
		})
	}
	if out.Notice.Known {
		w.Notices = appendSparse(w.Notices, len(w.Seqs), out.Notice.Value+1)
	}
	if out.Notice.Swapped {
		w.Swapped = append(w.Swapped, uint32(len(w.Seqs)))
	}
	if out.LockBegan {
		w.LocksBegan = append(w.LocksBegan, uint32(len(w.Seqs)))
	}
	if out.Withheld {
		w.Withheld = append(w.Withheld, uint32(len(w.Seqs)))
	}
	if out.Paused {
		w.Paused = append(w.Paused, uint32(len(w.Seqs)))
	}
	w.WaitsNs, w.LockedForNs = appendSparse(w.WaitsNs, len(w.Seqs), out.Wait), appendSparse(w.LockedForNs, len(w.Seqs), out.LockedFor)
	w.UnchangedNs = appendSparse(w.UnchangedNs, len(w.Seqs), out.Unchanged)
	w.Seqs, w.Allowed = append(w.Seqs, seq), append(w.Allowed, out.Allowed)
	w.Bursts, w.Remaining = append(w.Bursts, uint64(out.Burst)), append(w.Remaining, uint64(out.Remaining))
	w.RetriesAfterNs = append(w.RetriesAfterNs, int64(out.RetryAfter))
	w.ResetsAfterNs = append(w.ResetsAfterNs, int64(out.ResetAfter))
}

// appendSparse sets a row of a column whose trailing zeros are omitted. sparseRow reads it.
func appendSparse[T ~int64](column []int64, row int, value T) []int64 {
	if value <= 0 {
		return column
	}
	return append(append(column, make([]int64, row-len(column))...), int64(value))
}

func sparseRow(column []int64, row int) time.Duration {
	if row >= len(column) {
		return 0
	}
	return time.Duration(max(column[row], 0))
}

// An undecidedError is the reason that another node gives for not deciding a check.
type undecidedError string

func (e undecidedError) Error() string { return "undecided: " + string(e) }

// outcomesFromWire decodes a message of responses, reusing the given slice.
func outcomesFromWire(w *peerv1.Outcomes, into []checkResponse) ([]checkResponse, error) {
	n := len(w.GetSeqs())
	if n > maxChecks || len(w.GetUndecided()) > maxChecks {
		return nil, fmt.Errorf("read outcomes: %d are decided and %d undecided: expected at most %d of each",
			n, len(w.GetUndecided()), maxChecks)
	}
	if len(w.GetAllowed()) != n || len(w.GetBursts()) != n || len(w.GetRemaining()) != n ||
		len(w.GetRetriesAfterNs()) != n || len(w.GetResetsAfterNs()) != n || len(w.GetUsed()) != len(w.GetPeriods()) {
		return nil, errors.New("read outcomes: the columns differ in length")
	}
	into = into[:0]
	for i, seq := range w.GetSeqs() {
		if w.Bursts[i] > math.MaxInt64 || w.Remaining[i] > w.Bursts[i] ||
			w.RetriesAfterNs[i] < int64(bucket.Never) || w.ResetsAfterNs[i] < int64(bucket.Never) {
			into = append(into, checkResponse{seq, bucket.Outcome{Err: undecidedError("the answer is out of range")}})
			continue
		}
		into = append(into, checkResponse{seq, bucket.Outcome{Decision: bucket.Decision{
			Allowed: w.Allowed[i], Burst: int64(w.Bursts[i]), Remaining: int64(w.Remaining[i]),
			RetryAfter: time.Duration(w.RetriesAfterNs[i]), ResetAfter: time.Duration(w.ResetsAfterNs[i]),
			Wait: min(sparseRow(w.WaitsNs, i), bucket.LongestWait), LockedFor: sparseRow(w.LockedForNs, i),
		}, Unchanged: sparseRow(w.UnchangedNs, i)}})
		if i < len(w.Used) {
			into[i].outcome.Usage = bucket.Usage{Used: max(w.Used[i], 0), Period: bucket.PeriodID(w.Periods[i])}
		}
	}
	for _, c := range w.GetCustomers() {
		if below(c.GetAt(), n) {
			into[c.GetAt()].outcome.Customer = customerFromWire(c)
		}
	}
	for i, notice := range w.GetNotices() {
		if i < n && notice > 0 {
			into[i].outcome.Notice = bucket.Notice{Value: notice - 1, Known: true}
		}
	}
	mark(into, w.GetSwapped(), func(o *bucket.Outcome) { o.Notice.Swapped = true })
	mark(into, w.GetLocksBegan(), func(o *bucket.Outcome) { o.LockBegan = true })
	mark(into, w.GetWithheld(), func(o *bucket.Outcome) { o.Withheld = true })
	mark(into, w.GetPaused(), func(o *bucket.Outcome) { o.Paused = true })
	for _, u := range w.GetUndecided() {
		into = append(into, checkResponse{u.GetSeq(), bucket.Outcome{Err: undecidedFromWire(u), Exhausted: u.GetExhausted()}})
	}
	return into, nil
}

// mark calls set for the outcomes at the given positions. It skips those that are out of range.
func mark(replies []checkResponse, positions []uint32, set func(*bucket.Outcome)) {
	for _, at := range positions {
		if below(at, len(replies)) {
			set(&replies[at].outcome)
		}
	}
}

// customerFromWire decodes a key's plan and billing day. It returns nil if a field is out of range.
func customerFromWire(w *peerv1.Customer) *bucket.Customer {
	if max(len(w.GetPlan()), len(w.GetNamed())) > maxName || w.GetAnchorDay() > bucket.MaxAnchorDay {
		return nil
	}
	c := &bucket.Customer{Plan: string(w.GetPlan()), Named: string(w.GetPlan()), AnchorDay: int(w.GetAnchorDay()), PeriodEnd: w.GetPeriodEndUnixNs()}
	if w.GetOtherNamed() {
		c.Named = string(w.GetNamed())
	}
	return c
}

func undecidedFromWire(u *peerv1.Undecided) error {
	if u.Full {
		return bucket.ErrFull
	}
	if u.BelowMinNodes {
		return node.ErrBelowMinNodes
	}
	if u.Moved == nil {
		return undecidedError(u.Error)
	}
	to, err := epochFromWire(u.Moved.GetCounter(), u.Moved.GetBoot())
	if err != nil {
		return undecidedError(err.Error())
	}
	return &node.MovedError{To: to}
}

// below reports whether number < n. It compares in 64 bits, since a large uint32 would be negative as a 32-bit int.
func below(number uint32, n int) bool { return int64(number) < int64(n) }
