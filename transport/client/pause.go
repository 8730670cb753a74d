package client

import (
	"context"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tokenring/tokenring/transport/internal/waitlist"
)

// Pause stops all callers of a key for the duration d, as after a vendor's 429. It takes no tokens. The limit needs a
// max_pause, which caps d. A pause that ends later stays as it is, so a repeat is harmless. Afterwards, waiting callers
// resume at the limit's rate. With a d of 0 it only peeks. For several limits or a plan, use Check.Pause.
//
// Answer.PausedFor says how long the key is now paused. If Answer.Degraded is set, the key's owner was late, and the node
// delivers the pause later. A pause that no node has accepted is an [*Error], whatever Config.OnFailure says: its code is
// unimplemented if the nodes are too old, and unavailable if none has responded.
func (c *Client) Pause(ctx context.Context, limit, key string, d time.Duration) (Answer, error) {
	return c.Check(ctx, Check{Limit: limit, Key: key, Pause: d, Look: true})
}

// Nodes do not tell clients when a pause begins or ends, so waiters check.
const (
	longestBlindSleep  = 250 * time.Millisecond // a reservation with a longer wait peeks before its start
	peekLead           = 100 * time.Millisecond // how long before the start it peeks, and how long after it the response may come
	longestPausedSleep = 5 * time.Second        // between the checks of a waiter that a pause denies
)

// lookForPause peeks at the buckets of a check in the background, and closes the channel when c.pauses has learned the result.
// The peek outlasts a caller that stops waiting, since aborting it would count as a failure of the nodes.
func (c *Client) lookForPause(check Check) <-chan struct{} {
	check.Look = true
	check.beforeStart = true
	check.Limits = slices.Clone(check.Limits)
	check.Keys = slices.Clone(check.Keys)
	done := make(chan struct{})
	go func() {
		defer close(done)
		c.ask(c.life, []Check{check}, make([]Answer, 1))
	}()
	return done
}

// mostPauses bounds the pauses that a client remembers.
const mostPauses = 4096

// pauses remembers the pauses that responses have shown. A reservation that starts inside one is not used, and failing open
// does not end one. An entry outlasts its pause, since the pacer needs the end, until a response shows the key without one.
type pauses struct {
	any   atomic.Bool  // whether known has entries; spares most checks the lock
	mu    sync.RWMutex // guards known
	known map[bucketID]knownPause
}

type knownPause struct {
	end     time.Time // counted from when the request was sent, so that only rounding can make it too late
	learned time.Time
}

// learn takes the responses to a call that began at the time sent.
func (p *pauses) learn(checks []Check, answers []Answer, sent time.Time) {
	for at := range answers {
		a := &answers[at]
		isUnsure := a.Degraded && checks[at].beforeStart // only the owner's word costs a waiter its reservation
		if a.Node == "" || isUnsure || a.PausedFor <= 0 && !p.any.Load() {
			continue
		}
		parts := checks[at].partsOf(a)
		for i := range parts {
			p.learnPart(checks[at].bucketAt(i), &parts[i], sent)
		}
	}
}

func (p *pauses) learnPart(id bucketID, a *Answer, sent time.Time) {
	isPaused := a.PausedFor > 0 && !a.shadow
	if !isPaused && p.endOf(id).IsZero() {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	// Only the owner can say that a pause has ended early, and only in response to a request that is newer than the pause.
	if !a.Degraded && !sent.Before(p.known[id].learned) {
		delete(p.known, id)
	}
	if end := sent.Add(a.PausedFor); isPaused && end.After(p.known[id].end) {
		if p.known == nil {
			p.known = map[bucketID]knownPause{}
		}
		delete(p.known, id)
		makeRoom(p.known, mostPauses)
		p.known[id] = knownPause{end, time.Now()}
	}
	p.any.Store(len(p.known) > 0)
}

// endOf returns when the pause of a bucket ends or has ended, or the zero time.
func (p *pauses) endOf(id bucketID) time.Time {
	if !p.any.Load() {
		return time.Time{}
	}
	p.mu.RLock()
	defer p.mu.RUnlock()
	return p.known[id].end
}

// latest returns the last endOf among the limits from which a check takes tokens, and the position of that limit.
func (p *pauses) latest(c *Check) (at int, end time.Time) {
	for i := range c.size() {
		if own := p.endOf(c.bucketAt(i)); own.After(end) && c.costAt(i) > 0 {
			at, end = i, own
		}
	}
	return at, end
}

// notBefore returns the earliest start time of a line that is not inside a pause.
func (p *pauses) notBefore(line waitlist.Line) time.Time {
	return p.earliestStart(&Check{Limits: strings.Split(line.Limit, ","), Key: line.Key})
}

// earliestStart returns the earliest start time of a check that is not inside a pause. Nodes round a pause up to milliseconds,
// so the first reservation after it can seem to start that much too early.
func (p *pauses) earliestStart(c *Check) time.Time {
	_, end := p.latest(c)
	return end.Add(-time.Millisecond)
}
