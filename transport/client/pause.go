package client

import (
	"cmp"
	"context"
	"maps"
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
// client pauses itself for up to 10 minutes, and repeats the pause before each check of the key until the owner has it.
// If no node responds and Config.OnFailure is Fail, the same happens, but Pause returns an [*Error] with the code
// unavailable. If the nodes are too old, the code is unimplemented.
func (c *Client) Pause(ctx context.Context, limit, key string, d time.Duration) (Answer, error) {
	return c.Check(ctx, Check{Limit: limit, Key: key, Pause: d, Look: true})
}

// longestHold bounds a pause that the client enforces itself because no node has confirmed it. The client does not know
// the limit's max_pause, which is the usual bound.
const longestHold = 10 * time.Minute

// A heldPause is a pause that this client has requested and no owner has confirmed. It denies the key's checks,
// whatever the nodes would respond.
type heldPause struct {
	check Check
	end   time.Time
}

// holdPauses makes this client enforce the pause requests of a call that have not reached the key's owner. It also
// fills in the answers of those that have reached no node.
func (c *Client) holdPauses(checks []Check, answers []Answer, o outcome, begin time.Time) {
	for at := range checks {
		check, a := &checks[at], &answers[at]
		if check.Pause <= 0 {
			continue
		}
		unanswered := slices.Contains(o.open, at)
		if unanswered {
			*a = c.onFailure.answer(check)
		}
		if a.Degraded && !a.shadow {
			end := begin.Add(min(cmp.Or(a.PausedFor, check.Pause), longestHold))
			c.pauses.hold(&heldPause{check.clone(), end})
			a.PausedFor = max(a.PausedFor, time.Until(end))
		}
		if unanswered && c.onFailure == Fail {
			*a = Answer{Err: &Error{unavailable, "only this client is paused, since no node has responded: " + c.troubles().Error()}}
		}
	}
}

// repeatHeldPauses resends the unconfirmed pauses that block any of the checks, with their remaining duration. The
// client stops holding a pause once the owner confirms it or a node rejects it.
func (c *Client) repeatHeldPauses(ctx context.Context, checks []Check) {
	var held []*heldPause
	var repeats []Check
	for at := range checks {
		if h := c.pauses.holding(&checks[at]); h != nil && !slices.Contains(held, h) {
			repeat := h.check
			repeat.Pause = max(time.Until(h.end), 1)
			held, repeats = append(held, h), append(repeats, repeat)
		}
	}
	if len(held) == 0 {
		return
	}
	answers := make([]Answer, len(held))
	o := c.ask(ctx, time.Now(), repeats, answers)
	for at, h := range held {
		if err := answers[at].Err; err != nil {
			c.log.Error("a pause was refused after an outage", "error", err)
		}
		if !slices.Contains(o.open, at) && !answers[at].Degraded {
			c.pauses.release(h)
		}
	}
}

// Nodes do not notify clients when a pause begins or ends, so waiting calls poll.
const (
	longestBlindSleep  = 250 * time.Millisecond // a call that sleeps longer checks for a new pause before it proceeds
	peekLead           = 100 * time.Millisecond // how early that check is sent, and how long it may delay the call
	longestPausedSleep = 5 * time.Second        // longest polling interval of a call that waits for a pause to end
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
		c.ask(c.life, time.Now(), []Check{check}, make([]Answer, 1))
	}()
	return done
}

// mostPauses bounds the pauses that a client remembers.
const mostPauses = 4096

// pauses remembers the pauses that responses have shown. A reservation that starts during a pause is not used, and a
// paused key stays paused while the client fails open. The pacer needs the end time of a past pause, so an entry stays
// until a response shows that the key is not paused.
type pauses struct {
	any   atomic.Bool  // whether known or held has entries; spares most checks the lock
	holds atomic.Bool  // whether held has entries
	mu    sync.RWMutex // guards known and held
	known map[bucketID]knownPause
	held  map[bucketID]*heldPause
}

