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

// answerAll answers the checks that come on a connection, until it or ctx ends.
func (s *Server) answerAll(ctx context.Context, asker end) error {
	ctx, cancel := context.WithCancel(ctx)
	a := answerer{decider: s.config.Decider, asker: asker}
	defer a.waiting.Wait()
	defer cancel()
	for {
		checks := peerv1.ChecksFromVTPool()
		if err := asker.receive(checks); err != nil {
			return err
		}
		if err := a.answer(ctx, checks); errors.Is(err, errChecks) {
			return asker.check(err)
		} else if err != nil {
			return err
		}
		checks.ReturnToVTPool() // the questions have copies of its keys
	}
}

// errExpired is the answer to a check that was sent when its time was over. Its caller has stopped waiting,
// so no tokens are taken.
var errExpired = errors.New("the time for the answer is over")

// errChecks is wrapped by the error about a message of checks that does not follow the protocol.
var errChecks = errors.New("read checks")

// A sender sends messages to the node that has asked. It must not keep them.
type sender interface{ Send(frame.Outgoing) error }

// An answerer answers the messages of one connection, one after another. Only checks for a frozen partition
// are answered later, out of order.
type answerer struct {
	decider Decider
	asker   sender
	delays  delayMeter
	sending sync.Mutex     // held while sending
	waiting sync.WaitGroup // goroutines that wait for frozen partitions

	// Buffers, reused for each message.
	questions []question
	wrong     []error // why a question cannot be decided, or nil, for each of them
	takes     []bucket.Take
	outs      []bucket.Outcome
	at        []int // for each take, the position of its question
}

func (a *answerer) answer(ctx context.Context, checks *peerv1.Checks) error {
	var err error
	if a.questions, a.wrong, err = checksFromWire(checks, a.questions, a.wrong); err != nil {
		return fmt.Errorf("%w: %w", errChecks, err)
	}
	replies := newOutcomes()
	a.takes, a.at = a.takes[:0], a.at[:0]
	delay := a.delays.delay(time.Duration(checks.GetSentUs())*time.Microsecond, time.Now())
	for i := range a.questions {
		if a.wrong[i] == nil && a.questions[i].isTooLate(delay) {
			a.wrong[i] = errExpired
		}
	}
	if len(checks.GetLinked()) > 0 {
		a.refuseLinkedTogether()
	}
	for i := range a.questions {
		if a.wrong[i] != nil {
			replies.add(a.questions[i].seq, &bucket.Outcome{Err: a.wrong[i]})
			continue
		}
		a.takes, a.at = append(a.takes, a.questions[i].take), append(a.at, i)
	}
	a.outs = slices.Grow(a.outs[:0], len(a.takes))[:len(a.takes)]
	clear(a.outs)
	a.decider.Take(ctx, a.takes, a.outs)
	var frozen frozenChecks
	for i, at := range a.at {
		if errors.Is(a.outs[i].Err, bucket.ErrFrozen) {
			t := a.takes[i]
			// The next take may have a response already, as a repeat. The link would then tie this one to another check.
			t.Linked = t.Linked && i+1 < len(a.outs) && errors.Is(a.outs[i+1].Err, bucket.ErrFrozen)
			frozen = frozen.with(&a.questions[at], t)
			continue
		}
		replies.add(a.questions[at].seq, &a.outs[i])
	}
	for budget, group := range frozen {
		a.waiting.Go(func() { a.answerLater(ctx, budget, group) })
	}
	return a.send(replies)
}

// refuseLinkedTogether gives the error of a question to all those that it is linked with, so that none of them is applied.
func (a *answerer) refuseLinkedTogether() {
	first := 0
	for i := range a.questions {
		if a.questions[i].take.Linked && i+1 < len(a.questions) {
			continue
		}
		linked := a.wrong[first : i+1]
		if err := cmp.Or(linked...); err != nil {
			for j := range linked {
				linked[j] = err
			}
		}
		first = i + 1
	}
}

func (a *answerer) send(replies outcomes) error {
	a.sending.Lock()
	defer a.sending.Unlock()
	defer replies.wire.ReturnToVTPool()
	return a.asker.Send(replies.wire)
}

// frozenChecks are the checks of one message that wait for frozen partitions, by their budget. A message mixes the checks of
// many callers, and each must stop waiting when its own caller does, or a check that the policy has denied would count.
type frozenChecks map[time.Duration]frozenGroup

// A frozenGroup waits in one goroutine.
type frozenGroup struct {
	seqs  []uint64
	takes []bucket.Take
}

// with adds a check, like append. Its budget is rounded up to a millisecond, so that a message needs few goroutines.
func (f frozenChecks) with(q *question, t bucket.Take) frozenChecks {
	if f == nil {
		f = frozenChecks{}
	}
	budget := (q.left + time.Millisecond - 1).Truncate(time.Millisecond)
	f[budget] = frozenGroup{append(f[budget].seqs, q.seq), append(f[budget].takes, t)}
	return f
}

// answerLater waits for the frozen partitions of a group. Halfway, it responds to the checks whose keys are exhausted, since their
// sender could not use that knowledge after its timeout.
func (a *answerer) answerLater(ctx context.Context, budget time.Duration, g frozenGroup) {
	g = a.await(ctx, budget/2, g, func(o bucket.Outcome) bool { return !errors.Is(o.Err, bucket.ErrFrozen) || o.Exhausted })
	if len(g.takes) > 0 {
		a.await(ctx, budget-budget/2, g, func(bucket.Outcome) bool { return true })
	}
}

// await waits for the frozen partitions of a group for some time, sends the final outcomes, and returns the other checks.
// Linked checks are final as soon as one of them is, since the rest must not be applied without it.
func (a *answerer) await(ctx context.Context, d time.Duration, g frozenGroup, isFinal func(bucket.Outcome) bool) (rest frozenGroup) {
	ctx, cancel := context.WithTimeout(ctx, d)
	defer cancel()
	outs := make([]bucket.Outcome, len(g.takes))
	a.decider.Later(ctx, g.takes, outs)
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
	// An error means that the connection has ended, which answerAll notices as well.
	_ = a.send(replies)
	return rest
}
