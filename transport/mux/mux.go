// Package mux multiplexes the requests ("questions") and responses ("answers") of many callers over one stream. Nodes
// use it to call each other, and the Go client to call nodes.
//
//	Do ──> queue ──> writer ── Send, up to MaxBatch at once ──> stream
//	Do <── pending <── reader ── Recv <──────────────────────── stream
//
// Requests are batched as in Nagle's algorithm: the writer sends everything that is queued, and further requests queue up until a response
// arrives. A single caller never waits, and neither does a full message. Under load, a message thus has the requests of one round trip,
// which share the cost of waking two processes. A response carries the number of its request, so responses may come in any order.
//
// Calls are served round-robin: a message takes a few requests from each queued call. So a single request does not wait
// for all requests of the large batches before it. The requests of one call are sent in order. The queue needs no
// bound, since each entry belongs to a blocked caller that has a timeout.
//
// The mux opens its stream itself, and opens it again when it has ended:
//
//	connecting ── opened ──> up ── ended ──> connecting ── failed ──> down ── later ──> opened ──> up
//
// While the mux is connecting, questions wait in the queue, within the time limits of their callers. If the
// stream cannot be opened, the mux is down: all questions that wait fail at once with ErrDown, and so do new
// ones until an attempt in the background succeeds. If a stream ends, questions that were sent and not
// answered fail with ErrLost, and the other side may have acted on them. Questions that are still queued are
// sent on the next stream. If Recv returns ErrUnread, the unanswered questions fail with that instead of ErrLost.
//
// Stability: this package is a building block of Tokenring. Its exported names keep working, but most programs should start with
// [github.com/tokenring/tokenring/transport/client] to call a cluster, or [github.com/tokenring/tokenring/transport/embedded] to run a node.
package mux

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"
)

// Errors of Do. They differ in whether the other side may have acted on the question.
var (
	ErrDown   = errors.New("not connected")                     // the question was not sent
	ErrClosed = errors.New("closed")                            // the question was not sent
	ErrUnread = errors.New("stream ended by the other side")    // the other side has not acted on the question
	ErrLost   = errors.New("connection lost before the answer") // the other side may have acted on the question
	ErrLate   = errors.New("no answer in time")                 // the other side may have acted on the question
)

// A Stream is one open connection. Send and Recv may be called at the same time as each other, and both fail
// once the stream has ended. The slices that Send gets and Recv returns are used again for the next message.
type Stream[Q, A any] interface {
	Send([]Q) error
	Recv() ([]A, error)
}

// Config configures a Mux. Zero values stand for the defaults.
type Config[Q, A any] struct {
	// Open returns a new stream, which must end with the context.
	Open func(context.Context) (Stream[Q, A], error)
	// Tag is called just before a request (question) is sent. It returns the request with its sequence number and
	// remaining timeout filled in. It runs in the goroutine that then calls Send, and before the request's Do returns.
	Tag func(q Q, number uint64, left time.Duration) Q
	// Number returns the sequence number of the request to which a response belongs.
	Number func(A) uint64
	// Linked reports whether a question must travel in the same message as the next one of its call. It may be nil. Only a
	// series that is longer than MaxBatch is split.
	Linked func(*Q) bool

	MaxBatch    int           // most questions in one message; by default 512
	MaxTurn     int           // most questions of one call per round-robin turn; by default 16
	OpenTimeout time.Duration // for one attempt to open a stream; by default 1 s
	MinBackoff  time.Duration // shortest time between two attempts; by default 25 ms
	MaxBackoff  time.Duration // longest time between two attempts; by default 500 ms
	OnState     func(up bool) // called when the stream has opened and when it has ended
	OnDropped   func(A)       // called with an answer for which no caller waits; it must not block or use the mux
}

func (c Config[Q, A]) withDefaults() Config[Q, A] {
	c.MaxBatch = cmp.Or(c.MaxBatch, 512)
	c.MaxTurn = cmp.Or(c.MaxTurn, 16)
	c.OpenTimeout = cmp.Or(c.OpenTimeout, time.Second)
	c.MinBackoff = cmp.Or(c.MinBackoff, 25*time.Millisecond)
	c.MaxBackoff = cmp.Or(c.MaxBackoff, 500*time.Millisecond)
	if c.OnState == nil {
		c.OnState = func(bool) {}
	}
	if c.OnDropped == nil {
		c.OnDropped = func(A) {}
	}
	return c
}

type state uint8

const (
	connecting state = iota
	up
	down
	closed
)

// A call is the state of one invocation of Do. Calls are pooled.
type call[Q, A any] struct {
	done chan struct{} // signalled when all requests of the call are answered or have failed; capacity 1

	// Mux.mu guards the fields below. Once done is signalled, err and reusable do not change.
	questions []Q
	answers   []A
	answered  []bool
	sent      int           // how many questions were sent
	left      int           // how many questions have no answer yet; 0 when the caller has given up
	queued    bool          // the call is in the queue
	reusable  bool          // the call may be returned to the pool
	expires   time.Time     // when the call times out
	deadline  time.Time     // of the caller's context, or zero
	within    time.Duration // the timeout that was passed to Do
	excuses   int           // how often expires was extended because this process stalled
	position  int           // index in the heap Mux.open
	err       error         // why questions were not answered
	round     uint64        // generation, incremented when the caller gives up, so that late answers are dropped
}

