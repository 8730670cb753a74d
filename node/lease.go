package node

import (
	"context"
	"crypto/rand"
	"encoding/base64"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node/internal/fallback"
	"github.com/tokenring/tokenring/node/internal/kinds"
	"github.com/tokenring/tokenring/node/limits"
)

// An allowed check of a concurrency limit gets a lease, with which its slots are released or renewed. The text of a
// lease contains its random id, and the limit name and key of each bucket in which it holds a slot. So any node can
// release or renew it, and no node has to remember it.

// ErrNoLease says that a lease has expired, was released, or never existed. It is also returned for renewing the lease
// of a banned key, which can only be released.
var ErrNoLease = errors.New("there is no such lease: it has expired or was released, its key is banned, or its text is truncated")

// A CostError says that a check of a concurrency limit is a charge, or has a cost other than 0 or 1.
type CostError struct{ Limit string }

func (e *CostError) Error() string {
	return fmt.Sprintf("limit %q is a concurrency limit: expected cost 1 to acquire a slot or 0 to peek, also in costs, and no charge", e.Limit)
}

// A lease identifies all slots that one check has acquired.
type lease struct {
	id      bucket.LeaseID
	buckets []bucketID
}

func (l lease) String() string {
	b := binary.AppendUvarint(l.id[:], uint64(len(l.buckets)))
	for _, p := range l.buckets {
		for _, s := range [...]string{p.name, p.key} {
			b = append(binary.AppendUvarint(b, uint64(len(s))), s...)
		}
	}
	return base64.RawURLEncoding.EncodeToString(b)
}

// parseLease reads the text of a lease.
func parseLease(s string) (lease, error) {
	var l lease
	b, err := base64.RawURLEncoding.Strict().DecodeString(s)
	if err != nil || len(b) <= len(l.id) {
		return lease{}, ErrNoLease
	}
	copy(l.id[:], b)
	if l.id == (bucket.LeaseID{}) {
		return lease{}, ErrNoLease // a release has cost -1, which without a lease id would be treated as a refund of tokens
	}
	b = b[len(l.id):]
	count, size := binary.Uvarint(b)
	b = b[max(size, 0):]
	text := func() string {
		n, size := binary.Uvarint(b)
		if size <= 0 || n > uint64(len(b)-size) {
			err = ErrNoLease
			return ""
		}
		s := string(b[size:][:n])
		b = b[size:][n:]
		return s
	}
	for len(b) > 0 && err == nil {
		l.buckets = append(l.buckets, bucketID{text(), text()})
	}
	if uint64(len(l.buckets)) != count {
		err = ErrNoLease // the text is truncated, and would release only some of the slots
	}
	return l, err
}

// maxLeaseNames is the maximum total length of the limit names and keys in one lease, in bytes. The lease has to fit
// into an HTTP request line, and gateways have to pass it on.
const maxLeaseNames = 8 << 10

// maxLeaseText is the maximum length of an encoded lease, in bytes, which bounds the work for a forged one. It allows
// for maxLeaseNames, the length prefixes and base64.
const maxLeaseText = 2 * maxLeaseNames

var errLongLease = fmt.Errorf("the keys are too long for one lease: expected at most %d bytes together with the names of their limits, or "+
	"several checks", maxLeaseNames)

// joinLeases merges leases that have the same id into one lease for all their slots.
func joinLeases(texts []string) string {
	if len(texts) == 0 {
		return ""
	}
	var all lease
	for _, s := range texts {
		l, _ := parseLease(s) // cannot fail, since this node has just encoded it
		all.id = l.id
		all.buckets = append(all.buckets, l.buckets...)
	}
	return all.String()
}

func newLeaseID() (id bucket.LeaseID) {
	_, _ = rand.Read(id[:]) // never fails
	return id
}