type knownPause struct {
	end     time.Time // the request's send time plus PausedFor, so that network delay cannot lengthen the pause
	learned time.Time
}

// learn records the pauses in the responses to a call that began at the time sent.
func (p *pauses) learn(checks []Check, answers []Answer, sent time.Time) {
	for at := range answers {
		a := &answers[at]
		isUnsure := a.Degraded && checks[at].beforeStart // only a pause that the owner confirms cancels a reservation
		if a.Node == "" || isUnsure || a.PausedFor <= 0 && !p.any.Load() {
			continue
		}
		parts := checks[at].partsOf(a)
		for i := range parts {
			p.learnPart(checks[at].bucketAt(i), &parts[i], sent)
		}
	}
}

func (p *pauses) hold(h *heldPause) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.held == nil {
		p.held = map[bucketID]*heldPause{}
	}
	for i := range h.check.size() {
		if id := h.check.bucketAt(i); p.held[id] == nil || h.end.After(p.held[id].end) {
			makeRoom(p.held, mostPauses)
			p.held[id] = h
		}
	}
	p.updateFlags()
}

func (p *pauses) release(h *heldPause) {
	p.mu.Lock()
	defer p.mu.Unlock()
	maps.DeleteFunc(p.held, func(_ bucketID, other *heldPause) bool { return other == h })
	p.updateFlags()
}

// updateFlags recomputes p.holds and p.any. The caller holds p.mu.
func (p *pauses) updateFlags() {
	p.holds.Store(len(p.held) > 0)
	p.any.Store(len(p.known) > 0 || len(p.held) > 0)
}

// holding returns a held pause that denies a check, or nil.
func (p *pauses) holding(c *Check) *heldPause {
	if !p.holds.Load() || c.settles() {
		return nil
	}
	p.mu.RLock()
	defer p.mu.RUnlock()
	for i := range c.size() {
		if h := p.held[c.bucketAt(i)]; h != nil && c.costAt(i) > 0 && time.Now().Before(h.end) {
			return h
		}
	}
	return nil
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
		if h := p.held[id]; h != nil && sent.After(h.end) {
			delete(p.held, id)
		}
	}
	if end := sent.Add(a.PausedFor); isPaused && end.After(p.known[id].end) {
		if p.known == nil {
			p.known = map[bucketID]knownPause{}
		}
		delete(p.known, id)
		makeRoom(p.known, mostPauses)
		p.known[id] = knownPause{end, time.Now()}
	}
	p.updateFlags()
}

// endOf returns when the pause of a bucket ends or has ended, or the zero time.
func (p *pauses) endOf(id bucketID) time.Time {
	if !p.any.Load() {
		return time.Time{}
	}
	p.mu.RLock()
	defer p.mu.RUnlock()
	if h := p.held[id]; h != nil {
		return later(p.known[id].end, h.end)
	}
	return p.known[id].end
}

// latest returns the index and the end of the pause that ends last, among the limits from which a check takes tokens.
func (p *pauses) latest(c *Check) (at int, end time.Time) {
	for i := range c.size() {
		if own := p.endOf(c.bucketAt(i)); own.After(end) && c.costAt(i) > 0 {
			at, end = i, own
		}
	}
	return at, end
}

// notBefore returns the earliest time at which the calls in a waitlist queue may proceed, given the known pauses of their key.
func (p *pauses) notBefore(line waitlist.Line) time.Time {
	return p.earliestStart(&Check{Limits: strings.Split(line.Limit, ","), Key: line.Key})
}

// earliestStart returns when the known pauses of a check's buckets end, minus a millisecond. Nodes round a pause up to
// milliseconds, so without that margin the first reservation after a pause could seem to start inside it.
func (p *pauses) earliestStart(c *Check) time.Time {
	_, end := p.latest(c)
	return end.Add(-time.Millisecond)
}
