package grpcapi

import (
	"context"
	"errors"
	"io"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	tokenringv1 "github.com/tokenring/tokenring/proto/tokenring/v1"
	"github.com/tokenring/tokenring/transport/fairqueue"
	"github.com/tokenring/tokenring/transport/identity"
	"github.com/tokenring/tokenring/transport/internal/admission"
	"github.com/tokenring/tokenring/transport/request"
)

// Beyond these bounds, nothing more is read from a stream.
const (
	atOnce    = 32                // messages that are decided at the same time
	maxUnsent = request.MaxChecks // checks that were read, but whose answers were not sent yet
)

type checkStream = grpc.BidiStreamingServer[tokenringv1.CheckBatchRequest, tokenringv1.CheckBatchResponse]

// A conversation is one stream of checks.
type conversation struct {
	server *Server
	stream checkStream
	begin  time.Time           // zero point of the stream's clock, to which deadline_ms refers
	places chan struct{}       // holds one entry for each message that is being decided
	room   *semaphore.Weighted // bounds the checks whose answers were not sent yet
	out    chan decided
	stuck  chan struct{} // closed when the client does not read its answers

	mu       sync.Mutex     // guards ended; held to add to deciding, which must not grow once ended is set
	ended    bool           // no more messages are decided
	deciding sync.WaitGroup // messages that are being decided
}

// decided has the responses to one message, and the pooled memory that write releases after sending them.
type decided struct {
	results []*tokenringv1.CheckResponse
	memory  *batchMemory
}

// CheckStream decides checks until the client closes its side of the stream or the server is closed. Checks
// that are being decided at that time are still answered.
func (s *Server) CheckStream(stream checkStream) error {
	if err := stream.SetHeader(s.header); err != nil { // it is sent with the first answers
		return err
	}
	c := &conversation{
		server: s,
		stream: stream,
		begin:  time.Now(),
		places: make(chan struct{}, atOnce),
		room:   semaphore.NewWeighted(maxUnsent),
		out:    make(chan decided, atOnce),
		stuck:  make(chan struct{}),
	}
	var err error
	read := make(chan error, 1)
	// RecvMsg can block until CheckStream returns, so waiting for the reader here would deadlock. Server.Close waits for it instead.
	s.running.Go(func() { read <- c.read() })
	var writing sync.WaitGroup
	writing.Go(c.write)

	select {
	case err = <-read:
	case <-s.leaving.Done():
		err = status.Error(codes.Unavailable, tokenringv1.StoppingMessage)
	case <-c.stuck:
		// The writer is blocked in Send until this method returns. It then drains the remaining results, so that c.end can finish.
		s.running.Go(c.end)
		return status.Errorf(codes.ResourceExhausted, "answers were not read for %v", s.sendTimeout)
	}
	c.end()
	writing.Wait()
	return err
}

// read accepts one message after another, until the client has sent its last one, the stream fails or the
// conversation has ended.
func (c *conversation) read() error {
	for {
		if more, err := c.accept(); !more {
			return err
		}
	}
}

// accept reads the next message and starts deciding it. It reports whether another one may follow.
func (c *conversation) accept() (more bool, err error) {
	defer c.server.gate.Recover(func(e *request.Error) { more, err = false, admission.Status(e) })
	m, started := new(batchRequest), false
	turn, err := c.server.receive(c.stream.Context(), c.stream.RecvMsg, m)
	defer func() {
		if !started {
			turn.End()
		}
	}()
	if errors.Is(err, io.EOF) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	client, err := c.server.client(c.stream.Context()) // for each message, since a token's rights can change
	if err != nil {
		return false, err
	}
	if len(m.GetChecks()) == 0 {
		return true, nil
	}
	if err := c.room.Acquire(c.stream.Context(), int64(len(m.GetChecks()))); err != nil {
		return false, err
	}
	c.places <- struct{}{}
	started = c.start(m, client, turn)
	return started, nil
}

// start decides a message's checks in the background, and then ends the message's turn in the fair queue. It reports false
// if the stream accepts no more messages.
func (c *conversation) start(m *batchRequest, client identity.Client, turn fairqueue.Turn) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.ended {
		return false
	}
	c.deciding.Add(1)
	c.server.background(func() {
		defer c.deciding.Done()
		// A stream can stay open for days, so each message has a span, and the stream has none.
		ctx, span := c.server.tracer.StartRPC(c.stream.Context(), tokenringv1.RateLimitService_CheckStream_FullMethodName,
			func(context.Context) bool { return client.Trusted })
		timely, expired := c.dropExpired(m.GetChecks())
		results := append(c.server.decideInto(ctx, turn.Waited, client, timely, m.memory.responses), expired...)
		m.memory.dropRequests()
		span.EndRPC(nil)
		turn.End()
		c.out <- decided{results, m.memory}
		<-c.places
	})
	return true
}

// background starts a job at once. It prefers an idle goroutine of the pool, since a new one has to grow its stack.
func (s *Server) background(job func()) {
	select {
	case s.jobs <- job:
	default:
		go job()
	}
}

// runJobs is the loop of one pooled goroutine. It returns when the server is closed.
func (s *Server) runJobs() {
	for {
		select {
		case job := <-s.jobs:
			job()
		case <-s.leaving.Done():
			return
		}
	}
}

func (c *conversation) clock() int64 { return time.Since(c.begin).Milliseconds() }

// dropExpired responds to the checks whose callers have given up, as during a stall of this node, and returns the others.
func (c *conversation) dropExpired(checks []*tokenringv1.CheckRequest) (timely []*tokenringv1.CheckRequest, expired []*tokenringv1.CheckResponse) {
	now := c.clock()
	timely = checks[:0]
	for _, m := range checks {
		if deadline := m.GetDeadlineMs(); deadline == 0 || now <= deadline {
			timely = append(timely, m)
			continue
		}
		late := &tokenringv1.Error{Code: tokenringv1.ExpiredCode, Message: "the check was read after its deadline_ms, so nothing is taken"}
		expired = append(expired, &tokenringv1.CheckResponse{Id: m.GetId(), Error: late})
	}
	return timely, expired
}

// end stops accepting messages, and waits until those in progress have passed their results to the writer.
func (c *conversation) end() {
	c.mu.Lock()
	c.ended = true
	c.mu.Unlock()
	c.deciding.Wait()
	close(c.out)
}

// write sends answers. Results that are ready at the same time are sent as one message.
func (c *conversation) write() {
	var broken error
	for first := range c.out {
		results, memories := first.results, []*batchMemory{first.memory}
		for len(c.out) > 0 && len(results) < request.MaxChecks {
			next := <-c.out
			results = append(results, next.results...)
			memories = append(memories, next.memory)
		}
		// If the stream is broken, the reader gets an error too and ends. Results are dropped until then.
		if broken == nil {
			late := time.AfterFunc(c.server.sendTimeout, func() { close(c.stuck) })
			broken = c.send(results)
			if !late.Stop() {
				broken = errStuck
			}
		}
		for _, m := range memories {
			m.release()
		}
		c.room.Release(int64(len(results)))
	}
}

// send sends responses in as many messages as their size requires.
func (c *conversation) send(responses []*tokenringv1.CheckResponse) error {
	for len(responses) > 0 {
		n := firstMessage(responses)
		if err := c.stream.Send(&tokenringv1.CheckBatchResponse{Results: responses[:n], ClockMs: c.clock()}); err != nil {
			return err
		}
		responses = responses[n:]
	}
	return nil
}

var errStuck = errors.New("the client does not read its answers")
