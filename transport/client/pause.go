package client

import (
	"cmp"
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
// Answer.PausedFor says how long the key is now paused. If Answer.Degraded is set, the key's owner has not responded: this
// client pauses itself for up to 10 minutes, and the owner gets the pause later. If no node responds and Config.OnFailure is
// Fail, the same happens, but Pause returns an [*Error] with the code unavailable. If the nodes are too old, the code is
// unimplemented.
func (c *Client) Pause(ctx context.Context, limit, key string, d time.Duration) (Answer, error) {
	return c.Check(ctx, Check{Limit: limit, Key: key, Pause: d, Look: true})
}

// longestHold bounds the time for which a client pauses itself, since it knows neither max_pause nor of an unlock.
const longestHold = 10 * time.Minute

// pauseAlone pauses this client, since no node has responded, and sends what is left of the pause when one does.
func (c *Client) pauseAlone(check Check, end time.Time) Answer {
	for i := range check.size() {
		c.pauses.hold(check.bucketAt(i), end)
	}
	a := c.onFailure.answer(&check)
	a.PausedFor = max(time.Until(c.pauses.endOf(check.bucketAt(0))), 0)
	loss := "a pause of " + cmp.Or(limitsOf(&check), "default") + " has not reached other clients"
	c.postpone(deferred{loss: loss, send: func() bool {
		check.Pause = time.Until(end)
		if check.Pause <= 0 {
			return true
		}
		answers := make([]Answer, 1)
		o := c.ask(context.Background(), []Check{check}, answers)
		if err := answers[0].Err; err != nil {
			c.pauses.release(&check, end)
			c.log.Warn(loss, "error", err)
		}
		return len(o.open) == 0
	}})
	if c.onFailure == Fail {
		return Answer{Err: &Error{unavailable, "only this client is paused, since no node has responded: " + c.troubles().Error()}}
	}
	return a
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
	any   atomic.Bool  // whether known or held has entries; spares most checks the lock
	mu    sync.RWMutex // guards known and held
	known map[bucketID]knownPause
	held  map[bucketID]time.Time // the ends of its own pauses that no owner has confirmed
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
		length := checks[at].Pause
		if length > 0 {
			p.release(&checks[at], sent.Add(length))
		}
		for i, part := range parts {
			p.learnPart(checks[at].bucketAt(i), &part, sent)
			if owed := min(length, part.PausedFor); owed > 0 && part.Degraded && !part.shadow { // the node may fail before it reaches the owner
				p.hold(checks[at].bucketAt(i), sent.Add(owed))
			}
		}
	}
}

// hold pauses a bucket in this client, whatever the nodes respond to checks.
func (p *pauses) hold(id bucketID, end time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.held == nil {
		p.held = map[bucketID]time.Time{}
	}
	if time.Until(end) > longestHold {
		end = time.Now().Add(longestHold)
	}
	end = later(end, p.held[id])
	makeRoom(p.held, mostPauses)
	p.held[id] = end
	p.any.Store(true)
}

// release leaves the pauses up to that end to the nodes.
func (p *pauses) release(c *Check, end time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for i := range c.size() {
		if !p.held[c.bucketAt(i)].After(end) {
			delete(p.held, c.bucketAt(i))
		}
	}
}

func (p *pauses) holds(c *Check) bool {
	if !p.any.Load() {
		return false
	}
	p.mu.RLock()
	defer p.mu.RUnlock()
	for i := range c.size() {
		if end, ok := p.held[c.bucketAt(i)]; ok && time.Now().Before(end) {
			return true
		}
	}
	return false
}

// denial returns the answer to a check whose key is paused.
func (p *pauses) denial(c *Check) (Answer, bool) {
	i, end := p.latest(c)
	if left := time.Until(end); left > 0 && !c.settles() {
		return denial{until: left, paused: true}.answer(c, i, 0), true
	}
	return Answer{}, false
}

func later(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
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
	p.any.Store(len(p.known)+len(p.held) > 0)
}

// endOf returns when the pause of a bucket ends or has ended, or the zero time.
func (p *pauses) endOf(id bucketID) time.Time {
	if !p.any.Load() {
		return time.Time{}
	}
	p.mu.RLock()
	defer p.mu.RUnlock()
	return later(p.known[id].end, p.held[id])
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