// timeLeft returns how long the caller still waits.
func (c *call[Q, A]) timeLeft(now time.Time) time.Duration {
	if !c.deadline.IsZero() && c.deadline.Before(c.expires) {
		return c.deadline.Sub(now)
	}
	return c.expires.Sub(now)
}

// An inFlight is a request that was sent and awaits its response. It is zeroed when the response arrives.
type inFlight[Q, A any] struct {
	call  *call[Q, A]
	round uint64
	at    int // position of the question in the call
}

// waits reports whether the caller still waits for the answer.
func (s *inFlight[Q, A]) waits() bool { return s.call != nil && s.round == s.call.round }

// Mux shares one stream between callers. It is safe for concurrent use.
type Mux[Q, A any] struct {
	config Config[Q, A]
	calls  sync.Pool

	mu      sync.Mutex // guards what follows; not held while sending or receiving
	state   state
	queue   []*call[Q, A]
	pending []inFlight[Q, A] // questions without an answer, by number, from the one that was sent first
	first   uint64           // number of the first question in pending
	wake    chan struct{}    // signals that the writer can send a message; capacity 1
	ackBy   time.Time        // the writer delays its next batch until this time or until a response arrives, which zeroes it
	open    byExpiry[Q, A]
	alarm   *time.Timer // nil before the first call
	alarmAt time.Time   // when alarm fires; zero if it is not set

	cancel    context.CancelFunc
	running   sync.WaitGroup
	closeOnce sync.Once
}

// New returns a mux that is connecting. Start opens its stream.
func New[Q, A any](c Config[Q, A]) *Mux[Q, A] {
	return &Mux[Q, A]{
		config: c.withDefaults(),
		calls:  sync.Pool{New: newCall[Q, A]},
		wake:   make(chan struct{}, 1),
	}
}

func newCall[Q, A any]() any {
	return &call[Q, A]{done: make(chan struct{}, 1)}
}

// Start opens the stream and keeps it open until Close.
func (m *Mux[Q, A]) Start() {
	ctx, cancel := context.WithCancel(context.Background())
	m.cancel = cancel
	m.running.Go(func() { m.run(ctx) })
}

// Close ends the stream. All questions that wait fail, with ErrLost if they were sent, and else with
// ErrClosed. It may be called twice.
func (m *Mux[Q, A]) Close(context.Context) error {
	m.closeOnce.Do(func() {
		m.enter(closed, ErrClosed, ErrLost)
		if m.cancel != nil {
			m.cancel()
		}
	})
	m.running.Wait()
	return nil
}

// Up reports whether the stream is open.
func (m *Mux[Q, A]) Up() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.state == up
}

// Do asks all questions and waits for their answers, until the given time is over or ctx ends. answers[i] is
// the answer to questions[i] if answered[i] is set. The error says why the others have none.
//
// After the timeout within, the error is context.DeadlineExceeded, and when ctx ends, it is that of ctx. Either also matches
// ErrLate if a question was sent. Tag gets the time left until the earlier of the two deadlines. The timeout is extended if it
// expires while this process is stalled. It is a parameter because context.WithTimeout would cost more than the rest of the call.
//
// The mux does not use the slices after Do has returned, but values that the questions point to may still be
// on their way.
func (m *Mux[Q, A]) Do(ctx context.Context, within time.Duration, questions []Q, answers []A, answered []bool) error {
	if len(questions) == 0 {
		return nil
	}
	c := m.calls.Get().(*call[Q, A])
	now := time.Now()
	c.expires = now.Add(within)
	c.within, c.excuses = within, 0
	deadline, _ := ctx.Deadline()
	if err := m.enqueue(c, questions, answers, answered, now, deadline); err != nil {
		m.calls.Put(c)
		return err
	}
	select {
	case <-c.done:
	case <-ctx.Done():
		m.mu.Lock()
		m.abandon(c, ctx.Err())
		m.mu.Unlock()
		<-c.done
	}
	err := c.err
	if c.reusable {
		m.calls.Put(c)
	}
	return err
}

func (m *Mux[Q, A]) enqueue(c *call[Q, A], questions []Q, answers []A, answered []bool, now, deadline time.Time) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	switch {
	case m.state == closed:
		return ErrClosed
	case m.state == down:
		return ErrDown
	}
	c.questions = questions
	c.answers = answers
	c.answered = answered
	c.deadline = deadline
	c.sent = 0
	c.left = len(questions)
	c.queued = true
	c.err = nil
	m.queue = append(m.queue, c)
	m.open.add(c)
	m.setAlarm(c.expires)
	m.callWriter(now)
	return nil
}