// leaseFor returns the lease id to send with a check, which is a new one if the check acquires a slot of a concurrency
// limit. It returns an error if the operation does not fit the kind of the limit.
func leaseFor(c *Check, r *limits.Rule) (bucket.LeaseID, error) {
	switch op := c.Op(); {
	case c.DryCost > 1 && kinds.RowOf(r.Limit).Leases:
	case op.Fits(r.Limit):
		return c.lease, nil
	case op == bucket.OpAcquire && r.Limit.Burst() == 0:
		return bucket.LeaseID{}, nil // a part of a multi-limit check, whose key is banned
	case op == bucket.OpTake && c.Cost == 1:
		return newLeaseID(), nil // a take with a lease id acquires a slot
	case op.Needs() == bucket.LeaseHolder:
		return c.lease, ErrNoLease
	}
	return c.lease, &CostError{r.Name}
}

// adaptToLimitKind turns a forwarded request for tokens into one for a concurrency slot, or the reverse, if the owner's
// limit is of a different kind than the sender's. That can happen while a new limits file is rolled out. Clients send
// the same request for both operations, so the check should still be counted.
func adaptToLimitKind(t *bucket.Take) {
	switch op := t.Op(); {
	case op.Fits(t.Limit):
	case op == bucket.OpTake:
		t.Lease = newLeaseID()
	case op == bucket.OpAcquire:
		t.Lease = bucket.LeaseID{}
	}
}

// Release frees the slots of a lease. The error is nil, ErrNoLease, or the error of ctx.
func (n *Node) Release(ctx context.Context, lease string) error {
	return n.releaseOrRenew(ctx, lease, -1)
}

// Renew extends a lease, so that it lasts from now as long as a new one would. It returns the same errors as Release.
func (n *Node) Renew(ctx context.Context, lease string) error { return n.releaseOrRenew(ctx, lease, 0) }

// releaseOrRenew releases the slots of a lease if cost is -1, and renews them if it is 0. If an owner does not respond
// in time, the operation is sent later to that node or its successor. As with a check, the caller gets no error then.
func (n *Node) releaseOrRenew(ctx context.Context, text string, cost int64) error {
	if len(text) > maxLeaseText {
		return ErrNoLease
	}
	l, err := parseLease(text)
	if err != nil {
		return err
	}
	checks, err := l.checks(cost)
	if err != nil {
		return err
	}
	set := n.limits.Load()
	if cost == 0 && slices.ContainsFunc(l.buckets, set.isBanned) {
		return ErrNoLease
	}
	answers := n.sendFollowUps(ctx, set, n.config.Budget, checks, fallback.Settlement)
	for i := range answers {
		if a := &answers[i]; a.Kind.row().Leases && (a.Allowed || a.Degraded) {
			return nil
		}
	}
	if ctx.Err() != nil {
		return ctx.Err()
	}
	return ErrNoLease
}

// checks returns one check with this cost for each bucket of the lease, or ErrNoLease if a bucket cannot exist.
func (l lease) checks(cost int64) ([]Check, error) {
	checks := make([]Check, 0, len(l.buckets))
	for _, id := range l.buckets {
		if len(id.key) > bucket.MaxKeyBytes {
			return nil, ErrNoLease // the owner would respond with an error, which counts towards its circuit breaker
		}
		c := Check{Limit: id.name, Key: id.key, Cost: cost, lease: l.id, keyFromLease: true}
		if parameters, isInline := strings.CutPrefix(id.name, InlineLimit+" "); isInline {
			limit, err := parseInlineName(parameters)
			if err != nil {
				return nil, ErrNoLease
			}
			c.Rule, c.Inline = limit, true
		}
		checks = append(checks, c)
	}
	return checks, nil
}

// completeLease completes the answer to an operation on a concurrency limit. An allowed acquire gets the text of its
// lease. A release that was resent counts as successful, since its first attempt may already have ended the lease.
func (a *Answer) completeLease(t *bucket.Take, resent bool) {
	switch op := t.Op(); {
	case op == bucket.OpRelease:
		a.Allowed = a.Allowed || resent
	case op == bucket.OpAcquire && a.Allowed:
		a.Lease = lease{t.Lease, []bucketID{{t.Name, t.Key}}}.String()
	}
}
