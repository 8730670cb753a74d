package peer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/tokenring/tokenring/bucket"
	peerv1 "github.com/tokenring/tokenring/proto/peer/v1"
	"github.com/tokenring/tokenring/transport/frame"
)

// serveChecks decides the checks that arrive on a connection, until it closes or ctx ends.
func (s *Server) serveChecks(ctx context.Context, client checkConn) error {
	ctx, cancel := context.WithCancel(ctx)
	a := checkHandler{decider: s.config.Decider, client: client}
	defer a.waiting.Wait()
	defer cancel()
	for {
		checks := peerv1.ChecksFromVTPool()
		if err := client.receive(checks); err != nil {
			return err
		}
		if err := a.handle(ctx, checks); errors.Is(err, errChecks) {
			return client.countMalformed(err)
		} else if err != nil {
			return err
		}
		checks.ReturnToVTPool() // safe, since the decoded requests have copies of its keys
	}
}

// errExpired rejects a check whose timeout has passed. Its caller has stopped waiting, so no tokens are taken.
var errExpired = errors.New("the time for the answer is over")

// errChecks is wrapped by the errors for malformed messages of checks.
var errChecks = errors.New("read checks")

// A sender sends responses to the node that forwarded the checks. Send must not retain the message.
type sender interface{ Send(frame.Outgoing) error }

// A checkHandler serves the messages of one connection in order. Only checks for a partition that is frozen, as during a
// handover, get their responses later.
type checkHandler struct {
	decider Decider
	client  sender
	delays  delayMeter
	sending sync.Mutex     // held while sending
	waiting sync.WaitGroup // goroutines that wait for frozen partitions

	// Buffers, reused for each message.
	requests []checkRequest
	errs     []error // for each request, why it is rejected, or nil
	takes    []bucket.Take
	outs     []bucket.Outcome
	at       []int // for each take, the index of its request
}

// handle decides one message of checks, and sends the outcomes. Checks for frozen partitions continue in the background.
func (h *checkHandler) handle(ctx context.Context, checks *peerv1.Checks) error {
	var err error
	h.requests, h.errs, err = checksFromWire(checks, h.requests, h.errs)
	if err != nil {
		return fmt.Errorf("%w: %w", errChecks, err)
	}
	replies := newOutcomes()
	h.takes, h.at = h.takes[:0], h.at[:0]
	delay := h.delays.delay(time.Duration(checks.GetSentUs())*time.Microsecond, time.Now())
	for i := range h.requests {
		if h.errs[i] == nil && h.requests[i].isTooLate(delay) {
			h.errs[i] = errExpired
		}
	}
	if len(checks.GetLinked()) > 0 {
		h.refuseLinkedTogether()
	}
	for i := range h.requests {
		if h.errs[i] != nil {
			replies.add(h.requests[i].seq, &bucket.Outcome{Err: h.errs[i]})
			continue
		}
		h.takes, h.at = append(h.takes, h.requests[i].take), append(h.at, i)
	}
	h.outs = slices.Grow(h.outs[:0], len(h.takes))[:len(h.takes)]
	clear(h.outs)
	h.decider.Take(ctx, h.takes, h.outs)
	var frozen frozenChecks
	for i, at := range h.at {
		if errors.Is(h.outs[i].Err, bucket.ErrFrozen) {
			t := h.takes[i]
			// Linked makes a take atomic with the next one in its slice, and only takes that must wait are copied here. If the next
			// one need not wait, as with a retry that was already counted, clear the flag, or it would link an unrelated take.
			t.Linked = t.Linked && i+1 < len(h.outs) && errors.Is(h.outs[i+1].Err, bucket.ErrFrozen)
			frozen = frozen.with(&h.requests[at], t)
			continue
		}
		replies.add(h.requests[at].seq, &h.outs[i])
	}
	for timeout, group := range frozen {
		h.waiting.Go(func() { h.handleFrozen(ctx, timeout, group) })
	}
	return h.send(replies)
}

// refuseLinkedTogether rejects a whole group of linked requests if one has an error, since they apply together or not at all.
func (h *checkHandler) refuseLinkedTogether() {
	first := 0
	for i := range h.requests {
		if h.requests[i].take.Linked && i+1 < len(h.requests) {
			continue
		}
		linked := h.errs[first : i+1]
		if err := cmp.Or(linked...); err != nil {
			for j := range linked {
				linked[j] = err
			}
		}
		first = i + 1
	}
}

func (h *checkHandler) send(replies outcomes) error {
	h.sending.Lock()
	defer h.sending.Unlock()
	defer replies.wire.ReturnToVTPool()
	return h.client.Send(replies.wire)
}

// frozenChecks groups the checks of one message that wait for frozen partitions, by timeout. A message mixes the checks of many
// callers, and each check must stop waiting when its caller does. Otherwise it could use tokens after the sender's failure
// policy has denied it.
type frozenChecks map[time.Duration]frozenGroup

// A frozenGroup has the checks with the same timeout, which wait in one goroutine.
type frozenGroup struct {
	seqs  []uint64
	takes []bucket.Take
}

// with adds a check, like append. Its timeout is rounded up to a millisecond, so that a message needs few goroutines.
func (f frozenChecks) with(q *checkRequest, t bucket.Take) frozenChecks {
	if f == nil {
		f = frozenChecks{}
	}
	timeout := (q.timeout + time.Millisecond - 1).Truncate(time.Millisecond)
	f[timeout] = frozenGroup{append(f[timeout].seqs, q.seq), append(f[timeout].takes, t)}
	return f
}

// handleFrozen decides a group of checks once their partitions can decide again, as after a handover. After half of the timeout, it
// responds to those whose keys are known to be exhausted, so that the sender learns that in time to deny them.
func (h *checkHandler) handleFrozen(ctx context.Context, timeout time.Duration, g frozenGroup) {
	g = h.await(ctx, timeout/2, g, func(o bucket.Outcome) bool { return !errors.Is(o.Err, bucket.ErrFrozen) || o.Exhausted })
	if len(g.takes) > 0 {
		h.await(ctx, timeout-timeout/2, g, func(bucket.Outcome) bool { return true })
	}
}

// await waits up to d for the frozen partitions of a group, sends the outcomes that isFinal accepts, and returns the other checks.
// Linked checks apply together or not at all, so if one outcome is sent, all of theirs are.
func (h *checkHandler) await(ctx context.Context, d time.Duration, g frozenGroup, isFinal func(bucket.Outcome) bool) (rest frozenGroup) {
	ctx, cancel := context.WithTimeout(ctx, d)
	defer cancel()
	outs := make([]bucket.Outcome, len(g.takes))
	h.decider.Later(ctx, g.takes, outs)
	replies := newOutcomes()
	for begin, end := 0, 0; begin < len(outs); begin = end {
		end += bucket.LinkedPrefix(g.takes[begin:])
		if !slices.ContainsFunc(outs[begin:end], isFinal) {
			rest.seqs = append(rest.seqs, g.seqs[begin:end]...)
			rest.takes = append(rest.takes, g.takes[begin:end]...)
			continue
		}
		for i := begin; i < end; i++ {
			replies.add(g.seqs[i], &outs[i])
		}
	}
	// An error means that the connection has ended, which serveChecks notices as well.
	_ = h.send(replies)
	return rest
}
