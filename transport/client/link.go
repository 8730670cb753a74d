package client

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/status"

	tokenringv1 "github.com/tokenring/tokenring/proto/tokenring/v1"
	"github.com/tokenring/tokenring/transport/codec"
	"github.com/tokenring/tokenring/transport/mux"
)

const (
	// maxMessage is the largest message that a node reads, in bytes. A larger one would end the stream, and
	// with it all checks that wait for an answer there.
	maxMessage = 1 << 20
	// maxCheck bounds the bytes of limit names and keys in one check. It is enough for 16 limits with the longest names and keys.
	maxCheck = 20 << 10
	window   = 1 << 20 // HTTP/2 flow-control window for responses, in bytes

	// gRPC pings a connection that has been silent for keepAlive, and closes it if keepWaiting passes without a reply. forgetAfter
	// is longer than both together. So a node that is still connected that long after a failure is alive, and gets calls again.
	keepAlive   = 10 * time.Second
	keepWaiting = 2 * time.Second
	forgetAfter = 15 * time.Second
)

var (
	errSlow   = errors.New("no answer in time")
	errTooOld = errors.New("too old for a cost per limit or a dry run")
)

// unanswered reports whether checks were sent and have no answer, so that the node may have applied them.
func unanswered(err error) bool { return errors.Is(err, mux.ErrLost) || errors.Is(err, mux.ErrLate) }

// A link is the stream to one node, and what is known of the node's health.
type link struct {
	*mux.Mux[*tokenringv1.CheckRequest, *tokenringv1.CheckResponse]
	client  *Client
	addr    string
	ip      netip.Addr // set if the host name has several addresses
	conn    *connection
	slow    atomic.Bool // its last call or probe has taken a quarter of the timeout or more
	probing atomic.Bool
	retired atomic.Bool // the host name no longer resolves to this address

	clockOffset atomic.Int64 // the node's stream clock minus the time since born, in nanoseconds; see late.go
	late        lateChecks

	node   atomic.Pointer[string] // id of the node at the end of the stream; nil if that is not known
	direct pace                   // latency of the checks that were routed to this node as the key's owner

	born  time.Time
	heard atomic.Int64            // when the node last sent something, in nanoseconds since born
	last  atomic.Pointer[trouble] // the latest failure, or nil
}

// trouble records why a node has not responded. It is obsolete once the node sends something again.
type trouble struct {
	since time.Duration // when it began, counted from when the link was made
	err   error
}

func (c *Client) newLink(addr string, dial []grpc.DialOption) (*link, error) {
	conn, err := newConnection(addr, min(c.timeout/4, time.Second), append([]grpc.DialOption{
		grpc.WithDefaultCallOptions(grpc.ForceCodecV2(codec.New())),
		// With windows of a fixed size, the library sends no pings to measure the connection.
		grpc.WithStaticStreamWindowSize(window), grpc.WithStaticConnWindowSize(window),
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: keepAlive, Timeout: keepWaiting}),
		grpc.WithConnectParams(grpc.ConnectParams{
			Backoff: backoff.Config{
				BaseDelay: 20 * time.Millisecond, Multiplier: 1.6, Jitter: 0.2, MaxDelay: 500 * time.Millisecond,
			},
			MinConnectTimeout: time.Second,
		}),
	}, dial...))
	if err != nil {
		return nil, fmt.Errorf("dial %s: %w", addr, err)
	}
	l := &link{client: c, addr: addr, conn: conn, born: time.Now()}
	l.Mux = mux.New(mux.Config[*tokenringv1.CheckRequest, *tokenringv1.CheckResponse]{
		Open: func(ctx context.Context) (mux.Stream[*tokenringv1.CheckRequest, *tokenringv1.CheckResponse], error) {
			s, err := l.open(ctx)
			if err == nil {
				return s, nil
			}
			if !slices.ContainsFunc(c.allLinks(), func(l *link) bool { return l.trouble() == nil }) {
				c.ready()
			}
			return nil, err
		},
		Tag: func(r *tokenringv1.CheckRequest, number uint64, left time.Duration) *tokenringv1.CheckRequest {
			r.Id = number
			if r.DeadlineMs != 0 {
				r.DeadlineMs = l.deadlineIn(left)
			}
			return r
		},
		Number: func(r *tokenringv1.CheckResponse) uint64 { return r.Id },
		OnState: func(up bool) {
			if !up {
				l.late.forget()
			}
			c.ready()
		},
		OnDropped: func(r *tokenringv1.CheckResponse) { c.receiveLate(l, r) },
	})
	return l, nil
}

// learned records what an answer shows: the owner of its key, whether its limit is a quota, and whether it is denied.
func (c *Client) learned(check *Check, a *Answer, from *link) {
	c.learn(a, from)
	if results := a.Results(); len(results) > 0 {
		c.learn(&results[0], from) // the first limit decides the route
	}
	c.quotas.learn(check, a)
	if !check.standsIn {
		c.denials.learn(check, a)
	}
}