// abandon ends a call whose caller gives up, unless it has ended. The caller holds m.mu.
func (m *Mux[Q, A]) abandon(c *call[Q, A], err error) {
	if c.left == 0 {
		return
	}
	if c.sent > 0 {
		err = fmt.Errorf("%w: %w", ErrLate, err)
	}
	c.err = err
	c.round++
	m.settle(c, c.left)
}

// settle counts some requests of a call as answered or failed, and wakes the caller after the last. The caller holds m.mu.
func (m *Mux[Q, A]) settle(c *call[Q, A], questions int) {
	c.left -= questions
	if c.left == 0 {
		m.open.remove(c)
		c.reusable = !c.queued // a call that is still in the send queue must not be pooled: the writer will read it
		c.done <- struct{}{}
	}
}

// batch moves up to one message of questions from the queue into the given slice, round-robin over the calls. Questions
// of callers that have given up are dropped, so that the other side does not act on them.
func (m *Mux[Q, A]) batch(into []Q) []Q {
	m.mu.Lock()
	defer m.mu.Unlock()
	now := time.Now()
	if now.Before(m.ackBy) {
		return into
	}
	n := 0
	for ; n < len(m.queue) && len(into) < m.config.MaxBatch; n++ {
		c := m.queue[n]
		if c.left > 0 {
			m.excusePause(c, now)
		}
		left := c.timeLeft(now)
		if c.left == 0 || left < 0 {
			c.queued = false // drop the call: its caller has given up, or its timeout has expired
			continue
		}
		turn := m.turnOf(c.questions[c.sent:], m.config.MaxBatch-len(into))
		if turn == 0 {
			break // the call stays first in the queue, for the next message
		}
		for range turn {
			into = append(into, m.config.Tag(c.questions[c.sent], m.first+uint64(len(m.pending)), left))
			m.pending = append(m.pending, inFlight[Q, A]{c, c.round, c.sent})
			c.sent++
		}
		c.queued = c.sent < len(c.questions)
		if c.queued {
			m.queue = append(m.queue, c)
		}
	}
	rest := copy(m.queue, m.queue[n:])
	clear(m.queue[rest:])
	m.queue = m.queue[:rest]
	if len(into) > 0 && len(m.queue) == 0 {
		// Delay the next batch until a response arrives, unless this one was too full for all requests.
		m.ackBy = now.Add(ackWait)
	}
	m.callWriter(now)
	return into
}

// turnOf returns how many of a call's unsent questions to add to a message that can take room more. It returns 0 if the
// first ones must stay together (Config.Linked) and do not fit.
func (m *Mux[Q, A]) turnOf(unsent []Q, room int) int {
	turn := min(m.config.MaxTurn, room, len(unsent))
	splitsLink := func(n int) bool { return m.config.Linked != nil && n < len(unsent) && m.config.Linked(&unsent[n-1]) }
	for longer := turn; longer <= room; longer++ {
		if !splitsLink(longer) {
			return longer
		}
	}
	for shorter := turn - 1; shorter > 0; shorter-- {
		if !splitsLink(shorter) {
			return shorter
		}
	}
	if room == m.config.MaxBatch {
		return room
	}
	return 0
}

// deliver hands answers to their calls. It drops answers for which no caller waits.
func (m *Mux[Q, A]) deliver(answers []A) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, a := range answers {
		at := m.config.Number(a) - m.first
		if at >= uint64(len(m.pending)) || !m.pending[at].waits() {
			m.config.OnDropped(a)
			continue
		}
		s := m.pending[at]
		m.pending[at] = inFlight[Q, A]{}
		s.call.answers[s.at], s.call.answered[s.at] = a, true
		m.settle(s.call, 1)
	}
	answered := 0
	for answered < len(m.pending) && !m.pending[answered].waits() {
		answered++
	}
	m.pending, m.first = slices.Delete(m.pending, 0, answered), m.first+uint64(answered)
	m.stopWaiting()
}

// enter changes the state, and fails the questions that wait: with unsentErr if they were not sent, and with
// sentErr if they were. If an error is nil, its questions go on waiting.
func (m *Mux[Q, A]) enter(s state, unsentErr, sentErr error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.state == closed {
		return
	}
	m.state = s
	if s == closed && m.alarm != nil {
		m.alarm.Stop()
	}
	defer m.stopWaiting()
	if sentErr != nil {
		for _, s := range m.pending {
			if s.waits() {
				m.fail(s.call, 1, sentErr)
			}
		}
		m.first += uint64(len(m.pending))
		m.pending = nil
	}
	if unsentErr != nil {
		for _, c := range m.queue {
			c.queued = false
			if c.left > 0 {
				m.fail(c, len(c.questions)-c.sent, unsentErr)
			}
		}
		clear(m.queue)
		m.queue = m.queue[:0]
	}
}

// fail ends some questions of a call with an error. ErrLost replaces other errors, because the caller has to
// know that the other side may have acted on a question.
func (m *Mux[Q, A]) fail(c *call[Q, A], questions int, err error) {
	if c.err == nil || errors.Is(err, ErrLost) {
		c.err = err
	}
	m.settle(c, questions)
}