// ask sends the unanswered checks of a group to the node, and returns an error if some remain in g.open. A check that
// the node's release does not support remains there, with an error as its answer.
func (l *link) ask(ctx context.Context, within time.Duration, checks []Check, answers []Answer, g *group) error {
	begin := time.Since(l.born)
	retracts := l.client.onFailure != Allow
	questions := make([]*tokenringv1.CheckRequest, len(g.open))
	for i, at := range g.open {
		questions[i] = checks[at].request()
		questions[i].Id = unsent
		if retracts && checks[at].takes() {
			questions[i].DeadlineMs = 1 // placeholder: the mux sets the real deadline when it sends the request
		}
	}
	responses, answered := make([]*tokenringv1.CheckResponse, len(g.open)), make([]bool, len(g.open))
	err := l.Do(ctx, within, questions, responses, answered)
	switch {
	case errors.Is(err, mux.ErrClosed):
		l.fail(err)
	case errors.Is(err, context.DeadlineExceeded) && ctx.Err() == nil && l.Up():
		l.last.Store(&trouble{begin, errSlow})
	}
	missing, why := g.open[:0], errTooOld
	for i, at := range g.open {
		decided := false
		switch {
		case answered[i] && isExpired(responses[i]):
			why = errExpired
		case answered[i]:
			answers[at], decided = checks[at].answer(responses[i])
		case unanswered(err):
			answers[at] = Answer{} // clears a "node too old" error from an earlier attempt, which claims that nothing was taken
			if retracts && errors.Is(err, mux.ErrLate) && questions[i].Id != unsent {
				g.abandoned = append(g.abandoned, abandoned{l, questions[i].Id, at, checks[at].takes()})
			}
		}
		if decided {
			l.client.learned(&checks[at], &answers[at], l)
		} else {
			missing = append(missing, at)
		}
	}
	g.open = missing
	if err == nil && len(missing) > 0 {
		return why
	}
	return err
}

// mayAnswer reports whether the node is connected or has not failed yet, and is not known to be slow.
func (l *link) mayAnswer() bool { return !l.slow.Load() && (l.Up() || l.trouble() == nil) }

// learnSpeed updates l.slow from the duration of a call or probe.
func (l *link) learnSpeed(took time.Duration) {
	if slow := took >= l.client.timeout/4; slow != l.slow.Load() {
		l.slow.Store(slow)
	}
}

// well reports whether the node will probably answer.
func (l *link) well() bool {
	t := l.trouble()
	return l.Up() && (t == nil || time.Since(l.born)-t.since > forgetAfter)
}

// trouble returns what has gone wrong since the node last sent something, or nil.
func (l *link) trouble() *trouble {
	if t := l.last.Load(); t != nil && int64(t.since) >= l.heard.Load() {
		return t
	}
	return nil
}

func (l *link) hear() {
	l.heard.Store(int64(time.Since(l.born)))
	l.client.nodeResponded()
}

func (l *link) fail(err error) { l.last.Store(&trouble{time.Since(l.born), err}) }

func (l *link) open(ctx context.Context) (*stream, error) {
	l.conn.choose(ctx)
	s, err := tokenringv1.NewRateLimitServiceClient(l.conn.chosen()).CheckStream(ctx)
	if err != nil {
		if ctx.Err() != nil {
			err = errSlow
		}
		l.fail(reason(err))
		return nil, fmt.Errorf("open stream: %w", err)
	}
	l.hear()
	l.setClock(0)
	l.node.Store(nil) // after a reconnect, a different node may be at this address
	return &stream{s, l, false}, nil
}

// reason returns an error of the gRPC library without its status code.
func reason(err error) error { return errors.New(status.Convert(err).Message()) }

// stream adapts a CheckStream to package mux.
type stream struct {
	grpc.BidiStreamingClient[tokenringv1.CheckBatchRequest, tokenringv1.CheckBatchResponse]
	link *link
	met  bool // the headers were read
}

// Send sends checks in as many messages as maxMessage requires.
func (s *stream) Send(checks []*tokenringv1.CheckRequest) error {
	for len(checks) > 0 {
		count, size := 0, 0
		for ; count < len(checks) && size < maxMessage-2*maxCheck; count++ {
			size += checks[count].SizeVT() + 4 // tag and length
		}
		if err := s.BidiStreamingClient.Send(&tokenringv1.CheckBatchRequest{Checks: checks[:count]}); err != nil {
			return err
		}
		checks = checks[count:]
	}
	return nil
}

func (s *stream) Recv() ([]*tokenringv1.CheckResponse, error) {
	r, err := s.BidiStreamingClient.Recv()
	if err != nil {
		s.link.fail(reason(err))
		if status.Convert(err).Message() == tokenringv1.StoppingMessage {
			err = mux.ErrUnread
		}
		return nil, err
	}
	s.link.hear()
	s.link.setClock(r.GetClockMs()) // 0 is a valid time; an older node, which sends no clock, also ignores deadlines
	if !s.met {
		s.met = true
		if header, err := s.Header(); err == nil { // does not block: the header precedes the first response
			s.link.meet(header)
		}
	}
	return r.GetResults(), nil
}

// tooLong returns an error for a check that is larger than maxCheck. stream.Send assumes that any one check fits into a message.
func tooLong(c *Check) error {
	size := len(c.Limit) + len(c.Key)*max(len(c.Limits), 1)
	for _, texts := range [][]string{c.Limits, c.Keys} {
		for _, s := range texts {
			size += len(s) + 4 // tag and length
		}
	}
	if size > maxCheck {
		return &Error{invalidArgument,
			fmt.Sprintf("names of limits and keys have %d bytes together: expected at most %d", size, maxCheck)}
	}
	size += len(c.Plan) + len(c.Period) + binary.MaxVarintLen64*len(c.Costs)
	if size > maxCheck {
		return &Error{invalidArgument,
			fmt.Sprintf("plan, period and costs make the check %d bytes long: expected at most %d", size, maxCheck)}
	}
	return nil
}
